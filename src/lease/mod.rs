//! Locks on Kubernetes Leases: one `coordination.k8s.io/v1` Lease for each stream.
//!
//! [`LeaseLockService::connect`] is enough for most programs. [`LeaseLockService::builder`] has more options.
//!
//! Programs in Go can [share these Leases](https://github.com/leasewarden/leasewarden/blob/main/docs/interop.md). [The
//! protocol](https://github.com/leasewarden/leasewarden/blob/main/docs/dev/protocol.md) describes their fields.

// Start reading at `LeaseLockService::run_call` in `service`. A *call* is one acquisition, renewal or release, and may take several HTTP
// requests. `run_steps` sends them, and `Known::decide` chooses each one. The files, from the outside to the inside:
//
// | file | what it does |
// |---|---|
// | `service`, `stream` | `LeaseLockService`: carries out a call step by step; `builder` sets it up |
// | `learn` | applies replies and watch events to the cache, and evicts unused streams |
// | `recent` | remembers released Leases, so that the next acquisition needs no read |
// | `protocol` | decides the next step of a call, without I/O |
// | `name` | turns a stream into the name of its Lease |
// | `twin` | prevents two leaders if only some replicas give the Lease an exact name |
// | `api`, `watch`, `slow` | send requests, watch for changes, and warn about slow writes |
// | `scope` | chooses between a watch for each stream and one for the namespace |
// | `by_name` | watches single Leases, if the Role has `resourceNames` |
// | `throttle` | delays a call, so that the API server is not overloaded |
// | `abandoned` | frees a lock for `leasewarden release`, or for the operator after a crash |
// | `notes` | keeps the notes of replicas in Leases of their own |
// | `permissions` | asks which permissions are missing |
// | `mark` | marks the container, so that its Pod's status can prove a crash |
// | `tests` | run the whole service on paused time |

mod abandoned;
mod api;
mod builder;
mod by_name;
mod learn;
pub(crate) mod mark;
mod name;
mod notes;
mod permissions;
pub(crate) mod protocol;
mod recent;
mod scope;
mod service;
mod slow;
mod stream;
#[cfg(test)]
mod tests;
mod throttle;
mod twin;
mod watch;

pub(crate) use abandoned::{Abandoned, release_crashed};
pub(crate) use api::{is_admission_error, is_terminating, server_time};
pub use builder::{ConnectError, LeaseLockServiceBuilder};
pub(crate) use name::{Naming, is_namespace, lease_name, prefix_of};
pub(crate) use permissions::Access;
pub use service::LeaseLockService;
