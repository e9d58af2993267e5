//! Other programs and other users get in the way. A command then works, or names the cause.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::Command,
};

use futures_util::future::join_all;
use leasewarden::{LockService, StreamName, Ttl, stores::SqliteLockService};
use leasewarden_harness::{Process, command, output};
use rusqlite::Connection;
use rustix::process::geteuid;
use tempfile::tempdir;

use crate::{instance, orders};

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasewarden");
const RUN: &str = "run orders --ttl=10m --crash-takeover -- sleep 3600";
const PAUSE: &str = "pause orders --reason=test --timeout=50s";
const NOBODY: u32 = 65534;

/// The program, without root's right to all files.
fn leasewarden(file: &Path, line: &str) -> Command {
    let mut command = command("setpriv");
    command.args(geteuid().is_root().then_some("--bounding-set=-all"));
    command.arg(PROGRAM).args(line.split(' '));
    command.env("LEASEWARDEN_STORE", format!("local:{}", file.display()));
    command
}

/// Leaves this user the permissions that `mode` gives to others. Only root can really change the owner.
fn give_away(path: &Path, mode: u32) {
    let mode = match chown(path, Some(NOBODY), Some(NOBODY)) {
        Ok(()) if geteuid().is_root() => mode,
        _ => (mode & 0o7) * 0o111,
    };
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn blame(path: &Path) -> String {
    let user = path.metadata().unwrap().uid();
    format!(
        "{} belongs to user {user}",
        path.canonicalize().unwrap().display()
    )
}

async fn leader(file: &Path) -> Process {
    let leader = Process::start(&mut leasewarden(file, RUN));
    leader.logs("this process leads").await;
    leader
}

#[tokio::test]
async fn each_file_of_another_user_that_blocks_the_locks_is_named() {
    let cases = [
        ("locks.db", 0o644),
        ("locks.db", 0o600),
        ("locks.db-journal", 0o644),
        ("locks.db-journal", 0o600),
        ("locks.db-wal", 0o644),
        ("locks.db-wal", 0o600),
        ("locks.db-shm", 0o644),
        ("locks.db-shm", 0o600),
        ("", 0o755),
    ];
    let cases = cases.map(async |(name, mode)| {
        let folder = tempdir().unwrap();
        let (file, foreign) = (folder.path().join("locks.db"), folder.path().join(name));
        output(&mut leasewarden(&file, "run mail --ttl=1h -- true"))
            .await
            .success();
        if name.ends_with("-wal") || name.ends_with("-shm") {
            Connection::open(&file)
                .unwrap()
                .pragma_update(None, "journal_mode", "WAL")
                .unwrap();
        }
        if !foreign.exists() {
            // As after a crash.
            fs::write(&foreign, [1; 512]).unwrap();
        }
        give_away(&foreign, mode);
        let run = Process::start(&mut leasewarden(&file, RUN));
        run.logs(&blame(&foreign)).await;
        fs::set_permissions(&folder, Permissions::from_mode(0o700)).unwrap();
    });
    join_all(cases).await;
}

#[tokio::test]
async fn notes_of_another_user_block_no_leader_and_a_pause_names_them() {
    let cases = [0o644, 0o600].map(async |mode| {
        let folder = tempdir().unwrap();
        let [file, notes, process] = ["", "-notes", "-process-0123456789abcdef0123456789abcdef"]
            .map(|suffix| folder.path().join(format!("locks.db{suffix}")));
        for foreign in [&notes, &process] {
            fs::write(foreign, "").unwrap();
            give_away(foreign, mode);
        }
        let leader = leader(&file).await;
        output(&mut leasewarden(&file, PAUSE))
            .await
            .assert(1, &blame(&notes));
        // The owner of the notes could write a pause, and only the leader knows why it does not stop.
        leader.logs(&blame(&notes)).await;
    });
    join_all(cases).await;
}

#[tokio::test]
async fn a_pause_by_another_user_leaves_notes_that_all_users_of_the_file_can_use() {
    let folder = tempdir().unwrap();
    let file = folder.path().join("locks.db");
    fs::write(&file, "").unwrap();
    give_away(&file, 0o666);
    let _leader = leader(&file).await;
    let mut pause = command("sh");
    pause.args([
        "-c",
        &format!("umask 077; exec \"$0\" {PAUSE} --store=local:locks.db"),
        PROGRAM,
    ]);
    output(pause.current_dir(&folder)).await.success();
    let [locks, notes] = [file, folder.path().join("locks.db-notes")].map(|file| {
        let found = file.metadata().unwrap();
        (found.uid(), found.gid(), found.mode())
    });
    assert_eq!(notes, locks);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_program_that_keeps_reading_the_file_is_named() {
        let folder = tempdir().unwrap();
        let file = folder.path().join("locks.db");
        let (locks, stream, a) = (
            SqliteLockService::open(&file).unwrap(),
            StreamName::new("mail").unwrap(),
            instance("a"),
        );
        locks.try_acquire(&stream, &a, Ttl::MAX).await.unwrap();
        let reader = Connection::open(&file).unwrap();
        reader.execute_batch("BEGIN; SELECT count(*) FROM locks").unwrap();
        let cause = "Another process keeps reading";
        let standby = Process::start(&mut leasewarden(&file, RUN));
        let refused = locks.renew(&stream, &a, Ttl::MAX).await.unwrap_err().to_string();
        assert!(refused.contains(cause), "{refused}");
        // The first line comes early enough for a leader with a short TTL.
        for line in [&format!("busy for a second. {cause}"), "`fuser "] {
            standby.logs(line).await;
        }
        drop(reader);
        standby.logs("this process leads").await;
        assert!(locks.lock_state(&orders()).await.unwrap().is_some());
    }
}
