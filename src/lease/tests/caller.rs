//! Callers that have a time limit, with the settings that `serve` and `run` give their electors.

use std::time::Duration;

use super::process::SECOND;
use crate::{LeaderElector, Leadership, LockError, election::Call};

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

    pub(super) async fn lead(self, elector: LeaderElector, stream: &str) -> Result<Leadership, LockError> {
        let (elector, wait, store_timeout) = match self {
            Self::Job(hold) => (elector.min_hold(hold), Duration::ZERO, SECOND * 5),
            Self::Wait(wait) => (elector, wait, SECOND * 5),
            Self::Run => (elector.grace_period(SECOND / 2), Duration::ZERO, SECOND * 15),
        };
        elector
            .lead_with(stream, Call::limited(wait, store_timeout))
            .await
    }
}
