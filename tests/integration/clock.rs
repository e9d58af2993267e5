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

/// The machine's clocks, and for how long it seems to have been suspended.
#[derive(Debug, Clone, Default)]
pub struct JumpingClock(Arc<Mutex<Duration>>);

impl JumpingClock {
    /// The clock that decides moves forward, as after a suspend.
    pub fn sleep(&self, by: Duration) {
        *self.0.lock().unwrap() += by;
    }

    /// A lock service with these clocks.
    pub fn locks(&self, ns: &Namespace) -> LeaseLockService {
        let builder = LeaseLockService::builder(ns.config.clone()).namespace(ns.name());
        builder.clock(self.clone()).build().unwrap()
    }
}

impl Clock for JumpingClock {
    fn now(&self) -> Moment {
        SystemClock.now() + *self.0.lock().unwrap()
    }

    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }
}
