//! Errors: invalid input, and why a lock service did not do what it was asked.

use std::{iter::successors, time::SystemTime};

use super::holder::Holder;

/// A name, id or TTL that cannot be used. The text says why, and what is allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidInput(pub(crate) String);

/// Why a lock was not acquired, renewed or released.
///
/// | error | meaning | what to do |
/// |---|---|---|
/// | [`Held`](Self::Held), [`NotHeld`](Self::NotHeld) | this instance does not hold the lock | stop its work, or wait for the lock |
/// | [`Unknown`](Self::Unknown) | there was no usable answer | call again |
/// | [`ActionRequired`](Self::ActionRequired) | it fails until somebody changes something | show the text, which says what to change |
///
/// [`LeaderElector::lead`](crate::LeaderElector::lead) does the first two for you.
///
/// ```
/// # use leasewarden::{LeaderElector, LockError, lock::InMemoryLockService};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// # let elector = LeaderElector::new(InMemoryLockService::new());
/// match elector.try_lead("cleanup").await {
///     Ok(leadership) => println!("leading {}", leadership.stream()),
///     Err(LockError::Held { holder, .. }) => println!("{holder} is already cleaning up"),
///     Err(error) => eprintln!("{error}"),
/// }
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// Another instance holds the lock.
    #[error("held by {holder}{}{}", time(" since ", *acquired_at), until(holder, *expires_at))]
    Held {
        /// Its instance id.
        holder: String,
        /// When it acquired the lock, if known.
        acquired_at: Option<SystemTime>,
        /// When the lock expires unless it is renewed, if known.
        expires_at: Option<SystemTime>,
    },
    /// The instance does not hold the lock, or no longer holds it.
    #[error("the lock is not held: {0}")]
    NotHeld(NotHeld),
    /// There was no usable answer, so the request may or may not have been applied. The text says why.
    #[error("{0}")]
    Unknown(String),
    /// A person must solve a problem, such as a missing permission. The text says how.
    #[error("{0}")]
    ActionRequired(String),
}

/// Why an instance does not hold a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum NotHeld {
    /// It was released, or never acquired.
    #[error("it was released, or never acquired")]
    Released,
    /// Somebody deleted its record, for example with `kubectl delete lease`.
    #[error("its record was deleted")]
    Deleted,
    /// It was not renewed in time.
    #[error("it was not renewed in time")]
    Expired,
    /// The [watchdog](crate::LeaderElector::watchdog) ended the leadership. No lock service returns this.
    #[error("its work showed no progress in time")]
    Stalled,
}

impl LockError {
    /// Whether this is [`Held`](Self::Held) or [`NotHeld`](Self::NotHeld). They say for certain that the instance does not hold the
    /// lock. Only such an error ends a leadership.
    pub fn is_definite(&self) -> bool {
        matches!(self, Self::Held { .. } | Self::NotHeld(_))
    }

    /// Whether this error says more about the cause than a `later` one. A request without an answer does not disprove an error that
    /// needs a person, and may even be its effect: after a 401, the API server closes the connection. And if the later request
    /// `was_slower`, it has probably timed out, which names no cause at all.
    pub(crate) fn outranks(&self, later: &Self, was_slower: bool) -> bool {
        match (self, later) {
            (Self::ActionRequired(_), Self::Unknown(_)) => true,
            (Self::Unknown(_), Self::Unknown(_)) => was_slower,
            _ => false,
        }
    }
}

impl From<InvalidInput> for LockError {
    fn from(error: InvalidInput) -> Self {
        Self::ActionRequired(error.to_string())
    }
}

fn until(holder: &str, end: Option<SystemTime>) -> String {
    let left = end.and_then(|end| end.duration_since(SystemTime::now()).ok());
    time(
        " until ",
        end.filter(|_| !Holder::of(holder).is_endless_pause(left.unwrap_or_default())),
    )
}

fn time(before: &str, at: Option<SystemTime>) -> String {
    let at = at.and_then(|at| jiff::Timestamp::try_from(at).ok());
    at.map_or_else(String::new, |at| format!("{before}{at:.0}"))
}

/// The text of an error with its causes. The useful part, such as "connection refused", is often three causes deep.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    chain_of(error, |error| error.to_string())
}

/// Like [`chain`], but `show` returns the text of each error.
pub(crate) fn chain_of(
    error: &dyn std::error::Error,
    show: impl Fn(&dyn std::error::Error) -> String,
) -> String {
    let mut text = show(error);
    for cause in successors(error.source(), |&cause| cause.source()) {
        let more = show(cause);
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_error_says_who_holds_the_lock_and_until_when() {
        let held = |acquired_at, expires_at| {
            let holder = "orders-7d4f".to_owned();
            LockError::Held {
                holder,
                acquired_at,
                expires_at,
            }
            .to_string()
        };
        let at = |seconds| Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(
            held(at(0), at(15)),
            "held by orders-7d4f since 1970-01-01T00:00:00Z until 1970-01-01T00:00:15Z"
        );
        assert_eq!(held(None, None), "held by orders-7d4f");
    }

    #[test]
    fn only_an_endless_pause_has_no_date() {
        let (pause, longest) = ("paused: migration (kim)", crate::Ttl::MAX.as_duration());
        for (holder, length, has_date) in [
            (pause, longest, false),
            (pause, longest / 68, true),
            ("a", longest, true),
        ] {
            let error = LockError::Held {
                holder: holder.to_owned(),
                acquired_at: None,
                expires_at: Some(SystemTime::now() + length),
            };
            assert_eq!(error.to_string().contains(" until 2"), has_date, "{error}");
        }
    }

    #[test]
    fn an_error_shows_its_causes_and_repeats_nothing() {
        #[derive(Debug, thiserror::Error)]
        #[error("{text}")]
        struct Because {
            text: &'static str,
            source: Option<Box<Because>>,
        }
        let because = |text, source: Option<Because>| Because {
            text,
            source: source.map(Box::new),
        };
        let error = because(
            "no reply",
            Some(because("no reply", Some(because("connection refused", None)))),
        );
        assert_eq!(chain(&error), "no reply: connection refused");
    }
}
