//! Leader election and locks for services on Kubernetes.
//!
//! Run several replicas, but let only one at a time handle each queue, change stream or job.
//!
//! # Choose an API
//!
//! | you need | use |
//! |---|---|
//! | A service: a loop or consumer that runs on one replica. **Most programs are this** | [`LeaderElectionCoordinator`] |
//! | A controller: a kube-rs `Controller` with warm standbys | [`Election::run_until_shutdown`] |
//! | A leader flag: all replicas run, and the leader does extra work | [`Election::if_leader`] |
//! | A job: one replica runs it, and the others skip it | [`LeaderElector::try_lead`] |
//! | A plain lock: each replica waits until it gets the lock | [`LeaderElector::lead`] |
//!
//! This is a whole service:
//!
//! ```no_run
//! use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     let filter = std::env::var("RUST_LOG").unwrap_or("info".into()); // who leads, and any problems
//!     let subscriber = tracing_subscriber::fmt().with_env_filter(filter);
//!     subscriber.with_ansi(false).init();
//!     let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
//!     coordinator.register_fallible("invoices", DeploymentMode::SingleLeader, work)?;
//!     Ok(coordinator.run_until_shutdown().await?) // hands over on SIGTERM or Ctrl-C
//! }
//!
//! async fn work(leadership: Leadership) -> anyhow::Result<()> {
//!     while !leadership.is_stop_requested() {
//!         println!("sent an invoice");
//!         tokio::time::sleep(std::time::Duration::from_secs(1)).await;
//!     }
//!     Ok(())
//! }
//! ```
//!
//! `invoices` is the name of a *stream*: work that only one replica may do at a time. Choose any name. Each stream has its own lock
//! and its own leader. If the leader crashes, another replica takes over within the [TTL](LeaderElector::ttl) of 15 seconds. In a Pod,
//! [the restarted container frees the lock](LeaderElector::crash_takeover) after about a second.
//!
//! # The lock
//!
//! Each of these APIs runs on the trait [`LockService`], whose [`try_acquire`](LockService::try_acquire), [`renew`](LockService::renew) and
//! [`release`](LockService::release) you can also call yourself. [`LeaseLockService`] keeps one Kubernetes Lease for each stream, and changes it only
//! by compare-and-set on its `resourceVersion`. The optional operator mirrors it into a `ChangeStreamLeader`, for `kubectl get csleaders`.
//!
//! # Set it up
//!
//! The crate is not published yet, so add it from a clone of its repository:
//!
//! ```sh
//! cargo add leasewarden --path ../leasewarden --features latest # with kube 5, leave out the feature
//! cargo add anyhow tokio tracing-subscriber --features tokio/full,tracing-subscriber/env-filter
//! ```
//!
//! Your Pods need [these permissions](https://github.com/leasewarden/leasewarden/blob/main/docs/permissions.yaml). [This
//! guide](https://github.com/leasewarden/leasewarden/blob/main/docs/rust-kubernetes.md) has the probes, a Dockerfile and a manifest.
//!
//! # Find what you need
//!
//! | to | use |
//! |---|---|
//! | spread streams over replicas, move or pause one | [`spread`](election::LeaderElectionCoordinator::spread), [`LeaderElector::transfer`], [`LeaderElector::pause`] |
//! | follow a MongoDB change stream | [`change_stream`] |
//! | protect your data from a former leader | [`FencingToken`] |
//! | test your program without a cluster | [`InMemoryLockService`](lock::InMemoryLockService) |
//! | choose the cluster, the namespace or the names of the Leases | [`LeaseLockService::builder`] |
//! | keep the locks in Redis, MongoDB or a file | [`stores`] |
//! | write a store of your own | [`lock`], and [`testkit`] to test it |
//! | read in a program what `kubectl get csleaders` shows | [`crd`] |
//!
//! The [guides](https://github.com/leasewarden/leasewarden/blob/main/docs/README.md) explain how to choose a TTL, how to stop threads
//! and child processes, and [what is guaranteed](https://github.com/leasewarden/leasewarden/blob/main/docs/guarantees.md).
//!
//! # Features
//!
//! | feature | adds |
//! |---|---|
//! | `latest` | a Kubernetes version for our kube 5, which needs one to compile. Leave it out if your program chooses one for kube 5, and in a library |
//! | `ring` (default) | the provider for TLS |
//! | `aws-lc-rs` | another provider for TLS, for a program whose rustls uses it. Set `default-features = false` |
//! | `mongodb`, `redis`, `sqlite` | the lock services in [`stores`]. `mongodb` also adds [`change_stream`] |
//! | `testkit` | [`testkit`] |
//! | `crd` | [`crd`] |
//! | `cli` | the program `leasewarden`. A library does not need it |
//!
//! If your program chooses a Kubernetes version for kube 5 and also sets `latest`, the build can fail with `Both v1_33 and v1_37 features
//! are enabled`. An older kube is compiled beside ours, so choose the cluster with [`cluster::config_from`] instead of its `Config`.
//!
//! With both TLS providers in a program, your own use of rustls panics until one is the default. If you need both, call rustls's
//! `CryptoProvider::install_default` at the start of `main`, and Leasewarden uses your choice. The MongoDB driver brings `aws-lc-rs`
//! from its version 3.11, and `ring` before that.
//!
//! The feature `mongodb` turns `mongodb::bson` into bson 3 for your whole program.
//! [The guide](https://github.com/leasewarden/leasewarden/blob/main/docs/rust.md#from-bson-2-to-3) says what to change.

#![warn(missing_debug_implementations)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// Only the program calls some private items of the library. A build with all of the program still finds those that nothing calls.
#![cfg_attr(
    not(all(feature = "cli", target_os = "linux")),
    allow(dead_code, unused_imports)
)]
// Links to a feature that is off are broken. `make docs` and docs.rs turn all of them on.
#![cfg_attr(
    not(all(
        feature = "crd",
        feature = "mongodb",
        feature = "redis",
        feature = "sqlite",
        feature = "testkit"
    )),
    allow(rustdoc::broken_intra_doc_links)
)]

#[cfg(feature = "mongodb")]
pub mod change_stream;
pub mod cluster;
#[cfg(feature = "crd")]
pub mod crd;
pub mod election;
pub mod lease;
pub mod lock;
mod placement;
#[cfg(any(feature = "mongodb", feature = "redis", feature = "sqlite"))]
pub mod stores;
mod support;
#[cfg(feature = "testkit")]
pub mod testkit;

#[cfg(feature = "cli")]
mod program;
/// The entry point of the program.
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli {
    pub use crate::program::main;
}

/// The version of kube whose `Config` [`LeaseLockService::builder`] takes.
pub use kube;
/// The version of the MongoDB driver whose types [`change_stream`] takes.
#[cfg(feature = "mongodb")]
pub use mongodb;

#[doc(inline)]
pub use election::{DeploymentMode, Election, Leader, LeaderElectionCoordinator, LeaderElector, Leadership};
#[doc(inline)]
pub use lease::LeaseLockService;
#[doc(inline)]
pub use lock::{FencingToken, Grant, InstanceId, LockError, LockService, LockState, StreamName, Ttl};

/// Compiles the README's code.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Compiles the page's code.
#[cfg(doctest)]
#[doc = include_str!("../docs/observability.md")]
struct Observability;
