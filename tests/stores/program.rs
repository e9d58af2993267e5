//! The program with `--store`, as a user starts it.

use std::{collections::BTreeSet, path::Path, process::Command};

use leasewarden::{LockService, StreamName, stores::RedisLockService};
use leasewarden_harness::output;

use crate::{call, hour, instance, output_with_redis};

/// The program, in a home folder of its own.
fn leasewarden(home: &Path, arguments: &[&str]) -> Command {
    let mut command = leasewarden_harness::leasewarden(arguments);
    command.env("HOME", home);
    command
}

/// One leads, is killed, and another one takes over. `status` shows both.
#[cfg(target_os = "linux")]
async fn replaces_a_killed_leader(store: &str) {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let start = || {
        let mut run = leasewarden(home, &["run", "orders", "--ttl", "9s", "--store", store, "--"]);
        leasewarden_harness::Process::start(run.args([
            "sh",
            "-c",
            "echo $LEASEWARDEN_TOKEN; exec sleep 1000",
        ]))
    };
    let mut first = start();
    let token: i64 = first.line().await.parse().unwrap();
    let mut second = start();
    let shown = async || {
        let mut status = leasewarden(home, &["status", "--store", store, "-o", "json"]);
        let shown = output_with_redis(&mut status).await.json();
        assert_eq!(shown[0]["stream"], "orders", "{shown}");
        shown[0]["token"].as_i64()
    };
    assert_eq!(shown().await, Some(token));

    let refused = ["run", "orders", "--no-wait", "--store", store, "--", "true"];
    output(&mut leasewarden(home, &refused)).await.assert(75, "");

    first.kill();
    let next: i64 = second.line().await.parse().unwrap();
    assert!(next > token, "{next} {token}");
    assert_eq!(shown().await, Some(next));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn programs_of_one_user_share_a_file() {
    replaces_a_killed_leader("local").await;
}

#[tokio::test]
async fn a_file_in_the_home_folder_is_found_from_any_folder() {
    let home = tempfile::tempdir().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut pause = leasewarden(
        home.path(),
        &[
            "pause",
            "orders",
            "--reason=why",
            "--allow-unknown",
            "--store",
            "local:~/locks.db",
        ],
    );
    output(pause.current_dir(folder.path())).await.success();
    assert!(home.path().join("locks.db").exists());
}

#[tokio::test]
async fn what_a_store_does_not_have_is_refused_and_not_ignored() {
    let home = tempfile::tempdir().unwrap();
    for (arguments, code, says) in [
        (
            &["status", "--store", "local", "--name-prefix", "shop"][..],
            2,
            "local:FILE",
        ),
        (
            &["status", "--store", "local", "--namespace", "shop"],
            2,
            "--namespace is only for",
        ),
        (
            &["status", "--store", "local", "--all-namespaces"],
            2,
            "--all-namespaces",
        ),
        (&["status", "--store", "local", "orders"], 1, "found no leader"),
        (
            &[
                "run", "orders", "--store", "local", "--log", "verbose", "--", "true",
            ],
            64,
            "--log must be",
        ),
    ] {
        let output = output(&mut leasewarden(home.path(), arguments)).await;
        assert_eq!(output.code(), Some(code), "{output:?}");
        let error = output.stderr;
        assert!(error.contains(says), "{error}");
    }
    let mut selftest = leasewarden(home.path(), &["selftest"]);
    let output = output(selftest.env("LEASEWARDEN_STORE", "local")).await;
    assert_eq!(output.code(), Some(2), "{output:?}");
    assert!(output.stderr.contains("only with Leases"), "{output:?}");
}

#[tokio::test]
async fn the_url_can_come_from_a_file() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("url");
    std::fs::write(
        &file,
        format!("local:{}\n", home.path().join("locks.db").display()),
    )
    .unwrap();
    let mut pause = leasewarden(
        home.path(),
        &["pause", "orders", "--reason=why", "--allow-unknown"],
    );
    pause.env("LEASEWARDEN_STORE", format!("@{}", file.display()));
    let output = output(&mut pause).await;
    assert!(output.status.success(), "{output:?}");
    assert!(home.path().join("locks.db").exists());
}

#[tokio::test]
async fn an_unknown_store_is_explained() {
    let home = tempfile::tempdir().unwrap();
    let output = output(&mut leasewarden(home.path(), &["status", "--store", "etcd"])).await;
    assert_eq!(output.code(), Some(2));
    assert!(output.stderr.contains("--store must be"), "{output:?}");
}

mod mongodb {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_debug_log_has_the_polls_of_a_standby_on_mongodb() {
        let (mongo, home) = (crate::Mongo::start().await, tempfile::tempdir().unwrap());
        let start = || {
            let mut run = leasewarden(home.path(), &["run", "orders", "--ttl=1h", "--log=debug"]);
            run.args(["--store", &mongo.url, "--", "sh", "-c", "echo; exec sleep 1000"]);
            leasewarden_harness::Process::start(&mut run)
        };
        let mut leader = start();
        leader.line().await;
        start().logs(r#"operation="poll""#).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn status_lists_the_locks_of_all_masters_of_a_redis_cluster() {
        let masters = crate::redis::cluster::<2>().await;
        let store = format!("redis+cluster://127.0.0.1:{}", masters[0].port);
        let locks = RedisLockService::new(&store).unwrap();
        let names: BTreeSet<_> = (0..20).map(|number| format!("orders-{number}")).collect();
        for name in &names {
            let stream = StreamName::new(name).unwrap();
            call(async || locks.try_acquire(&stream, &instance("a"), hour()).await)
                .await
                .unwrap();
        }
        let home = tempfile::tempdir().unwrap();
        let output = output_with_redis(&mut leasewarden(
            home.path(),
            &["status", "--store", &store, "-o", "name"],
        ))
        .await;
        let listed: BTreeSet<_> = output.stdout.lines().map(str::to_owned).collect();
        assert_eq!(listed, names);
    }
}

mod long {
    use super::*;

    mod redis {
        use super::*;

        #[cfg(target_os = "linux")]
        #[tokio::test]
        async fn programs_share_redis() {
            let server = crate::Redis::start("").await;
            replaces_a_killed_leader(&server.url()).await;
        }
    }
}
