//! Many streams in one file.

use std::{fs, time::Duration};

use futures_util::future::join_all;
use leasewarden::{LeaderElector, LockError, LockService, StreamName, Ttl, stores::SqliteLockService};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{LIMIT, instance, orders};

#[tokio::test]
async fn names_that_were_locked_once_leave_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    let (locks, a) = (SqliteLockService::open(&file).unwrap(), instance("a"));
    let jobs = (0..500).map(async |number| {
        let stream = StreamName::new(format!("job-{number}")).unwrap();
        let grant = locks.try_acquire(&stream, &a, Ttl::MAX).await.unwrap();
        if number % 2 == 0 {
            locks.release(&stream, &a).await.unwrap();
        }
        grant.token
    });
    let highest = join_all(jobs).await.into_iter().max().unwrap();
    let connection = rusqlite::Connection::open(&file).unwrap();
    let rows = || {
        connection
            .query_row("SELECT count(*) FROM locks", [], |row| row.get::<_, i64>(0))
            .unwrap()
    };
    assert_eq!(rows(), 250);

    // The others expired two days ago, except one that only seems so, because the wall clock has jumped.
    let age = "UPDATE locks SET expires_at = acquired_at - 2 * 86400000; UPDATE locks SET expires = written WHERE stream != 'job-1'";
    connection.execute_batch(age).unwrap();
    let next = SqliteLockService::open(&file).unwrap();
    assert!(next.try_acquire(&orders(), &a, Ttl::MAX).await.unwrap().token > highest);
    assert_eq!(rows(), 2);
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
}

#[tokio::test]
async fn the_hold_of_a_weekly_job_stays_on_record_days_after_its_crash() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.db");
    let weekly = || {
        LeaderElector::new(SqliteLockService::open(&file).unwrap()).min_hold(Duration::from_secs(4 * 86_400))
    };
    let _job = weekly().ttl(Ttl::MAX).try_lead("report").await.unwrap();
    let age = "UPDATE locks SET expires_at = acquired_at - 2 * 86400000, expires = written";
    let connection = rusqlite::Connection::open(&file).unwrap();
    connection.execute_batch(age).unwrap();

    // The first acquisition of a process deletes the old locks.
    let next = weekly();
    let _other = next.try_lead("orders").await.unwrap();
    assert!(matches!(
        next.try_lead("report").await,
        Err(LockError::Held { .. })
    ));
}

mod long {
    use super::*;

    /// Each service has its own thread and connections, so they compete for the file as processes do.
    #[tokio::test]
    async fn three_services_keep_a_thousand_leaderships() {
        let folder = tempfile::tempdir().unwrap();
        let mut contenders = JoinSet::new();
        for locks in [(); 3].map(|()| SqliteLockService::open(folder.path().join("locks.db")).unwrap()) {
            let elector = LeaderElector::new(locks).ttl(Ttl::from_secs(45).unwrap());
            for number in 0..1000 {
                let elector = elector.clone();
                contenders.spawn(async move { elector.lead(format!("orders-{number}")).await.unwrap() });
            }
        }
        let mut leaderships = Vec::new();
        while leaderships.len() < 1000 {
            leaderships.push(
                timeout(LIMIT, contenders.join_next())
                    .await
                    .unwrap()
                    .unwrap()
                    .unwrap(),
            );
        }
        let renewed = leaderships.iter().map(async |leadership| {
            let mut least = Duration::MAX;
            loop {
                let remaining = leadership.remaining();
                assert!(leadership.is_valid(), "{} is lost", leadership.stream());
                if remaining > least {
                    break;
                }
                least = remaining;
                sleep(Duration::from_secs(1)).await;
            }
        });
        join_all(renewed).await;
        assert!(contenders.try_join_next().is_none(), "a stream has two leaders");
    }
}
