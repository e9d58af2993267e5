//! The clients that people have copied from version 0.1.0, with today's `leasewarden serve`.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use leasewarden_harness::{Process, Release, command, output};

use crate::server::Server;

fn source() -> PathBuf {
    Release::new("0.1.0").source()
}

fn clients() -> PathBuf {
    source().join("examples/clients")
}

/// The program with which the release tested its client for this language.
fn program(language: &str) -> String {
    let tests = source().join("tests/integration/serve/clients.rs");
    let tests = std::fs::read_to_string(tests).unwrap();
    let (_, rest) = tests
        .split_once(&format!("const {language}: &str = r#\""))
        .unwrap();
    rest.split_once("\"#;").unwrap().0.to_owned()
}

/// The program leads, loses the lock, and leads again. After a line of input, it acquires, renews and releases another lock.
async fn leads_and_locks(command: &mut Command) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut client = Process::start(command.env("LEASEWARDEN_URL", &server.url).stdin(Stdio::piped()));
    let token = |line: String| line.strip_prefix("leads ").expect(&line).parse::<i64>().unwrap();

    let first = token(client.line().await);
    let theft = serde_json::json!({"spec": {"holderIdentity": "other", "leaseDurationSeconds": 1}});
    server.namespace().patch("orders", theft).await;
    assert_eq!(client.line().await, "lost");
    assert!(token(client.line().await) > first);
    client.write("\n");
    client.close_stdin();
    assert_eq!([client.line().await, client.line().await], ["held", "got True"]);
    assert!(client.ends().await.success());
}

#[tokio::test]
async fn the_python_client_copied_from_an_earlier_release_works() {
    leads_and_locks(
        command("python3")
            .args(["-B", "-c", &program("PYTHON")])
            .env("PYTHONPATH", clients()),
    )
    .await;
}

#[tokio::test]
async fn the_node_client_copied_from_an_earlier_release_works() {
    let mut node = command("node");
    node.args(["--input-type=module", "--eval", &program("NODE")]);
    leads_and_locks(node.env("CLIENT", clients().join("leasewarden.mjs"))).await;
}

#[tokio::test]
async fn the_bash_client_copied_from_an_earlier_release_works() {
    let mut bash = command("bash");
    bash.args(["-c", &program("BASH")]);
    leads_and_locks(bash.env("CLIENT", clients().join("leasewarden.sh"))).await;
}

#[tokio::test]
async fn the_java_client_copied_from_an_earlier_release_works() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("Program.java"), program("JAVA")).unwrap();
    let mut javac = command("javac");
    javac.args(["-encoding", "UTF-8", "-d", ".", "Program.java"]);
    output(javac.arg(clients().join("Leasewarden.java")).current_dir(&folder))
        .await
        .success();
    leads_and_locks(command("java").arg("-cp").arg(folder.path()).arg("Program")).await;
}
