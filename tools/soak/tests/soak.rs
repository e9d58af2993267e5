//! A short soak, and the evidence of those that fail or are killed. `make soak` runs longer ones.

#![allow(clippy::unwrap_used)]

use std::{fs, path::Path, process::Command, time::Duration};

use leasewarden_harness::{
    Pid, Process, Signal, blocking::eventually_within, command, is_alive, is_stopped, output_within,
};
use rustix::process::kill_process;

/// A soak first starts a control plane of its own.
const PATIENCE: Duration = Duration::from_secs(120);

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The soak's default for `--keep`, where CI looks for evidence.
const KEPT: &str = "target/soak";

fn soak(folder: impl AsRef<Path>) -> Command {
    let mut soak = command(env!("CARGO_BIN_EXE_leasewarden-soak"));
    soak.current_dir(folder);
    soak
}

/// A file of the only soak that has run in `folder`.
fn evidence(folder: &Path, file: &str) -> Option<String> {
    let run = fs::read_dir(folder.join(KEPT)).ok()?.next()?.unwrap();
    fs::read_to_string(run.path().join(file)).ok()
}

/// The end of the output of a `.ci/run` that has failed in `folder`.
fn end_of_ci(folder: &Path) -> String {
    const SCRIPT: &str = r#"set -euo pipefail
        eval "$(sed -n '/^finish() {/,/^trap finish/p' "$0/.ci/run")"
        touch -d yesterday "$work/begun"
        exit 3"#;
    let output = command("bash")
        .args(["-c", SCRIPT, ROOT])
        .current_dir(folder)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a soak that must pass, and returns its report.
async fn passes(args: &[&str]) -> String {
    // Two at once would mostly test how slow the machine is.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TURN.lock().await;
    let mut soak = soak(ROOT);
    let soak = soak.args(args).args(["--at-most", "10m"]);
    let output = output_within(Duration::from_mins(20), soak).await;
    println!("{output}");
    let kept = output.stderr.split_once("the evidence is in ");
    let failures = kept.map(|(_, folder)| {
        Path::new(ROOT)
            .join(folder.lines().next().unwrap())
            .join("failures.txt")
    });
    let failures = failures.map(|file| fs::read_to_string(file).unwrap());
    assert!(output.status.success(), "{}", failures.unwrap_or(output.stderr));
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
        "job run to its end",
        "plain lock held to its end",
        "job or plain lock kept for over a TTL after a stop request",
    ] {
        assert!(times(&report, what) >= 2, "{what}");
    }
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

#[tokio::test]
async fn the_output_of_ci_ends_with_the_seed_and_the_failures_of_a_soak() {
    let folder = tempfile::tempdir().unwrap();
    assert!(!end_of_ci(folder.path()).contains("soak"));
    let too_short = [
        "--seed=7",
        "--store=local:locks.db",
        "--streams=1",
        "--spread=0",
        "--at-most=0s",
    ];
    output_within(PATIENCE, soak(&folder).args(too_short))
        .await
        .assert(1, "the evidence is in");
    let end = end_of_ci(folder.path());
    for text in ["seed-7-", "driver load", "FAILED: process killed: only 0 times"] {
        assert!(end.contains(text), "{text}: {end}");
    }
}

mod nightly {
    use super::*;

    #[tokio::test]
    async fn every_fault_happens_even_if_leaders_hand_over_within_half_a_ttl() {
        let report = passes(&["--term=800ms", "--spread=0", "--for=1s", "--faults-at-least=1"]).await;
        assert!(times(&report, "Lease deleted") >= 1);
    }

    #[test]
    fn if_a_soak_is_killed_its_processes_end_even_if_they_are_paused() {
        let folder = tempfile::tempdir().unwrap();
        let mut driver =
            Process::start(soak(&folder).args(["--for", "10m", "--nodes", "3", "--quiet", "10m"]));
        let nodes = || {
            ["soak-node", "soak-serve", "leasewarden"]
                .map(|name| processes_of(&driver, name))
                .concat()
        };
        eventually_within(PATIENCE, "three processes and three servers contend", || {
            nodes().len() == 6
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
        assert!(
            evidence(folder.path(), "timeline.log")
                .unwrap()
                .contains("starts node-3")
        );
        assert!(end_of_ci(folder.path()).contains("The soak has left no summary"));
    }

    #[tokio::test]
    async fn a_soak_that_ends_without_a_report_keeps_its_terms_and_the_logs_of_its_servers() {
        let folder = tempfile::tempdir().unwrap();
        let mut driver = Process::start(soak(&folder).args(["--streams=1", "--spread=0", "--quiet=10h"]));
        let has = |file, text| evidence(folder.path(), file).is_some_and(|all| all.contains(text));
        eventually_within(PATIENCE, "a leader hands over", || {
            has("timeline.log", "Released")
        });
        driver.signal(Signal::TERM);
        assert_eq!(driver.ends_within(PATIENCE).await.code(), Some(143));
        for (file, text) in [
            ("summary.txt", "FAILED: interrupted"),
            ("timeline.log", "Elected"),
            ("terms.json", "stream-00000"),
            ("kube-apiserver.log", "Serving securely"),
            ("etcd.log", "etcd"),
        ] {
            assert!(has(file, text), "{file}: {text}");
        }
    }
}
