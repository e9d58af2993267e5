//! The file is lost, damaged or busy, or the machine restarts.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use leasewarden::{
    InstanceId, LeaderElector, LockError, LockService, StreamName, Ttl, election::ElectionEvent,
    lock::NotHeld, stores::SqliteLockService,
};
use rusqlite::Connection;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{LIMIT, hour, instance, orders};

fn names() -> (StreamName, InstanceId, InstanceId) {
    (orders(), instance("a"), instance("b"))
}

async fn is_refused_for(locks: &SqliteLockService, expected: &str) {
    let answer = locks.try_acquire(&orders(), &instance("standby"), Ttl::MAX).await;
    assert!(
        matches!(&answer, Err(LockError::Held { holder, .. }) if holder == expected),
        "{answer:?}"
    );
}

#[tokio::test]
async fn a_lock_from_before_a_restart_of_the_machine_is_free() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    let locks = SqliteLockService::open(&file).unwrap();
    let (orders, a, b) = names();
    let first = locks.try_acquire(&orders, &a, hour()).await.unwrap();
    // The machine had run for a year when it was restarted.
    let connection = Connection::open(&file).unwrap();
    let year = 365 * 24 * 3600 * 1_000_000_i64;
    let columns = "written = written + ?1, valid_until = valid_until + ?1, expires = expires + ?1";
    connection
        .execute(&format!("UPDATE locks SET {columns}"), [year])
        .unwrap();
    assert!(locks.record(&orders).await.unwrap().unwrap().expired);
    assert_eq!(
        locks.renew(&orders, &a, hour()).await,
        Err(LockError::NotHeld(NotHeld::Expired))
    );
    let second = locks.try_acquire(&orders, &b, hour()).await.unwrap();
    assert!(second.token > first.token);
}

#[tokio::test]
async fn tokens_rise_although_the_file_was_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    let locks = SqliteLockService::open(&file).unwrap();
    let (orders, a, b) = names();
    let first = locks.try_acquire(&orders, &a, hour()).await.unwrap();
    fs::remove_file(&file).unwrap();
    sleep(Duration::from_millis(2)).await;
    let second = locks.try_acquire(&orders, &b, hour()).await.unwrap();
    assert!(second.token > first.token);
    let late = locks.renew(&orders, &a, hour()).await;
    assert!(matches!(late, Err(LockError::Held { holder, .. }) if holder == "b"));
}

#[test]
fn an_unusable_file_is_explained() {
    let folder = tempfile::tempdir().unwrap();
    let text = folder.path().join("notes.txt");
    fs::write(
        &text,
        "not a database, but long enough to have the header of one".repeat(9),
    )
    .unwrap();
    let problem = |file: &Path| SqliteLockService::open(file).unwrap_err().to_string();
    assert!(problem(&text).ends_with("Choose another file, or delete this one while no process uses it"));
    for file in [text.join("locks.db"), folder.path().to_owned()] {
        assert!(problem(&file).contains("write to the file and its folder"));
    }
    // A new folder would hide a mistake in the path, and then there would be two leaders.
    assert!(problem(&folder.path().join("missing/locks.db")).contains("No such file"));
}

#[tokio::test]
async fn a_standby_waits_for_the_holder_of_a_lock_that_the_file_has_lost() {
    let losses: [fn(&Path, &[u8]); 3] = [
        |file, _| fs::remove_file(file).unwrap(),
        |file, _| fs::write(file, "").unwrap(),
        |file, backup| fs::write(file, backup).unwrap(),
    ];
    for lose in losses {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("locks.db");
        let [leader, standby, newcomer] = [(); 3].map(|()| SqliteLockService::open(&file).unwrap());
        let (orders, a, b) = names();
        leader.try_acquire(&orders, &a, Ttl::MAX).await.unwrap();
        leader.release(&orders, &a).await.unwrap();
        let backup = fs::read(&file).unwrap();
        let first = leader.try_acquire(&orders, &a, Ttl::MAX).await.unwrap();
        is_refused_for(&standby, "a").await;

        lose(&file, &backup);
        is_refused_for(&standby, "a").await;
        is_refused_for(&newcomer, "a").await;
        assert_eq!(
            leader.renew(&orders, &a, Ttl::MAX).await,
            Err(LockError::NotHeld(NotHeld::Deleted))
        );
        is_refused_for(&standby, "a").await;
        leader.release(&orders, &a).await.unwrap();
        assert!(standby.try_acquire(&orders, &b, Ttl::MAX).await.unwrap().token > first.token);
    }
}

