//! Tests of the locks outside Kubernetes, on the real servers. `make test` installs them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

#[cfg(all(feature = "cli", target_os = "linux"))]
mod certificates;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod commands;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod contention;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod data_loss;
#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(any(feature = "mongodb", feature = "redis"))]
mod network;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod one_stream;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod placement;
#[cfg(feature = "cli")]
mod program;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod readiness;
#[cfg(feature = "redis")]
mod redis;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod refused_certificates;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod rotation;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(all(feature = "mongodb", feature = "redis"))]
mod urls;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod work;

#[cfg(all(feature = "cli", target_os = "linux"))]
mod long {
    mod cost;
    mod election;
    mod holds;
    mod jobs;
    mod mongodb;
    mod moving;
    mod pause;
    mod recovery;
    mod restarts;
    mod run;
}

use leasewarden::{InstanceId, StreamName, Ttl};
use leasewarden_harness::{LIMIT, Mongo, Redis, eventually};

fn orders() -> StreamName {
    StreamName::new("orders").unwrap()
}

fn instance(name: &str) -> InstanceId {
    InstanceId::new(name).unwrap()
}

/// A TTL that no test outlasts.
fn hour() -> Ttl {
    Ttl::from_secs(3600).unwrap()
}

/// One call of a lock service whose server works.
#[cfg(any(feature = "mongodb", feature = "redis"))]
async fn call<T>(
    request: impl AsyncFnMut() -> Result<T, leasewarden::LockError>,
) -> Result<T, leasewarden::LockError> {
    leasewarden_harness::resend_after_standstill(request, |answer| {
        matches!(answer, Err(leasewarden::LockError::Unknown(_)))
    })
    .await
}

/// Runs a command that may use Redis. Running it twice must do no harm.
#[cfg(feature = "cli")]
async fn output_with_redis(command: &mut std::process::Command) -> leasewarden_harness::Output {
    let run = async || leasewarden_harness::output(command).await;
    leasewarden_harness::resend_after_standstill(run, redis::has_timed_out).await
}

/// Calls again while there is no usable answer, as the elector does. Only for the time after a test has broken a server.
#[cfg(all(feature = "cli", target_os = "linux"))]
async fn answer<T>(
    call: impl AsyncFn() -> Result<T, leasewarden::LockError>,
) -> Result<T, leasewarden::LockError> {
    eventually("the store answers", async || match call().await {
        Err(leasewarden::LockError::Unknown(why)) => Err(why),
        answer => Ok(answer),
    })
    .await
}

/// The leader renews its lock after a failover, and keeps its token.
#[cfg(feature = "mongodb")]
async fn stays_the_leader(locks: &impl leasewarden::LockService, leadership: leasewarden::Leadership) {
    use std::time::{Duration, Instant};

    // In this order, a stall between two readings never looks like a renewal.
    let remaining = leadership.remaining();
    let end = Instant::now() + remaining + Duration::from_millis(1);
    eventually("it renews its lock after the failover", async || {
        assert!(leadership.is_valid(), "{}", leadership.lost().await);
        Instant::now() + leadership.remaining() > end && leadership.is_valid()
    })
    .await;
    let state = locks.lock_state(&orders()).await.unwrap().unwrap();
    assert_eq!(
        (state.holder.as_str(), state.token),
        (leadership.instance(), leadership.token())
    );
    leadership.release().await;
}
