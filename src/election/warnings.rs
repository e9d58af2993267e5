//! Limits the rate of retry warnings. An outage of the store hits all streams, and their warnings would flood the log. So a few
//! streams warn, and the others log at debug level.

use std::{collections::HashMap, sync::Mutex};

use tokio::time::Instant;
use tracing::field::display;

use crate::{
    lock::{LockError, StreamName},
    support::{last_logged::LOG_AGAIN, log::log, mutex::lock, telemetry::ELECTION},
};

/// How many streams may warn within [`LOG_AGAIN`].
const MAX_STREAMS: usize = 3;

/// Shared by an elector and its clones. The limit applies to each message separately, so that the warnings of standbys do not
/// suppress those of a leader.
#[derive(Default)]
pub(super) struct RetryWarnings(Mutex<HashMap<&'static str, Quota>>);

#[derive(Default)]
struct Quota {
    /// The streams that may warn, and since when.
    warning: Vec<(StreamName, Instant)>,
    suppressed: u64,
}

impl RetryWarnings {
    /// Logs that a request has failed and will be retried. The field `suppressed` counts the lines demoted to debug since the
    /// last warning.
    pub(super) fn log(&self, stream: &StreamName, error: &LockError, what: &'static str) {
        let mut quotas = lock(&self.0);
        let quota = quotas.entry(what).or_default();
        // Always warn of `ActionRequired`, because it may affect only this stream.
        if matches!(error, LockError::ActionRequired(_)) || quota.may_warn(stream) {
            let count = std::mem::take(&mut quota.suppressed);
            let suppressed = if count > 0 { Some(count) } else { None };
            log!(warn, target: ELECTION, %stream, suppressed, error = display(error.clone()), "{what}");
        } else {
            quota.suppressed += 1;
            log!(debug, target: ELECTION, %stream, %error, "{what}");
        }
    }
}

impl Quota {
    fn may_warn(&mut self, stream: &StreamName) -> bool {
        self.warning.retain(|(_, since)| since.elapsed() < LOG_AGAIN);
        if self.warning.iter().any(|(known, _)| known == stream) {
            return true;
        }
        let has_room = self.warning.len() < MAX_STREAMS;
        if has_room {
            self.warning.push((stream.clone(), Instant::now()));
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn three_streams_warn_at_a_time() {
        let mut quota = Quota::default();
        let mut warns = |name: &str| quota.may_warn(&StreamName::new(name).unwrap());
        assert_eq!(
            ["a", "b", "c", "d", "a"].map(&mut warns),
            [true, true, true, false, true]
        );
        tokio::time::sleep(LOG_AGAIN).await;
        assert!(warns("d"));
    }
}
