//! Leader election: one leader for each stream, on any [`LockService`](crate::LockService).
//!
//! * [`LeaderElectionCoordinator`] runs a service while this process leads.
//! * [`Election`] runs a controller, or tells a program on every replica whether it leads.
//! * [`LeaderElector::try_lead`] is for a job, and [`LeaderElector::lead`] is the plain lock.
//! * [`Leadership`] tells your work whether it still leads.
//! * [`ElectionEvent`] is for your metrics.
//! * [`TokenChecker`] is for the store that your leader writes to.

// Each call of `lead` is one task, in `instance`, `standby`, `renewal` and `release`: it acquires, renews and releases the lock.

mod campaign;
mod control;
mod coordinator;
mod elector;
mod events;
mod fallible;
mod fencing;
mod hold;
mod instance;
mod leader;
mod leadership;
mod liveness;
mod outage;
mod permissions;
mod queue;
mod release;
mod renewal;
mod schedule;
mod shutdown;
mod signals;
#[cfg(test)]
pub(crate) mod simulation;
mod standby;
mod stop;
mod stream;
mod validity;
mod warnings;
mod work;

pub use campaign::{ControllerError, Election};
pub use coordinator::{CoordinatorError, LeaderElectionCoordinator, Unfinished};
pub use elector::LeaderElector;
pub(crate) use elector::check_watchdog;
pub use events::ElectionEvent;
pub use fencing::{StaleToken, TokenChecker};
pub use leader::Leader;
pub use leadership::Leadership;
pub(crate) use permissions::Permissions;
pub(crate) use signals::named_stop_signal;
pub(crate) use stop::StopReason;
pub use stream::{DeploymentMode, Role, StreamStatus, WorkEnd};
pub use validity::LeadershipLost;
pub(crate) use work::{Ending, RECOVERY};
