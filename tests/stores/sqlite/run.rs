//! `leasewarden run` with a file: takeover after a crash, and the file's life.

use std::{
    fs::{self, File},
    io::PipeWriter,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use leasewarden_harness::{Pid, Process, Signal, eventually, is_stopped, output};
use rustix::process::{getpid, kill_process, set_child_subreaper};
use tempfile::tempdir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasewarden");

/// Ignores SIGTERM, and ends when its input is closed.
const WORK: &str = "trap '' TERM; echo $LEASEWARDEN_TOKEN $PPID $$; read -r line";

/// No lock expires during a test.
fn command(program: &str, folder: &Path) -> Command {
    let mut command = leasewarden_harness::command(program);
    command.env(
        "LEASEWARDEN_STORE",
        format!("local:{}/locks.db", folder.display()),
    );
    command.env("LEASEWARDEN_TTL", "1h");
    command
}

async fn is_free(folder: &Path, stream: &str) -> bool {
    let mut run = command(PROGRAM, folder);
    let output = output(run.args(["run", stream, "--crash-takeover", "--no-wait", "--", "true"])).await;
    assert!(matches!(output.code(), Some(0 | 75)), "{output}");
    output.status.success()
}

fn signal(pid: i64, signal: Signal) {
    kill_process(Pid::from_raw(pid as i32).unwrap(), signal).unwrap();
}

async fn kill(pid: i64) {
    signal(pid, Signal::KILL);
    ended(pid).await;
}

/// A zombie has closed its files once its other threads are gone.
async fn ended(pid: i64) {
    let status = || fs::read_to_string(format!("/proc/{pid}/status")).ok();
    eventually("it ends", async || {
        status().is_none_or(|status| status.contains("(zombie)") && status.contains("Threads:\t1\n"))
    })
    .await;
}

fn process_files(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    files
        .filter(|file| file.to_string_lossy().contains("locks.db-process-"))
        .collect()
}

struct Replica {
    run: Process,
    /// Stays open when `run` is killed.
    input: Option<PipeWriter>,
}

impl Replica {
    fn start(folder: &Path, options: &[&str], script: &str) -> Self {
        let (reader, writer) = std::io::pipe().unwrap();
        let mut run = command(PROGRAM, folder);
        run.args(["run", "orders"])
            .args(options)
            .args(["--", "bash", "-c", script]);
        Self {
            run: Process::start(run.stdin(reader)),
            input: Some(writer),
        }
    }

    async fn standby(folder: &Path) -> Self {
        let standby = Self::start(folder, &[], WORK);
        standby.run.logs("standing by").await;
        standby
    }

    /// Returns the token, and the ids of the supervisor and the command.
    async fn leads(&mut self) -> [i64; 3] {
        let line = self.run.line().await;
        let numbers: Vec<_> = line.split(' ').map(|number| number.parse().unwrap()).collect();
        numbers.try_into().unwrap()
    }

    /// Kills `run` while its supervisor is stopped. Otherwise that would kill the command at once.
    async fn dies_unnoticed_by(&mut self, supervisor: i64) {
        // The kernel continues a stopped process whose new parent is in another session.
        set_child_subreaper(Some(getpid())).unwrap();
        signal(supervisor, Signal::STOP);
        eventually("the supervisor stops", async || is_stopped(supervisor)).await;
        self.run.kill();
    }

    async fn leads_and_crashes(mut self) {
        let [_, supervisor, work] = self.leads().await;
        self.dies_unnoticed_by(supervisor).await;
        kill(supervisor).await;
        kill(work).await;
    }
}

#[tokio::test]
async fn a_crashed_leader_is_replaced_only_when_its_command_has_ended() {
    let folder = tempdir().unwrap();
    let folder = folder.path();
    let script = format!("exec 3>&1 4>&1 5>&1 6>&1 7>&1 8>&1 9>&1; {WORK}");
    let mut leader = Replica::start(folder, &["--crash-takeover"], &script);
    let [token, supervisor, work] = leader.leads().await;
    assert!(!is_free(folder, "orders").await);
    leader.dies_unnoticed_by(supervisor).await;
    assert!(!is_free(folder, "orders").await);
    kill(supervisor).await;
    assert!(!is_free(folder, "orders").await);
    let mut standby = Replica::standby(folder).await;
    kill(work).await;
    assert!(standby.leads().await[0] > token);
    assert!(
        !is_free(folder, "orders").await,
        "the proof counts against the next leader"
    );
}

#[tokio::test]
async fn the_supervisor_keeps_the_lock_for_a_command_that_closes_its_files() {
    let folder = tempdir().unwrap();
    let folder = folder.path();
    let script = format!("for fd in {{3..99}}; do exec {{fd}}>&-; done; {WORK}");
    let mut leader = Replica::start(folder, &["--crash-takeover"], &script);
    let [_, supervisor, work] = leader.leads().await;
    leader.dies_unnoticed_by(supervisor).await;
    assert!(!is_free(folder, "orders").await);
    signal(supervisor, Signal::CONT);
    ended(supervisor).await;
    ended(work).await;
    assert!(is_free(folder, "orders").await);
}

#[tokio::test]
async fn the_ttl_counts_without_the_flag_and_with_a_minimum_hold() {
    for options in [&[][..], &["--crash-takeover", "--min-hold=1h"]] {
        let folder = tempdir().unwrap();
        Replica::start(folder.path(), options, WORK)
            .leads_and_crashes()
            .await;
        assert!(!is_free(folder.path(), "orders").await, "{options:?}");
    }
}

#[tokio::test]
async fn a_missing_or_replaced_process_file_proves_nothing() {
    let folder = tempdir().unwrap();
    let folder = folder.path();
    let mut leader = Replica::start(folder, &["--crash-takeover"], WORK);
    leader.leads().await;
    let file = &process_files(folder)[0];
    fs::remove_file(file).unwrap();
    assert!(!is_free(folder, "orders").await);
    File::create(file).unwrap();
    assert!(!is_free(folder, "orders").await);
}

#[tokio::test]
async fn a_process_file_stays_only_while_a_lock_needs_it() {
    let folder = tempdir().unwrap();
    let folder = folder.path();
    Replica::start(folder, &["--crash-takeover"], WORK)
        .leads_and_crashes()
        .await;
    let file = &process_files(folder)[0];
    for stream in ["invoices", "orders", "invoices"] {
        assert!(is_free(folder, stream).await, "{stream}");
    }
    assert!(!file.exists());
    assert!(process_files(folder).len() <= 1);
}

#[tokio::test]
async fn a_standby_keeps_waiting_when_the_file_is_deleted_under_its_leader() {
    let folder = tempdir().unwrap();
    let (folder, file) = (folder.path(), folder.path().join("locks.db"));
    let mut leader = Replica::start(folder, &[], WORK);
    let [token, ..] = leader.leads().await;
    let mut standby = Replica::standby(folder).await;
    fs::remove_file(&file).unwrap();
    let stored = || {
        rusqlite::Connection::open(&file)?
            .query_row("SELECT token FROM locks", [], |row| row.get::<_, i64>(0))
    };
    eventually("the leader's lock is back", async || stored() == Ok(token)).await;
    assert!(!is_free(folder, "orders").await);
    leader.input = None;
    assert!(standby.leads().await[0] > token);
}

#[tokio::test]
async fn a_new_file_follows_the_umask() {
    for (umask, mode) in [("002", 0o664), ("022", 0o644), ("077", 0o600)] {
        let folder = tempdir().unwrap();
        let script = "umask $1; exec \"$0\" run orders --log=off -- true";
        output(command("sh", folder.path()).args(["-c", script, PROGRAM, umask]))
            .await
            .success();
        let file = fs::metadata(folder.path().join("locks.db")).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, mode, "{umask}");
    }
}
