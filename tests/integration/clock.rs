//! Clocks that a test moves.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use leasewarden::{
    LeaseLockService,
    lock::{Clock, Moment, SystemClock},
};

use crate::support::Namespace;

/// The machine's clocks, and how far they have jumped.
#[derive(Debug, Clone, Default)]
pub struct JumpingClock(Arc<Mutex<(Duration, i64)>>);

impl JumpingClock {
    /// The clock that decides moves forward, as after a suspend.
    pub fn sleep(&self, by: Duration) {
        self.0.lock().unwrap().0 += by;
    }

    /// As when an administrator sets the wall clock.
    pub fn set_wall(&self, ahead_secs: i64) {
        self.0.lock().unwrap().1 = ahead_secs;
    }

    /// A lock service with these clocks.
    pub fn locks(&self, ns: &Namespace) -> LeaseLockService {
        let builder = LeaseLockService::builder(ns.config.clone()).namespace(ns.name());
        builder.clock(self.clone()).build().unwrap()
    }
}

impl Clock for JumpingClock {
    fn now(&self) -> Moment {
        SystemClock.now() + self.0.lock().unwrap().0
    }

    fn wall(&self) -> SystemTime {
        let ahead = self.0.lock().unwrap().1;
        let by = Duration::from_secs(ahead.unsigned_abs());
        if ahead < 0 {
            SystemTime::now() - by
        } else {
            SystemTime::now() + by
        }
    }
}
