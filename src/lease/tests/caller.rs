//! Callers that have a time limit, with the settings that `serve` and `run` give their electors.

use std::time::Duration;

use super::process::SECOND;
use crate::LeaderElector;

#[derive(Debug, Clone, Copy)]
pub(super) enum Caller {
    /// A job of `serve`, with this minimum hold.
    Job(Duration),
    /// A plain lock of `serve`, with this `wait`.
    Wait(Duration),
    /// `run --no-wait --grace-period=500ms`.
    Run,
}

impl Caller {
    pub(super) const USUAL: [Self; 3] = [
        Self::Job(Duration::from_secs(30)),
        Self::Wait(Duration::from_secs(15)),
        Self::Run,
    ];

    pub(super) fn elector(self, elector: &LeaderElector) -> LeaderElector {
        let elector = elector.clone();
        match self {
            Self::Job(hold) => elector.min_hold(hold).wait_at_most(Duration::ZERO, SECOND * 5),
            Self::Wait(wait) => elector.wait_at_most(wait, SECOND * 5),
            Self::Run => elector
                .grace_period(SECOND / 2)
                .wait_at_most(Duration::ZERO, SECOND * 15),
        }
    }
}
