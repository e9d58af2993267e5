//! What the guides promise of a client alone: its log, its outcomes, and that its callers do not harm each other.
//!
//! Each language has one program, `programs/promises.*`, that checks all of them against `programs/stub.py`.
//! Python's plain lock has its own, `programs/locks.py`.

use std::{process::Command, time::Duration};

use leasewarden_harness::{Process, command};

use crate::client::{Program, installed, java};

/// One promise takes 17 s.
const LIMIT: Duration = Duration::from_secs(180);

fn script(language: &str, interpreter: &str, file: &str) -> Command {
    let mut command = command(interpreter);
    command.arg(installed(language, None).join(file));
    command.env("PYTHONUNBUFFERED", "1");
    command
}

/// Returns the program's standard error.
async fn keeps_all(program: &mut Command) -> String {
    let mut stub = Process::start(&mut script("python", "python3", "stub.py"));
    let url = stub.prints("listens at").await;
    let mut program = Program::start(program.env("LEASEWARDEN_URL", url));
    let status = program.ends_within(LIMIT).await;
    assert!(status.success(), "{}{}", program.stdout(), program.stderr());
    program.prints("all kept").await;
    program.output().await.stderr
}

#[tokio::test]
async fn python() {
    keeps_all(&mut script("python", "python3", "promises.py")).await;
}

#[tokio::test]
async fn python_asyncio() {
    keeps_all(&mut script("python", "python3", "promises_asyncio.py")).await;
}

#[tokio::test]
async fn python_plain_lock() {
    keeps_all(&mut script("python", "python3", "locks.py")).await;
}

#[tokio::test]
async fn node_js() {
    keeps_all(&mut script("node", "node", "promises.mjs")).await;
}

#[tokio::test]
async fn java_with_little_memory() {
    let folder = installed("java", None);
    let class_path = ["leasewarden.jar", "libraries/*", "adapters"].map(|part| folder.join(part));
    let log = keeps_all(java(&class_path, "Promises").env("JAVA_TOOL_OPTIONS", "-Xmx32m")).await;
    // This lock is lost after the JVM's shutdown has closed the handlers of its logging.
    assert!(log.contains(r#"no longer leading "last""#), "{log}");
}

#[tokio::test]
async fn bash() {
    keeps_all(&mut script("bash", "bash", "promises.sh")).await;
}