#[tokio::test]
async fn a_newcomer_in_a_new_file_does_not_make_a_standby_forget_the_holder() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    let [leader, standby, newcomer] = [(); 3].map(|()| SqliteLockService::open(&file).unwrap());
    let (orders, a, b) = names();
    leader.try_acquire(&orders, &a, Ttl::MAX).await.unwrap();
    is_refused_for(&standby, "a").await;
    fs::remove_file(&file).unwrap();
    sleep(Duration::from_millis(2)).await; // for a higher token
    newcomer.try_acquire(&orders, &b, Ttl::MAX).await.unwrap();
    is_refused_for(&standby, "b").await;
    newcomer.release(&orders, &b).await.unwrap();
    is_refused_for(&standby, "a").await;
}

/// Ends the fault after requests have failed for longer than the TTL.
async fn leads_after(locks: SqliteLockService, heal: impl FnOnce()) {
    let ttl = Ttl::from_secs(1).unwrap();
    let (failed, mut failures) = mpsc::unbounded_channel();
    let elector = LeaderElector::new(locks).ttl(ttl).on_event(move |event| {
        if let ElectionEvent::Request {
            error: Some(error), ..
        } = event
        {
            let _ = failed.send(error.to_string());
        }
    });
    let fault = async {
        let began = Instant::now();
        while began.elapsed() < ttl.as_duration() * 2 {
            let error = failures.recv().await.unwrap();
            assert!(error.contains("locks.db"), "{error}");
        }
        heal();
    };
    let lead = async { elector.lead("orders").await.unwrap().release().await };
    timeout(LIMIT, async { tokio::join!(lead, fault) }).await.unwrap();
}

#[tokio::test]
async fn a_damaged_row_does_no_harm_to_other_streams() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    let locks = SqliteLockService::open(&file).unwrap();
    let (orders, a, _) = names();
    locks.try_acquire(&orders, &a, Ttl::MAX).await.unwrap();
    Connection::open(&file)
        .unwrap()
        .execute_batch("UPDATE locks SET holder = CAST(x'ff' AS TEXT)")
        .unwrap();
    let other = StreamName::new("invoices").unwrap();
    let (damaged, intact) = tokio::join!(
        locks.renew(&orders, &a, Ttl::MAX),
        locks.try_acquire(&other, &a, Ttl::MAX)
    );
    assert!(matches!(damaged, Err(LockError::Unknown(_))), "{damaged:?}");
    intact.unwrap();
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_standby_outlasts_a_missing_folder_and_a_damaged_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("locks.db");
        let locks = SqliteLockService::open(&file).unwrap();
        fs::remove_dir_all(&folder).unwrap();
        leads_after(locks, || fs::create_dir(&folder).unwrap()).await;
        let locks = SqliteLockService::open(&file).unwrap();
        fs::write(&file, "damage".repeat(999)).unwrap();
        leads_after(locks, || fs::remove_file(&file).unwrap()).await;
    }

    #[tokio::test]
    async fn a_standby_starts_although_another_process_blocks_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("locks.db");
        let paused = Connection::open(&file).unwrap();
        paused.execute_batch("BEGIN EXCLUSIVE").unwrap();
        leads_after(SqliteLockService::open(&file).unwrap(), || drop(paused)).await;
    }
}
