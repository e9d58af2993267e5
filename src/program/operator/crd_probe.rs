//! Knows whether the installed CRD has `status.expires`. An older CRD drops that field, and an administrator may replace it at any time.
//!
//! The operator has no permission to read the CRD, but the reply to a status write shows whether the field was pruned. So a dry
//! run is needed only while nothing else is written, and never competes with refreshes for the budget. All namespaces share the
//! answer.

use std::{sync::Mutex, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::support::mutex::lock;

const INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct CrdProbe {
    has_expires: watch::Sender<bool>,
    last_checked: Mutex<Option<Instant>>,
}

impl CrdProbe {
    /// False until the API server has kept the field.
    pub(crate) fn has_expires(&self) -> bool {
        *self.has_expires.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.has_expires.subscribe()
    }

    /// Records whether the API server kept `status.expires`. Call this after each write of that field.
    pub(crate) fn record(&self, is_kept: bool, now: Instant) {
        *lock(&self.last_checked) = Some(now);
        self.has_expires
            .send_if_modified(|known| std::mem::replace(known, is_kept) != is_kept);
    }

    /// Whether a dry run may be sent now. If so, the next one is allowed only after [`INTERVAL`].
    pub(crate) fn admit(&self, now: Instant) -> bool {
        let mut last = lock(&self.last_checked);
        let is_due = !self.has_expires() && last.is_none_or(|last| last + INTERVAL <= now);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_is_sent_only_if_no_write_has_told_lately_and_never_with_a_current_crd() {
        let probe = CrdProbe::default();
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let admitted = |from, to| {
            (from..to)
                .filter(|second| probe.admit(at(*second)))
                .collect::<Vec<_>>()
        };
        assert_eq!(admitted(0, 80), [0, 30, 60]);
        probe.record(false, at(80));
        assert_eq!(admitted(80, 120), [110]);
        probe.record(true, at(120));
        assert!(admitted(120, 600).is_empty());
    }
}
