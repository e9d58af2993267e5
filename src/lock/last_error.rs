//! Decides which of several failures in a row a message names. It only chooses the error: the caller decides when to give up.

use std::{sync::Mutex, time::Duration};

use tokio::time::Instant;

use super::error::LockError;
use crate::support::mutex::lock;

/// How long an error describes the store. This is twice the longest backoff, so a store that keeps refusing repeats it in time.
const LIFETIME: Duration = Duration::from_secs(10);
/// The same for [`LockError::ActionRequired`], which does not pass by itself.
const ACTION_LIFETIME: Duration = Duration::from_secs(30);

/// A smaller difference between the latencies of two requests may be noise.
const SLOWER: Duration = Duration::from_millis(500);

/// The most useful recent error since the store's last definite answer.
///
/// One late reply must not hide why the store refuses, so an error stands against later ones that it
/// [outranks](LockError::outranks). It expires, because an old refusal must not hide an outage either.
#[derive(Debug, Default)]
pub(crate) struct LastError(Mutex<Option<Standing>>);

#[derive(Debug)]
struct Standing {
    error: LockError,
    latency: Duration,
    expires: Instant,
    /// The latest of the errors that `error` has outranked.
    outranked: Option<LockError>,
}

impl LastError {
    /// Records the result of a request that took `latency`. A success or a definite error clears the record.
    pub(crate) fn record(&self, error: Option<&LockError>, latency: Duration) {
        let (mut standing, now) = (lock(&self.0), Instant::now());
        match (&mut *standing, error.filter(|error| !error.is_definite())) {
            (_, None) => *standing = None,
            (Some(earlier), Some(error))
                if now < earlier.expires
                    && earlier.error.outranks(error, latency > earlier.latency + SLOWER) =>
            {
                earlier.outranked = Some(error.clone());
            }
            (_, Some(error)) => {
                let lifetime = match error {
                    LockError::ActionRequired(_) => ACTION_LIFETIME,
                    _ => LIFETIME,
                };
                *standing = Some(Standing {
                    error: error.clone(),
                    latency,
                    // A slow refusal, such as that of a dead webhook, takes as long to be repeated.
                    expires: now + lifetime + latency,
                    outranked: None,
                });
            }
        }
    }

    /// Returns `None` if the last request was answered, or if the store has been silent since an error that has expired.
    pub(crate) fn get(&self) -> Option<LockError> {
        match &*lock(&self.0) {
            Some(standing) if Instant::now() < standing.expires => Some(standing.error.clone()),
            Some(standing) => standing.outranked.clone(),
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_stands_against_a_late_reply_but_not_against_an_outage() {
        let unknown = |text: &str| LockError::Unknown(text.to_owned());
        let (full, closed) = (&unknown("full"), &unknown("closed"));
        let late = &unknown("no answer");
        let denied = &LockError::ActionRequired("denied".to_owned());
        let held = &LockError::NotHeld(crate::lock::NotHeld::Released);
        // Each request has its error and its latency. The last one is still pending after `silence`.
        for (requests, silence, expected) in [
            (&[(full, 0), (late, 2)][..], 1, Some(full)),
            (&[(late, 2), (full, 0)], 0, Some(full)),
            (&[(late, 5), (closed, 3), (late, 5)], 0, Some(closed)),
            (&[(full, 0), (closed, 0)], 0, Some(closed)),
            (&[(full, 0), (late, 5), (late, 6)], 0, Some(late)),
            (&[(full, 0), (late, 5)], 6, Some(late)),
            (&[(full, 0)], 11, None),
            (&[(full, 30)], 35, Some(full)),
            (&[(denied, 0), (closed, 15), (late, 5)], 0, Some(denied)),
            (&[(denied, 0), (closed, 15), (closed, 16)], 0, Some(closed)),
            (&[(denied, 0), (held, 0), (late, 2)], 0, Some(late)),
        ] {
            let last = LastError::default();
            for (error, seconds) in requests {
                let latency = Duration::from_secs(*seconds);
                sleep(latency).await;
                last.record(Some(error), latency);
            }
            sleep(Duration::from_secs(silence)).await;
            assert_eq!(last.get().as_ref(), expected, "{requests:?} {silence}");
        }
    }
}
