//! Locks in a file.

mod faults;
mod many;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod others;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod run;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod unused;

use leasewarden::{LockError, LockService, StreamName, stores::SqliteLockService, testkit::Contract};

use crate::{hour, instance, orders};

#[tokio::test(flavor = "multi_thread")]
async fn a_file_keeps_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    let locks = || SqliteLockService::open(&file).unwrap();
    let deleting = file.clone();
    let delete = move |stream: StreamName| {
        let connection = rusqlite::Connection::open(&deleting).unwrap();
        let deleted = connection.execute("DELETE FROM locks WHERE stream = ?1", [stream.as_str()]);
        assert_eq!(deleted.unwrap(), 1);
        std::future::ready(())
    };
    let report = Contract::new(locks(), locks()).delete(delete).run().await;
    report.assert_all_passed();
}

#[tokio::test]
async fn two_processes_with_one_id_do_not_share_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let locks = || SqliteLockService::open(folder.path().join("locks.db")).unwrap();
    let (one, another, a) = (locks(), locks(), instance("a"));
    let first = one.try_acquire(&orders(), &a, hour()).await.unwrap();
    let second = another.try_acquire(&orders(), &a, hour()).await.unwrap();
    assert!(second.token > first.token);
    let third = one.renew(&orders(), &a, hour()).await.unwrap();
    assert!(third.token > second.token);
}

/// A limit on the size of files stands for a full disk. The pipe keeps the output from that limit.
#[cfg(all(feature = "cli", target_os = "linux"))]
#[tokio::test]
async fn doctor_reports_a_full_disk() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    drop(SqliteLockService::open(&file).unwrap());
    let mut shell = leasewarden_harness::command("sh");
    let script = r#"(trap '' XFSZ; ulimit -f 0; exec "$0" doctor --ttl=1h --store "local:$1") 2>&1 | cat"#;
    shell
        .args(["-c", script])
        .args([leasewarden_harness::built("leasewarden"), file]);
    let report = leasewarden_harness::output(&mut shell).await.stdout;
    assert!(report.contains("fix   a test write has failed"), "{report}");
}

#[tokio::test]
async fn a_file_with_other_locks_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.db");
    let other = rusqlite::Connection::open(&file).unwrap();
    other.execute("CREATE TABLE locks (door TEXT)", []).unwrap();
    let answer = match SqliteLockService::open(&file) {
        Ok(locks) => locks.try_acquire(&orders(), &instance("a"), hour()).await,
        Err(error) => Err(error),
    };
    assert!(
        matches!(&answer, Err(LockError::ActionRequired(why)) if why.contains("Choose another file")),
        "{answer:?}"
    );
}
