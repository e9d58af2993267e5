//! The hold of a job outlasts a crash, in each store.

use std::time::Duration;

use leasewarden_harness::{Process, Store, output};
use tokio::time::sleep;

async fn a_crashed_job_is_not_repeated(store: Store) {
    let job = |options: &[&str]| {
        let mut run = store.command(&["run", "orders", "--min-hold=1h"]);
        run.args(options);
        run
    };
    let script = "echo began; exec sleep 600";
    let mut crashes = Process::start(&mut job(&["--ttl=8s", "--", "sh", "-c", script]));
    crashes.prints("began").await;
    crashes.kill();
    output(&mut store.command(&["wait", "orders", "--for=free", "--timeout=60s"]))
        .await
        .success();

    // Each command knows the API server's time only to a second, so the next one could still see a holder.
    sleep(Duration::from_secs(2)).await;
    let status = output(&mut store.command(&["status", "orders", "-owide"])).await;
    assert!(status.stdout.contains("only after its minimum hold"), "{status}");

    output(&mut job(&["--no-wait", "--", "true"]))
        .await
        .assert(75, "");
    let mut waits = Process::start(&mut job(&["--", "true"]));
    waits.logs("standing by").await;
    let release = output(&mut store.command(&["release", "orders", "--yes"])).await;
    assert!(release.stderr.contains("Without its minimum hold"), "{release}");
    release.assert(0, "released the lock");
    assert_eq!(waits.code().await, Some(0));
}

#[tokio::test]
async fn in_a_file() {
    a_crashed_job_is_not_repeated(Store::file()).await;
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases() {
        a_crashed_job_is_not_repeated(Store::kubernetes().await).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn in_redis() {
        a_crashed_job_is_not_repeated(Store::redis().await).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn in_mongodb() {
        a_crashed_job_is_not_repeated(Store::mongodb().await).await;
    }
}
