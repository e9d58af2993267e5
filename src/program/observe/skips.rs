//! Decides whether a follower has skipped events lately, and says so. Skips never change the state, because some users skip on purpose.

use jiff::{SignedDuration, Timestamp};

use super::stream::ObservedStream;
use crate::{
    lock::Skips,
    support::{shell::quote, text::shorten},
};

/// A stream shows its skipped events, and alerts about them, for this long after the last skip.
const RECENT: SignedDuration = SignedDuration::from_mins(15);

impl Skips {
    fn last(self) -> Timestamp {
        Timestamp::from_second(self.last_at).unwrap_or_default()
    }

    pub(crate) fn are_recent(self, now: Timestamp) -> bool {
        now.duration_since(self.last()) < RECENT
    }
}

impl ObservedStream {
    pub(crate) fn recent_skips(&self, now: Timestamp) -> Option<Skips> {
        self.work.as_ref()?.skips.filter(|skips| skips.are_recent(now))
    }

    /// The text about recent skips for the column WHY, or an empty string. Without `shows_count`, renewals do not change it.
    pub(super) fn skips_note(&self, now: Timestamp, shows_count: bool) -> String {
        let Some(skips) = self.recent_skips(now) else {
            return String::new();
        };
        let events = match skips.total() {
            _ if !shows_count => format!("events in the last {} minutes", RECENT.as_mins()),
            1 => format!("1 event, at {}", skips.last()),
            total => format!("{total} events so far, the last at {}", skips.last()),
        };
        let stream = quote(&shorten(&self.name, 200));
        format!(
            " Skipped {events}. `leasewarden checkpoint {stream}` shows the last error and the dead letters."
        )
    }
}
