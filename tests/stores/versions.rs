//! A rolling upgrade: replicas of the latest release and of this version compete for one stream.

#[path = "../compatibility/released.rs"]
pub(crate) mod released;

use std::{fs::File, path::Path, process::Stdio, time::Duration};

use leasewarden_controlplane::ControlPlane;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

use crate::{LIMIT, Mongo, Redis};

/// `flock` fails while another command has the lock on the file. The kernel frees it when that command has ended.
const WORK: &str = "exec 9> work; flock --nonblock 9 || echo two >> errors
    echo $LEASEWARDEN_TOKEN >> tokens; echo working >&2; exec sleep 600";

/// How each leader ends, and its TTL. The versions take turns, so each of them ends in each way.
///
/// After a release, the next one leads at once. If it did not understand the release, it would wait for an hour.
const ENDS: [(Signal, &str); 7] = [
    (Signal::TERM, "1h"),
    (Signal::TERM, "1h"),
    (Signal::KILL, "5s"),
    (Signal::KILL, "5s"),
    (Signal::STOP, "5s"),
    (Signal::STOP, "5s"),
    (Signal::TERM, "1h"),
];

async fn logs_one_of(log: &Path, texts: &[&str]) {
    let begun = Instant::now();
    loop {
        let said = std::fs::read_to_string(log).unwrap();
        if texts.iter().any(|text| said.contains(text)) {
            return;
        }
        assert!(begun.elapsed() < LIMIT, "{log:?} lacks {texts:?}:\n{said}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn signal(replica: &Child, signal: Signal) {
    kill_process(
        Pid::from_raw(replica.id().unwrap().cast_signed()).unwrap(),
        signal,
    )
    .unwrap();
}

async fn lead_in_turn_and_never_at_once(store: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let programs = released::programs();
    // The name is no valid name of a Lease, so both versions must also encode it alike.
    let run = |turn: usize| {
        let mut command = Command::new(&programs[turn % 2]);
        command
            .args(["run", "Shop/orders"])
            .args(store)
            .current_dir(folder);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .kill_on_drop(true);
        command
    };
    let mut replicas = Vec::new();
    for (turn, (_, ttl)) in ENDS.into_iter().enumerate() {
        let log = folder.join(format!("turn-{turn}.log"));
        let mut command = run(turn);
        command.args(["--ttl", ttl, "--", "sh", "-c", WORK]);
        replicas.push(command.stderr(File::create(&log).unwrap()).spawn().unwrap());
        if turn > 0 {
            // On a busy machine, a leader with a short TTL may already have lost its lock.
            logs_one_of(&log, &["standing by", "working\n"]).await;
            signal(&replicas[turn - 1], ENDS[turn - 1].0);
        }
        logs_one_of(&log, &["working\n"]).await;
    }
    let last = replicas.last_mut().unwrap();
    signal(last, Signal::TERM);
    assert_eq!(
        timeout(LIMIT, last.wait()).await.unwrap().unwrap().code(),
        Some(143)
    );
    let is_free = run(ENDS.len()).args(["--no-wait", "--", "true"]).status();
    assert!(timeout(LIMIT, is_free).await.unwrap().unwrap().success());

    assert!(!folder.join("errors").exists(), "two commands ran at once");
    let tokens = std::fs::read_to_string(folder.join("tokens")).unwrap();
    let tokens: Vec<i64> = tokens.lines().map(|token| token.parse().unwrap()).collect();
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[tokio::test]
async fn two_versions_take_turns_in_kubernetes() {
    let plane = ControlPlane::shared().await;
    let namespace = plane.namespace("versions").await.unwrap();
    let kubeconfig = plane.kubeconfig_path().to_str().unwrap();
    lead_in_turn_and_never_at_once(&["--kubeconfig", kubeconfig, "--namespace", namespace.name()]).await;
}

#[tokio::test]
async fn two_versions_take_turns_in_redis() {
    let server = Redis::start("").await;
    lead_in_turn_and_never_at_once(&["--store", &server.url()]).await;
}

#[tokio::test]
async fn two_versions_take_turns_in_mongodb() {
    let server = Mongo::start().await;
    lead_in_turn_and_never_at_once(&["--store", &server.url]).await;
}

#[tokio::test]
async fn two_versions_take_turns_in_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("local:{}/locks.db", folder.path().display());
    lead_in_turn_and_never_at_once(&["--store", &store]).await;
}
