//! Sentinels, the program, and calls that may time out on a busy machine.

use std::{process::Stdio, time::Duration};

use leasewarden::{LockError, LockService, StreamName, Ttl, lock::Grant, stores::RedisLockService};
use tempfile::NamedTempFile;
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

use crate::{LIMIT, Redis, instance};

const PAUSE: Duration = Duration::from_millis(100);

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

pub(super) async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !is_true().await {
        assert!(begun.elapsed() < LIMIT, "never true: {what}");
        sleep(PAUSE).await;
    }
}

/// Calls again while there is no usable answer, as the elector does.
pub(crate) async fn answer<T>(call: impl AsyncFn() -> Result<T, LockError>) -> Result<T, LockError> {
    let begun = Instant::now();
    loop {
        match call().await {
            Err(LockError::Unknown(_)) if begun.elapsed() < LIMIT => sleep(PAUSE).await,
            answer => return answer,
        }
    }
}

pub(super) async fn acquire(locks: &RedisLockService, stream: &str, id: &str) -> Result<Grant, LockError> {
    let stream = StreamName::new(stream).unwrap();
    answer(async || locks.try_acquire(&stream, &instance(id), long()).await).await
}

pub(super) async fn release(locks: &RedisLockService, stream: &str, id: &str) {
    let stream = StreamName::new(stream).unwrap();
    answer(async || locks.release(&stream, &instance(id)).await)
        .await
        .unwrap();
}

/// The block of code in the docs that begins with `start`.
pub(super) fn documented(start: &str) -> &'static str {
    let page = include_str!("../../../docs/stores.md");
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

/// The program, with all its output in one file.
pub(super) struct Program {
    process: Child,
    output: NamedTempFile,
}

impl Program {
    pub(super) fn start(store: &str, arguments: &[&str]) -> Self {
        let output = NamedTempFile::new().unwrap();
        let process = Command::new(env!("CARGO_BIN_EXE_leasewarden"))
            .args(arguments)
            .env("LEASEWARDEN_STORE", store)
            .stdin(Stdio::null())
            .stdout(output.as_file().try_clone().unwrap())
            .stderr(output.as_file().try_clone().unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Self { process, output }
    }

    /// Runs a subcommand until it gets an answer from Redis. Returns whether it has succeeded, and its output.
    pub(super) async fn finish(store: &str, arguments: &[&str]) -> (bool, String) {
        let finished = answer(async || {
            let mut program = Self::start(store, arguments);
            let status = timeout(LIMIT, program.process.wait()).await.unwrap().unwrap();
            match program.output() {
                output if output.contains("no usable answer") => Err(LockError::Unknown(output)),
                output => Ok((status.success(), output)),
            }
        });
        finished.await.unwrap()
    }

    pub(super) fn output(&self) -> String {
        std::fs::read_to_string(self.output.path()).unwrap()
    }

    /// Waits for `text`, and returns the rest of its line.
    pub(super) async fn says(&mut self, text: &str) -> String {
        let begun = Instant::now();
        loop {
            let runs = self.process.try_wait().unwrap().is_none();
            let output = self.output();
            if let Some((rest, _)) = output
                .split_once(text)
                .and_then(|(_, rest)| rest.split_once('\n'))
            {
                return rest.to_owned();
            }
            assert!(
                runs && begun.elapsed() < LIMIT,
                "it never says {text:?}:\n{output}"
            );
            sleep(PAUSE).await;
        }
    }
}
