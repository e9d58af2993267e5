//! A short soak, and one that is killed. `make soak` runs longer ones.

#![allow(clippy::unwrap_used)]

use std::{fs, process::Command, time::Duration};

use leasewarden_harness::{
    Pid, Process, Signal, blocking::eventually_within, command, is_alive, is_stopped, output_within,
};
use rustix::process::kill_process;

/// A soak first starts a control plane of its own.
const PATIENCE: Duration = Duration::from_secs(120);

fn soak() -> Command {
    command(env!("CARGO_BIN_EXE_leasewarden-soak"))
}

/// Runs a soak that must pass, and returns its report.
async fn passes(args: &[&str]) -> String {
    // Two at once would mostly test how slow the machine is.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TURN.lock().await;
    let kept = tempfile::tempdir().unwrap();
    let mut soak = soak();
    let soak = soak
        .args(args)
        .args(["--at-most", "10m", "--keep"])
        .arg(kept.path());
    let output = output_within(Duration::from_secs(20 * 60), soak).await;
    println!("{output}");
    for file in fs::read_dir(kept.path()).unwrap() {
        println!("{}", fs::read_to_string(file.unwrap().path()).unwrap());
    }
    // The cause comes first, because a summary of CI shows only the beginning.
    let cause = output.stdout.split_once("FAILED:").map(|(_, failures)| failures);
    let cause = cause.or_else(|| output.stderr.lines().last());
    assert!(output.status.success(), "{}", cause.unwrap_or_default().trim());
    output.stdout
}

fn times(report: &str, what: &str) -> u64 {
    let times = report.lines().find_map(|line| line.strip_suffix(what));
    times.unwrap().trim().parse().unwrap()
}

#[tokio::test]
async fn leaders_under_random_faults_are_never_two_and_lose_or_double_no_work() {
    let report = passes(&["--for", "100s"]).await;
    for what in [
        "work stalled in a future that never wakes",
        "work stalled in a thread that wakes late",
        "of them from a thread that woke after a stall",
    ] {
        assert!(times(&report, what) >= 2, "{what}");
    }
}

#[tokio::test]
async fn every_fault_happens_even_if_leaders_hand_over_within_half_a_ttl() {
    let report = passes(&["--term=800ms", "--spread=0", "--for=1s", "--faults-at-least=1"]).await;
    assert!(times(&report, "Lease deleted") >= 1);
}

/// The processes of a soak with this name. They have it only after they have told the kernel to end them together with the driver.
fn processes_of(driver: &Process, wanted: &str) -> Vec<Pid> {
    let id = driver.id();
    let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
    let pids = children.split_whitespace().filter(|pid| {
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        name.trim_end() == wanted
    });
    pids.filter_map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
}

#[test]
fn if_a_soak_is_killed_its_processes_end_even_if_they_are_paused() {
    let mut driver = Process::start(soak().args(["--for", "10m", "--nodes", "3", "--quiet", "10m"]));
    let nodes = || {
        ["soak-node", "leasewarden"]
            .map(|name| processes_of(&driver, name))
            .concat()
    };
    eventually_within(PATIENCE, "three processes and version 0.1.0 contend", || {
        nodes().len() == 4
    });
    let nodes = nodes();
    for &node in &nodes[1..] {
        kill_process(node, Signal::STOP).unwrap();
        eventually_within(PATIENCE, "it stands still", || is_stopped(node.as_raw_nonzero()));
    }
    driver.kill();
    eventually_within(PATIENCE, "all are gone", || {
        nodes.iter().all(|node| !is_alive(node.as_raw_nonzero()))
    });
}
