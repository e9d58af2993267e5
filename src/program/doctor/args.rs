//! The arguments of `leasewarden doctor`.

#![allow(clippy::doc_markdown)] // --help prints these comments

use crate::{
    StreamName, Ttl,
    program::options::{config::ttl, store::Store},
};

/// Check your cluster or other store, and say what to do about each problem.
///
///   leasewarden doctor
///
/// To check the permissions of your program, name its service account:
///
///   leasewarden doctor -n shop --as system:serviceaccount:shop:orders
///
/// This checks the connection, the clocks, how quickly the API server responds, the
/// namespace, the permissions that your program needs, TTLs of more than a day,
/// failing work, overdue leaders, locks that have expired without a new leader, the
/// operator, and webhooks that can delay or reject a renewal. If you name a stream,
/// it also says whether the stream exists, and whether a watchdog watches its work.
/// It tries a write, but changes no lock. `leasewarden selftest` tries a real lock.
///
/// With --store, it checks the settings that matter in that store, such as
/// eviction, persistence and rights.
///
/// Each line begins with one of these words:
///
///   ok     nothing to do
///   hint   locks work, but something could be better, or could not be checked
///   fix    there is a problem. The line says how to solve it
///
/// Exit codes: 0 if there is nothing to fix, 1 if there is, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Check only this stream. Default: all streams, or the Leases that your Role lists in resourceNames.
    pub(crate) stream: Option<StreamName>,

    /// Check the permissions of this user or service account. You need permission to impersonate it. Default: your own.
    #[arg(long = "as", value_name = "USER")]
    pub(crate) user: Option<String>,

    /// The TTL that your programs use. If you name a stream, the TTL in its Lease replaces the default [default: 15s]
    #[arg(long, env = "LEASEWARDEN_TTL", value_name = "DURATION", value_parser = ttl)]
    pub(crate) ttl: Option<Ttl>,

    #[command(flatten)]
    pub(crate) store: Store,
}
