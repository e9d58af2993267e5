//! When a test run ends in any way, its control plane stops, and its folder is deleted.

use std::process::{Command, Stdio};

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::eventually_within;
use rustix::process::{Signal, kill_process, kill_process_group};

use crate::common::{PATIENCE, Place, is_inside, start};

/// A test run that lasts until Ctrl-C, or until its input is closed.
fn test_run(place: &Place) -> Command {
    let mut run = place.controlplane(&[
        "run",
        "--",
        "sh",
        "-c",
        "trap 'exit 0' INT; echo ready; read -r line",
    ]);
    run.stdin(Stdio::piped());
    run
}

#[tokio::test]
async fn when_the_run_is_killed() {
    let place = Place::new();
    let mut run = start(&mut test_run(&place));
    run.prints("ready").await;
    assert!(place.running().len() >= 4, "{:?}", place.running());
    run.kill();
    eventually_within(PATIENCE, "nothing is left", async || place.is_clean()).await;
}

#[tokio::test]
async fn when_the_run_is_killed_while_it_starts() {
    let place = Place::new();
    let mut run = start(&mut test_run(&place));
    eventually_within(PATIENCE, "a program runs", async || {
        place.running().iter().any(|line| line.contains("--data-dir"))
    })
    .await;
    run.kill();
    eventually_within(PATIENCE, "nothing is left", async || place.is_clean()).await;
}

#[tokio::test]
async fn when_somebody_presses_ctrl_c() {
    use std::os::unix::process::CommandExt as _;
    let place = Place::new();
    // A terminal sends Ctrl-C to the whole process group. The supervisor is not in it.
    let mut run = start(test_run(&place).process_group(0));
    run.prints("ready").await;
    kill_process_group(run.pid(), Signal::INT).unwrap();
    // When the prompt comes back, nothing may be left. The exit code says that all programs ended in order.
    assert!(run.ends().await.success());
    assert!(place.is_clean(), "{:?} {:?}", place.running(), place.folders());
}

#[tokio::test]
async fn when_a_test_panics() {
    if is_inside() {
        let control_plane = ControlPlane::shared().await;
        let version = control_plane.client().unwrap().apiserver_version().await.unwrap();
        println!("\nVERSION {}", version.git_version);
        panic!("as tests do");
    }
    let place = Place::new();
    let mut run = start(&mut place.inside("nightly::nothing_is_left_behind::when_a_test_panics"));
    assert!(run.prints("VERSION ").await.starts_with('v'));
    assert!(!run.ends().await.success());
    eventually_within(PATIENCE, "nothing is left", async || place.is_clean()).await;
}

#[tokio::test]
async fn when_a_program_was_paused() {
    let place = Place::new();
    let mut run = start(&mut test_run(&place));
    run.prints("ready").await;
    let etcd = pid_of(&place, "--data-dir");
    kill_process(etcd, Signal::STOP).unwrap();
    run.kill();
    eventually_within(PATIENCE, "nothing is left", async || place.is_clean()).await;
}

fn pid_of(place: &Place, flag: &str) -> rustix::process::Pid {
    let folder = place.path().display().to_string();
    let processes = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| Some(entry.ok()?.path()));
    let mut pids = processes.filter_map(|process| {
        let line = std::fs::read_to_string(process.join("cmdline")).ok()?;
        let pid = process.file_name()?.to_str()?.parse().ok()?;
        (line.contains(flag) && line.contains(&folder))
            .then(|| rustix::process::Pid::from_raw(pid))
            .flatten()
    });
    pids.next().unwrap()
}

#[tokio::test]
async fn the_logs_of_a_failed_start_are_kept() {
    let error = ControlPlane::builder()
        .apiserver_arg("--no-such-flag")
        .start()
        .await
        .map(drop)
        .unwrap_err();
    let text = format!("{error:?}");
    assert!(text.contains("unknown flag: --no-such-flag"), "{text}");
    let logs = std::path::Path::new(text.rsplit("All logs are in ").next().unwrap());
    assert!(
        logs.join("kube-apiserver.log").exists() && logs.join("etcd.log").exists(),
        "{text}"
    );
    std::fs::remove_dir_all(logs.parent().unwrap()).unwrap();
}
