//! The streams of a store, now and as they change. The command line and the operator read locks through this module.
//!
//! | file | what it does |
//! |---|---|
//! | `source` | [`Streams`]: gets, lists and watches the streams of any store |
//! | `row` | [`Row`]: a stream and its leader |
//! | `release` | releases the lock of a leader that is gone |
//! | `standbys` | reads the standbys from the notes of replicas |
//! | `records` | reads Redis, MongoDB or a file |
//! | `leases`, `lease_watch` | read Kubernetes |
//! | `observed` | reads from a Lease who leads, or led last |
//! | `status` | **decides what a `ChangeStreamLeader` says**, and when the operator writes it |
//! | `requests` | the client of the API server, which also knows that server's time |
//! | `text` | escapes names |
//!
//! Nothing here prints, or decides who leads.

mod lease_watch;
mod leases;
pub(crate) mod observed;
mod records;
pub(crate) mod requests;
mod row;
mod source;
mod standbys;
pub(crate) mod status;

pub(crate) use leases::{Leases, Nodes, explain};
pub(crate) use row::{Row, Selection};
pub(crate) use source::Streams;
pub(crate) use standbys::Standbys;
