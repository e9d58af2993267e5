//! The subcommands before the first leader has created the lock file.

use std::{fs, path::Path, process::Command};

use leasewarden_harness::{Process, eventually, http, leasewarden, output};
use tempfile::tempdir;

fn command(home: &Path, store: &str, line: &str) -> Command {
    let mut command = leasewarden(&line.split(' ').collect::<Vec<_>>());
    command.env("LEASEWARDEN_STORE", store).env("HOME", home);
    command.env_remove("XDG_STATE_HOME").current_dir(home);
    command
}

fn is_empty(folder: &Path) -> bool {
    fs::read_dir(folder).unwrap().next().is_none()
}

#[tokio::test]
async fn commands_say_that_the_file_is_missing_and_create_nothing() {
    let home = tempdir().unwrap();
    for (line, code) in [
        ("status", 0),
        ("status -ojson", 0),
        ("status orders", 1),
        ("who orders", 1),
        ("verify orders 1", 1),
        ("wait orders --for=held --timeout=0", 1),
        ("wait orders --for=free", 0),
        ("doctor --ttl=1h", 0),
        ("release orders --yes", 0),
        ("transfer orders", 1),
        ("pause orders --reason=why", 1),
        ("resume orders", 1),
    ] {
        for store in ["local:typo.db", "local"] {
            output(&mut command(home.path(), store, line))
                .await
                .assert(code, ".db does not exist");
            assert!(is_empty(home.path()), "{store}: {line}");
        }
    }
    let listed = output(&mut command(home.path(), "local", "status -ojson")).await;
    assert_eq!(listed.success(), "[]\n");
}

#[tokio::test]
async fn reading_does_not_change_the_database_of_another_program() {
    let home = tempdir().unwrap();
    let file = home.path().join("shop.db");
    rusqlite::Connection::open(&file)
        .unwrap()
        .execute("CREATE TABLE orders (id TEXT)", [])
        .unwrap();
    let before = fs::read(&file).unwrap();
    output(&mut command(home.path(), "local:shop.db", "status"))
        .await
        .assert(0, "has no table of locks");
    assert_eq!(fs::read(&file).unwrap(), before);
}

#[tokio::test]
async fn commands_that_wait_see_the_first_leader() {
    for store in ["local:locks.db", "local"] {
        let home = tempdir().unwrap();
        let start = |line| Process::start(command(home.path(), store, line).env("POD_NAME", "first"));
        let [mut wait, mut all, mut one, mut dashboard] = [
            "wait orders --for=held --timeout=1h",
            "status --watch",
            "status orders --watch",
            "dashboard --listen=127.0.0.1:0",
        ]
        .map(start);
        for process in [&wait, &all, &one, &dashboard] {
            process.logs("locks.db does not exist").await;
        }
        let view = dashboard.line().await + "view.json";
        assert!(is_empty(home.path()));

        let _leader = start("run orders --ttl=1h -- sleep 3600");
        wait.output().await.assert(0, "first_");
        for watch in [&mut all, &mut one] {
            while !watch.line().await.contains("first_") {}
        }
        eventually("the page has the leader", async || {
            http::get(&view).await.body.contains("first_")
        })
        .await;
    }
}
