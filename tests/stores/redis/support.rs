//! Sentinels, the program, and short calls of a lock service.

use leasewarden::{LockError, LockService, StreamName, Ttl, lock::Grant, stores::RedisLockService};
use leasewarden_harness::{Process, leasewarden, resend_after_standstill};

use super::has_timed_out;
use crate::{Redis, call, instance};

/// No test lasts until its first renewal.
pub(super) fn long() -> Ttl {
    Ttl::from_secs(3600).unwrap()
}

pub(super) fn open(url: &str) -> RedisLockService {
    RedisLockService::new(url).unwrap()
}

pub(super) fn address(server: &Redis) -> String {
    format!("127.0.0.1:{}", server.port)
}

pub(super) async fn acquire(locks: &RedisLockService, stream: &str, id: &str) -> Result<Grant, LockError> {
    let stream = StreamName::new(stream).unwrap();
    call(async || locks.try_acquire(&stream, &instance(id), long()).await).await
}

pub(super) async fn renew(locks: &RedisLockService, stream: &str, id: &str) -> Result<Grant, LockError> {
    let stream = StreamName::new(stream).unwrap();
    call(async || locks.renew(&stream, &instance(id), long()).await).await
}

pub(super) async fn release(locks: &RedisLockService, stream: &str, id: &str) {
    let stream = StreamName::new(stream).unwrap();
    call(async || locks.release(&stream, &instance(id)).await)
        .await
        .unwrap();
}

/// The block of code in the docs that begins with `start`.
pub(super) fn documented(start: &str) -> &'static str {
    let page = include_str!("../../../docs/stores/redis.md");
    page[page.find(start).unwrap()..].split_once("\n```").unwrap().0
}

/// Sends a command whose words have no spaces.
pub(super) async fn send(server: &Redis, command: &str) {
    server
        .ask::<()>(&command.split_whitespace().collect::<Vec<_>>())
        .await;
}

/// A Sentinel that calls the master `shop`. It takes no stall for a failure.
pub(super) async fn sentinel(program: &str, master: &Redis, config: &str) -> Redis {
    let port = master.port;
    let config = format!(
        "sentinel monitor shop 127.0.0.1 {port} 2\nsentinel down-after-milliseconds shop 600000\n{config}"
    );
    let sentinel = Redis::start_program(program, &config).await;
    // By default, a stall of 2 s puts it into TILT mode, in which it does nothing for 30 s.
    send(&sentinel, "SENTINEL DEBUG tilt-trigger 600000 tilt-period 1").await;
    sentinel
}

pub(super) fn start(store: &str, arguments: &[&str]) -> Process {
    Process::start(leasewarden(arguments).env("LEASEWARDEN_STORE", store))
}

/// Runs a subcommand. Returns whether it has succeeded, and both its outputs.
pub(super) async fn finish(store: &str, arguments: &[&str]) -> (bool, String) {
    let output =
        resend_after_standstill(async || start(store, arguments).output().await, has_timed_out).await;
    (output.status.success(), output.stdout + &output.stderr)
}
