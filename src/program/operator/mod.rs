//! The operator. It shows each lock as a `ChangeStreamLeader`, so that `kubectl get csleaders` shows who leads each stream.
//!
//! Start with `controller.rs` and `reconcile.rs`. A change takes this path:
//!
//! ```text
//! watch -> cache -> WorkQueue -> reconcile: gather the facts -> plan -> Limiter -> status write -> Events
//! ```
//!
//! The operator is level-triggered: it looks at a Lease as it is now. So it can miss a short leadership, but the Lease still counts it. The
//! operator grants no locks to instances, so your leaders keep running if it is down.
//!
//! # Relation to kube-runtime
//!
//! The watches are kube-runtime's `watcher`, with the retries of [`observe::watch`](super::observe::watch), and the caches are its
//! reflector `Store`. `Controller`, `Action` and the work queue are our own, because kube-runtime's `Controller` lacks three things:
//!
//! - **Fairness among namespaces.** It has one concurrency limit for all objects, so a namespace whose admission webhook hangs could
//!   occupy every slot.
//! - **Priorities.** Its scheduler gives a free slot to the oldest request (before 5.3, to the first in hash
//!   order), so a change of leader could wait behind hundreds of periodic refreshes.
//! - **Watches that outlive the reconciler.** A standby keeps its caches warm, and the same watches feed several queues. `Controller`
//!   accepts such external streams only with unstable features.
//!
//! The lower-level `applier` accepts any stream, but has the same scheduler and the same limit.
//!
//! # Terms
//!
//! - An **object** is a `ChangeStreamLeader`. It is **discovered** if the operator created it for a Lease, and **declared** if a user
//!   created or adopted it.
//! - A **foreign** Lease belongs to another tool's leader election.
//! - A leader is **overdue** if it has missed its renewals, but its lock has not expired yet.
//! - A **refresh** is a status write that only updates `expirationTime`. The **budget** is `--status-writes-per-second`.
//!
//! # Files
//!
//! | file | what it does |
//! |---|---|
//! | `args` | has the arguments, and the help |
//! | `start` | starts the controllers, the probes and the metrics, and decides readiness |
//! | `election` | elects the replica that reconciles |
//! | `controller` | runs the watches and the work queues |
//! | `reconcile` | reconciles one object or one Lease, and decides what follows a failure |
//! | `plan` | **decides what a status says, how urgent its write is, and which Events it causes** |
//! | `limiter` | **decides which statuses may be written now**, and how many show an `expirationTime` |
//! | `work_queue` | decides when each key is reconciled, and shares the slots among the namespaces |
//! | `context` | holds the settings and the state that all controllers share |
//! | `cached_object` | trims an object for the cache |
//! | `discovery` | creates an object for each Lease, hands it over to a user who adopts it, and deletes unused Leases |
//! | `exits` | **decides whether a Pod's status proves a crash** |
//! | `crash_takeover` | watches Pods, and releases the locks of crashed leaders |
//! | `pod_lists` | limits how many namespaces list their Pods at once |
//! | `pause` | pauses and resumes streams as `spec.paused` asks |
//! | `opt_in` | finds out which namespaces have granted the permissions for crash takeover and pauses |
//! | `change` | finds the changes of leadership and the failures that become Events and log lines |
//! | `events` | sends Events, and limits their number |
//! | `requests` | counts and logs API requests, and remembers which kinds fail |
//! | `metrics`, `collector` | export the metrics of the operator, and those of the streams |
//!
//! `plan` gets the fields of a status from [`observe::resource`](super::observe::resource). The command line and the dashboard
//! render the same observations.

mod args;
mod cached_object;
mod change;
mod collector;
mod context;
mod controller;
mod crash_takeover;
mod discovery;
mod election;
mod events;
mod exits;
mod limiter;
mod metrics;
mod opt_in;
mod pause;
mod plan;
mod pod_lists;
mod reconcile;
mod requests;
mod start;
mod work_queue;

pub(super) use args::Args;
pub(super) use start::run;
