//! `leasewarden run` with a file: takeover after a crash, and the file's life.

use std::{
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::{NamedTempFile, tempdir};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, ChildStdin, Command},
    time::{sleep, timeout},
};

use crate::LIMIT;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasewarden");

/// Ignores SIGTERM, and ends when its input is closed.
const WORK: &str = "trap '' TERM; echo $LEASEWARDEN_TOKEN $PPID $$; read -r line";

/// No lock expires during a test.
fn command(program: &str, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.env(
        "LEASEWARDEN_STORE",
        format!("local:{}/locks.db", folder.display()),
    );
    command
        .env("LEASEWARDEN_TTL", "1h")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

async fn is_free(folder: &Path, stream: &str) -> bool {
    let output = command(PROGRAM, folder)
        .args(["run", stream, "--crash-takeover", "--no-wait", "--", "true"])
        .output();
    let output = timeout(LIMIT, output).await.unwrap().unwrap();
    assert!(matches!(output.status.code(), Some(0 | 75)), "{output:?}");
    output.status.success()
}

async fn until(what: &str, is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < LIMIT, "never true: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn kill(pid: i64) {
    kill_process(Pid::from_raw(pid as i32).unwrap(), Signal::KILL).unwrap();
    ended(pid).await;
}

/// A zombie has closed its files once its other threads are gone.
async fn ended(pid: i64) {
    let status = || fs::read_to_string(format!("/proc/{pid}/status")).ok();
    until("it ends", || {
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
    run: Child,
    input: Option<ChildStdin>,
    log: NamedTempFile,
}

impl Replica {
    fn start(folder: &Path, options: &[&str], script: &str) -> Self {
        let log = NamedTempFile::new().unwrap();
        let mut run = command(PROGRAM, folder);
        run.args(["run", "orders"])
            .args(options)
            .args(["--", "bash", "-c", script]);
        let mut run = run
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.reopen().unwrap())
            .spawn()
            .unwrap();
        Self {
            input: run.stdin.take(),
            run,
            log,
        }
    }

    async fn standby(folder: &Path) -> Self {
        let standby = Self::start(folder, &[], WORK);
        until("it stands by", || {
            fs::read_to_string(&standby.log).unwrap().contains("standing by")
        })
        .await;
        standby
    }

    /// Returns the token, and the ids of the supervisor and the command.
    async fn leads(&mut self) -> [i64; 3] {
        let mut lines = BufReader::new(self.run.stdout.as_mut().unwrap()).lines();
        let line = timeout(LIMIT, lines.next_line())
            .await
            .expect("it leads")
            .unwrap()
            .unwrap();
        let numbers: Vec<_> = line.split(' ').map(|number| number.parse().unwrap()).collect();
        numbers.try_into().unwrap()
    }

    async fn leads_and_crashes(mut self) {
        let [_, supervisor, work] = self.leads().await;
        self.run.kill().await.unwrap();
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
    leader.run.kill().await.unwrap();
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
    let [_, supervisor, _] = leader.leads().await;
    leader.run.kill().await.unwrap();
    assert!(!is_free(folder, "orders").await);
    leader.input = None;
    ended(supervisor).await;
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
    until("the leader's lock is back", || stored() == Ok(token)).await;
    assert!(!is_free(folder, "orders").await);
    leader.input = None;
    assert!(standby.leads().await[0] > token);
}

#[tokio::test]
async fn a_new_file_follows_the_umask() {
    for (umask, mode) in [("002", 0o664), ("022", 0o644), ("077", 0o600)] {
        let folder = tempdir().unwrap();
        let status = command("sh", folder.path())
            .args([
                "-c",
                "umask $1; exec \"$0\" run orders --log=off -- true",
                PROGRAM,
                umask,
            ])
            .status();
        assert!(timeout(LIMIT, status).await.unwrap().unwrap().success());
        let file = fs::metadata(folder.path().join("locks.db")).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, mode, "{umask}");
    }
}
