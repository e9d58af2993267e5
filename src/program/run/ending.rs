//! How a run of the command has ended, and what the lock says about that. Everybody who may read the lock sees it, so it never has a
//! word of the command line or of the output.

use nix::sys::signal::Signal;

use crate::{Leadership, lock::Outcome};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ending {
    /// With exit code 0.
    Finished,
    /// After a request to stop, with any exit code.
    Stopped,
    Failed(String),
    /// The watchdog has ended it.
    Stalled,
    /// It was ended because the lock was lost.
    Lost,
}

impl Ending {
    /// Call this when no process of the command is left.
    pub(super) fn report(&self, leadership: &Leadership) {
        let outcome = match self {
            Self::Finished => Outcome::Finished,
            Self::Stopped => Outcome::Stopped,
            Self::Stalled => Outcome::Stalled,
            Self::Failed(why) => {
                leadership.fail(why);
                Outcome::Failed
            }
            Self::Lost => {
                leadership.fail("lost the lock");
                Outcome::Failed
            }
        };
        leadership.end_work(outcome);
    }
}

pub(super) fn killed_by(signal: i32) -> String {
    match Signal::try_from(signal) {
        Ok(signal) => format!("killed by {signal}"),
        Err(_) => format!("killed by signal {signal}"),
    }
}
