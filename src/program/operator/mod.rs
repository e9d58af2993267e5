//! The operator. It shows each lock as a `ChangeStreamLeader`, so that `kubectl get csleaders` shows who leads each stream.
//!
//! | file | what it does |
//! |---|---|
//! | `reconcile` | compares each object with its Lease, and writes the status |
//! | `status` | **decides when a status is written** |
//! | `overdue` | notices leaders that have missed their renewals |
//! | `discovery` | creates an object for each Lease, and deletes unused Leases |
//! | `adoption` | hands a discovered object over to the person who has applied or changed it |
//! | `exits` | **decides whether a Pod's status proves a crash** |
//! | `crash_takeover` | watches Pods, and releases the locks of crashed leaders |
//! | `selected_pods` | knows which Pods match the selector of crash takeover |
//! | `pause` | holds the pauses that `spec.paused` asks for, and ends them |
//! | `names` | names discovered objects |
//! | `budget` | limits how many statuses show an `expirationTime`, and how often a lag is written |
//! | `slots`, `turns` | limit how much of the operator one namespace gets, and how often something happens |
//! | `requests` | counts requests, and remembers which kinds fail |
//! | `scope` | keeps the latest Leases and objects, and queues what has changed |
//! | `metadata` | limits how much of an object's metadata is kept |
//! | `context` | the settings and the state that all scopes share |
//! | `change`, `work_change` | report changes of leadership and failures as Events and in the log |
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
mod budget;
mod change;
mod collector;
mod context;
mod crash_takeover;
mod discovery;
mod election;
mod events;
mod exits;
mod metadata;
mod metrics;
mod names;
mod overdue;
mod pause;
mod reconcile;
mod requests;
mod scope;
mod selected_pods;
mod slots;
mod start;
mod status;
mod turns;
mod work_change;

pub(super) use start::run;
