//! Tests of the locks outside Kubernetes, on the real servers. `make test` installs them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

#[cfg(all(feature = "cli", target_os = "linux"))]
mod certificates;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod commands;
#[cfg(all(feature = "mongodb", feature = "redis"))]
mod flowwarden;
#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod mongodb_in_production;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod moving;
#[cfg(any(feature = "mongodb", feature = "redis"))]
mod network;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod placement;
#[cfg(feature = "cli")]
mod program;
#[cfg(feature = "redis")]
mod redis;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod run;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod versions;

use leasewarden::{InstanceId, StreamName};
use leasewarden_harness::{LIMIT, Mongo, Redis, free_port, require};

fn orders() -> StreamName {
    StreamName::new("orders").unwrap()
}

fn instance(name: &str) -> InstanceId {
    InstanceId::new(name).unwrap()
}

/// The leader renews its lock after a failover, and keeps its token.
#[cfg(feature = "mongodb")]
async fn stays_the_leader(locks: &impl leasewarden::LockService, leadership: leasewarden::Leadership) {
    use std::time::{Duration, Instant};

    let renewed = async {
        // In this order, a stall between two readings never looks like a renewal.
        let remaining = leadership.remaining();
        let end = Instant::now() + remaining + Duration::from_millis(1);
        while Instant::now() + leadership.remaining() <= end || !leadership.is_valid() {
            if !leadership.is_valid() {
                panic!("{}", leadership.lost().await);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let renewed = tokio::time::timeout(LIMIT, renewed).await;
    renewed.expect("it renews its lock after the failover");
    let state = locks.lock_state(&orders()).await.unwrap().unwrap();
    assert_eq!(
        (state.holder.as_str(), state.token),
        (leadership.instance(), leadership.token())
    );
    leadership.release().await;
}
