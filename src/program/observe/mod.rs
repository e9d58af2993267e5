//! The model of a stream that all observers share. Each store yields observations, and a timeline turns them into leaderships and their
//! ends. The status of a `ChangeStreamLeader`, the tables, the JSON and the dashboard only render this model.
//!
//! | file | what it does |
//! |---|---|
//! | `observation` | what one read of a store says about a lock, and its [`Phase`](crate::lock::Phase) |
//! | `timeline` | **decides who leads, who led, and how each leadership ended** |
//! | `conditions` | **decides the conditions of a stream on Kubernetes**, and names their reasons |
//! | `state` | **decides whether the work gets done**: the one state of a stream, why, and whether it has skipped events lately |
//! | `stream` | [`ObservedStream`]: a stream with all that |
//! | `resource` | writes a stream as a `ChangeStreamLeader`, and reads it back |
//! | `standbys` | reads the standbys from the notes of replicas |
//! | `lease` | reads a Lease as an observation |
//!
//! Those files are pure. These do the I/O:
//!
//! | file | what it does |
//! |---|---|
//! | `reader` | [`Reader`]: gets, lists and watches the streams of any store |
//! | `records` | reads Redis, MongoDB or a file |
//! | `kubernetes` | reads Leases, and the history that the operator has recorded |
//! | `foreign` | tells other tools' elections from our Leases, and from heartbeats |
//! | `lease_cache` | the watch of Leases, for the operator, `status --watch` and the dashboard |
//! | `lease_changes` | finds the streams that have changed in that cache |
//! | `watch` | lists and watches any kind of object, also after errors |
//! | `connection` | sends requests to the API server, and knows that server's time |
//!
//! Nothing here prints a result, writes to a store, or decides who may lead.

pub(crate) mod conditions;
pub(crate) mod connection;
pub(crate) mod foreign;
mod kubernetes;
pub(crate) mod lease;
pub(crate) mod lease_cache;
mod lease_changes;
pub(crate) mod observation;
mod reader;
mod records;
pub(crate) mod resource;
mod standbys;
pub(crate) mod state;
mod stream;
pub(crate) mod timeline;
pub(crate) mod watch;

pub(crate) use connection::{explain, get_if_exists};
pub(crate) use kubernetes::{LeaseReader, Nodes};
pub(crate) use reader::Reader;
pub(crate) use standbys::Standbys;
pub(crate) use stream::{ObservedStream, Selection};
