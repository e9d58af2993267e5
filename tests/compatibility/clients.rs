//! The clients that people have copied from the release, with today's `leasewarden serve`.

use std::{path::PathBuf, process::Stdio};

use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    time::timeout,
};

use crate::{
    released,
    support::{LIMIT, Stage, stdout},
};

fn clients() -> PathBuf {
    released::path("source").join("examples/clients")
}

/// The program with which the release tested its client for this language.
fn program(language: &str) -> String {
    let tests = released::path("source").join("tests/integration/serve/clients.rs");
    let tests = std::fs::read_to_string(tests).unwrap();
    let (_, rest) = tests
        .split_once(&format!("const {language}: &str = r#\""))
        .unwrap();
    rest.split_once("\"#;").unwrap().0.to_owned()
}

/// The program leads, loses the lock, and leads again. After a line of input, it acquires, renews and releases another lock.
async fn leads_and_locks(command: &mut Command) {
    let stage = Stage::today().await;
    let server = stage.start("serve").await;
    command.env("LEASEWARDEN_URL", &server.url).kill_on_drop(true);
    let mut client = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
    let mut next = async || {
        timeout(LIMIT, lines.next_line())
            .await
            .unwrap()
            .unwrap()
            .expect("it goes on")
    };
    let token = |line: String| line.strip_prefix("leads ").expect(&line).parse::<i64>().unwrap();

    let first = token(next().await);
    stage.take_lock_away().await;
    assert_eq!(next().await, "lost");
    assert!(token(next().await) > first);
    client.stdin.take().unwrap().write_all(b"\n").await.unwrap();
    assert_eq!([next().await, next().await], ["held", "got True"]);
    assert!(timeout(LIMIT, client.wait()).await.unwrap().unwrap().success());
}

#[tokio::test]
async fn the_released_python_client_works() {
    leads_and_locks(
        Command::new("python3")
            .args(["-B", "-c", &program("PYTHON")])
            .env("PYTHONPATH", clients()),
    )
    .await;
}

#[tokio::test]
async fn the_released_node_client_works() {
    let mut node = Command::new("node");
    node.args(["--input-type=module", "--eval", &program("NODE")]);
    leads_and_locks(node.env("CLIENT", clients().join("leasewarden.mjs"))).await;
}

#[tokio::test]
async fn the_released_bash_client_works() {
    let mut bash = Command::new("bash");
    bash.args(["-c", &program("BASH")]);
    leads_and_locks(bash.env("CLIENT", clients().join("leasewarden.sh"))).await;
}

#[tokio::test]
async fn the_released_java_client_works() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("Program.java"), program("JAVA")).unwrap();
    let mut javac = Command::new("javac");
    javac.args(["-encoding", "UTF-8", "-d", ".", "Program.java"]);
    stdout(javac.arg(clients().join("Leasewarden.java")).current_dir(&folder)).await;
    leads_and_locks(Command::new("java").arg("-cp").arg(folder.path()).arg("Program")).await;
}
