//! Leader election: one leader for each stream, on any [`LockService`](crate::LockService).
//!
//! * [`LeaderElectionCoordinator`] runs a service while this process leads.
//! * [`Election`] runs a controller, or tells a program on every replica whether it leads.
//! * [`LeaderElector::try_lead`] is for a job, and [`LeaderElector::lead`] is the plain lock.
//! * [`Leadership`] tells your work whether it still leads.
//! * [`ElectionEvent`] is for your metrics.
//! * [`TokenChecker`] is for the store that your leader writes to.

// Start reading in `instance`: each call of `lead` is one task that acquires, renews and releases the lock. `elector` starts that task.
// `coordinator` calls the elector in a loop for each stream, and `campaign` builds an `Election` on that.
//
// Terms in this module:
// - grant: a successful acquisition or renewal, with the time until which this process may act as the leader.
// - definite error: `Held` or `NotHeld`. After any other error, this process may or may not hold the lock.
// - runner: the code that runs the user's work, which is the coordinator, `leasewarden run` or `leasewarden serve`.
// - plain lock: a lock that guards one block of code, like a mutex.
// - minimum hold: the time for which a job's lock stays held, so that no other replica repeats the run.
// - seat: an instance's registration with `placement`, which decides whether it is next in line.
// - finite work: a job or a plain lock, which ends by itself. A service runs until it is asked to stop.
// - move: a stop that `placement` requests, for a transfer, a pause or spreading.
// - stall: the work has reported no progress within the watchdog's timeout.

mod call;
mod campaign;
mod control;
mod coordinator;
mod elector;
mod events;
pub(crate) mod exit;
mod fallible;
mod fencing;
mod instance;
mod leadership;
mod observer;
mod predecessors;
mod queue;
mod schedule;
mod settings;
mod shared;
#[cfg(test)]
pub(crate) mod simulation;
mod stop;
mod validity;
mod warnings;
mod work;

pub(crate) use call::{Call, WorkKind};
pub use campaign::{ControllerError, Election, Leader};
pub use coordinator::{
    CoordinatorError, DeploymentMode, LeaderElectionCoordinator, Role, StreamStatus, Unfinished, WorkEnd,
};
pub(crate) use coordinator::{Permissions, stop_signal};
pub use elector::LeaderElector;
pub(crate) use elector::check_watchdog;
pub use events::ElectionEvent;
pub use fencing::{StaleToken, TokenChecker};
pub use leadership::Leadership;
pub(crate) use stop::StopReason;
pub use validity::LeadershipLost;
pub(crate) use work::{Ending, RECOVERY};
