//! The operator. It shows each lock as a `ChangeStreamLeader`, so that `kubectl get csleaders` shows who leads each stream.
//!
//! | file | what it does |
//! |---|---|
//! | `plan` | **decides what a status says, how urgent its write is, and which Events it causes** |
//! | `limiter` | **decides which statuses may be written now**, and how many show an `expirationTime` |
//! | `queue` | decides when each object or Lease is reconciled, and shares that out among the namespaces |
//! | `reconcile` | carries out the plan for each object |
//! | `crd_probe` | knows whether the installed CRD has `status.expires`, and limits the dry runs that find out |
//! | `discovery` | creates an object for each Lease, and deletes unused Leases |
//! | `adoption` | hands a discovered object over to the person who has applied or changed it |
//! | `exits` | **decides whether a Pod's status proves a crash** |
//! | `crash_takeover` | watches Pods, and releases the locks of crashed leaders |
//! | `selected_pods` | knows which Pods match the selector of crash takeover |
//! | `pause` | holds the pauses that `spec.paused` asks for, and ends them |
//! | `requests` | counts requests, and remembers which kinds fail |
//! | `scope` | keeps the latest Leases and objects, and queues what has changed |
//! | `entry` | what is kept of each object |
//! | `context` | the settings and the state that all scopes share |
//! | `change` | finds changes of leadership and failures, and reports them as Events and in the log |
//! | `events` | sends Events, and limits their number |
//! | `election` | elects the replica that writes |
//! | `start` | starts and stops all that |
//! | `metrics`, `collector` | the counters, and the metrics of streams |
//!
//! [`observe`](super::observe) decides what a status says. The command line and the dashboard show the same.
//!
//! The operator is level-triggered: it looks at a Lease as it is now. So it can miss a short leadership, but the Lease still counts it. The
//! operator grants no locks to instances, so your leaders keep running if it is down.

mod adoption;
mod cached_object;
mod change;
mod collector;
mod context;
mod controller;
mod crash_takeover;
mod crd_probe;
mod discovery;
mod election;
mod events;
mod exits;
mod limiter;
mod metrics;
mod pause;
mod plan;
mod reconcile;
mod requests;
mod selected_pods;
mod start;
mod work_queue;

pub(super) use start::run;
