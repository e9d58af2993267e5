//! A release that does not report on its work leaves alone whatever this version has stored about its own.

use leasewarden_harness::{Process, Release, Signal, Store, command, output};
use serde_json::json;

async fn takes_turns_with_a_command_that_fails(release: &Release, store: Store) {
    let program = release.program();
    let old = |arguments: &[&str]| {
        let mut old = command(&program);
        store.configure(&mut old).args(arguments);
        old
    };
    let listed = async || output(&mut store.command(&["status", "-ojson"])).await.json();
    let fails_once = async || {
        let run = ["run", "orders", "--ttl=1h", "--", "false"];
        output(&mut store.command(&run)).await.assert(1, "");
        assert_eq!(listed().await[0]["work"]["failures"], 1);
    };

    // The release writes first, so the store has its format.
    let job = ["run", "orders", "--no-wait", "--ttl=1h", "--", "true"];
    output(&mut old(&job)).await.success();
    assert_eq!(listed().await, json!([]));
    fails_once().await;
    // In a file, it lists the failure as it does any lock that has expired.
    let seen = output(&mut old(&["status", "-ojson"])).await.json();
    assert_eq!(seen[0]["holder"], json!(null));

    let work = "echo works; exec sleep 600";
    let mut leader = Process::start(&mut old(&["run", "orders", "--ttl=1h", "--", "sh", "-c", work]));
    leader.prints("works").await;
    let row = &listed().await[0];
    assert_eq!((&row["state"], &row["work"]), (&json!("Leading"), &json!(null)));
    leader.ends_after(Signal::TERM).await;
    assert_eq!(listed().await, json!([]));
    fails_once().await;
}

#[tokio::test]
async fn a_release_gets_no_false_failure_in_redis() {
    for release in Release::without_reports() {
        takes_turns_with_a_command_that_fails(&release, Store::redis().await).await;
    }
}

#[tokio::test]
async fn a_release_gets_no_false_failure_in_mongodb() {
    for release in Release::without_reports() {
        takes_turns_with_a_command_that_fails(&release, Store::mongodb().await).await;
    }
}

#[tokio::test]
async fn a_release_gets_no_false_failure_in_a_file() {
    for release in Release::without_reports() {
        takes_turns_with_a_command_that_fails(&release, Store::file()).await;
    }
}
