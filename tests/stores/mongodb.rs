//! Locks in MongoDB. These tests use the server of `LEASEWARDEN_TEST_MONGODB`, or start `mongod`.

use std::{cell::Cell, time::Duration};

use futures_util::{
    FutureExt,
    future::{join, join_all},
};
use leasewarden::{
    LeaderElector, LockError, LockService, StreamName, Ttl, stores::MongoLockService, testkit::Contract,
};
use mongodb::{
    Client,
    bson::{Document, doc},
};
use tokio::time::{sleep, timeout};

use crate::{
    LIMIT, Mongo, call, eventually, hour, instance,
    network::{Network, keeps_its_lock_after_a_late_release},
    orders, stays_the_leader,
};

fn locks_in(mongo: &Mongo) -> MongoLockService {
    MongoLockService::new(&mongo.url).unwrap()
}

/// The fail point that makes the server wait before it runs each `command`.
pub(crate) fn delay(command: &str, millis: i32) -> Document {
    let data = doc! { "failCommands": [command], "blockConnection": true, "blockTimeMS": millis };
    doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": data }
}

#[tokio::test(flavor = "multi_thread")]
async fn mongodb_keeps_the_contract() {
    let mongo = Mongo::start().await;
    keeps_the_contract(&mongo).await;
}

#[tokio::test]
async fn a_replica_set_tells_a_standby_of_a_release() {
    let mongo = Mongo::replica_set().await;
    let (locks, standby) = (locks_in(&mongo), locks_in(&mongo));
    let (stream, a, b) = (orders(), instance("a"), instance("b"));
    call(async || locks.try_acquire(&stream, &a, hour()).await)
        .await
        .unwrap();
    let client = Client::with_uri_str(&mongo.url).await.unwrap();
    let records = client
        .default_database()
        .unwrap()
        .collection::<Document>("_fw_locks");
    let mut told = standby.changed(&stream, &b, false);
    assert!(told.as_mut().now_or_never().is_none());
    // The standby opens its change stream in the background, and misses the releases before that.
    eventually("the standby gets a message", async || {
        // In a transaction, so that the standby's reads never find the lock free.
        let mut session = client.start_session().await.unwrap();
        session.start_transaction().await.unwrap();
        let record = records
            .find_one_and_delete(doc! {})
            .session(&mut session)
            .await
            .unwrap();
        records
            .insert_one(record.unwrap())
            .session(&mut session)
            .await
            .unwrap();
        session.commit_transaction().await.unwrap();
        told.as_mut().now_or_never().is_some()
    })
    .await;
}

async fn keeps_the_contract(mongo: &Mongo) {
    let records = mongo.collection("_fw_locks").await;
    let delete = move |stream: StreamName| {
        let records = records.clone();
        async move {
            let deleted = records.delete_one(doc! { "_id": stream.as_str() }).await.unwrap();
            assert_eq!(deleted.deleted_count, 1);
        }
    };
    let report = Contract::new(locks_in(mongo), locks_in(mongo))
        .delete(delete)
        .run()
        .await;
    report.assert_all_passed();
}

#[tokio::test]
async fn a_leader_is_replaced_after_a_release() {
    let mongo = Mongo::start().await;
    let elector = |locks| LeaderElector::new(locks).ttl(hour());
    let first = elector(locks_in(&mongo)).lead("orders").await.unwrap();
    let second = elector(locks_in(&mongo));
    let second = tokio::spawn(async move { second.lead("orders").await });
    let token = first.token();
    first.release().await;
    let second = timeout(LIMIT, second)
        .await
        .expect("it takes over")
        .unwrap()
        .unwrap();
    assert!(second.token() > token);
    second.release().await;
}

#[tokio::test]
async fn a_former_holder_that_draws_its_token_late_does_not_change_that_of_the_leader() {
    let mongo = Mongo::start().await;
    let (locks, a, b) = (locks_in(&mongo), instance("a"), instance("b"));
    let first = call(async || locks.try_acquire(&orders(), &a, hour()).await)
        .await
        .unwrap();
    let late = first.token.unwrap().get() + 1000;
    let tokens = mongo.collection("_leasewarden_tokens").await;
    let replaced = tokens
        .replace_one(doc! { "_id": "orders" }, doc! { "token": late })
        .await;
    assert_eq!(replaced.unwrap().matched_count, 1);
    let renewed = locks.renew(&orders(), &a, hour()).await.unwrap();
    assert_eq!(renewed.token, first.token);
    locks.release(&orders(), &a).await.unwrap();
    let next = call(async || locks.try_acquire(&orders(), &b, hour()).await)
        .await
        .unwrap();
    assert!(next.token.unwrap().get() > late);
}

#[tokio::test]
async fn a_release_does_not_overtake_a_cancelled_acquisition() {
    let mongo = Mongo::start_with(&[]).await;
    let (locks, server) = (locks_in(&mongo), &mongo.members[0]);
    let (stream, a) = (orders(), instance("a"));
    let mut busy = delay("findAndModify", 500);
    busy.insert("mode", doc! { "times": 1 });
    server.run_command(busy).await.unwrap();
    let arrives = doc! { "waitForFailPoint": "failCommand", "timesEntered": 1, "maxTimeMS": 60_000 };
    tokio::select! {
        _ = locks.try_acquire(&stream, &a, hour()) => {}
        arrived = server.run_command(arrives) => drop(arrived.unwrap()),
    }
    locks.release(&stream, &a).await.unwrap();
    for _ in 0..20 {
        assert_eq!(locks.record(&stream).await, Ok(None));
        sleep(Duration::from_millis(50)).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn each_write_of_an_acquisition_has_its_own_time_limit() {
        let mongo = Mongo::start_with(&[]).await;
        let (locks, stream, a) = (locks_in(&mongo), orders(), instance("a"));
        // The three writes together take over 5 s.
        let slow = delay("findAndModify", 1700);
        mongo.members[0].run_command(slow).await.unwrap();
        let grant = call(async || locks.try_acquire(&stream, &a, hour()).await).await;
        let token = grant.unwrap().token.unwrap();
        let lock = locks.record(&stream).await.unwrap().unwrap();
        assert_eq!((lock.token, lock.expired), (Some(token), false));
    }

    /// A process that has given up waits only briefly for its release, and would leave a lock with its whole TTL behind.
    #[tokio::test]
    async fn a_release_does_not_wait_for_all_writes_of_a_slow_acquisition() {
        let mongo = Mongo::start_with(&[]).await;
        let (locks, server) = (locks_in(&mongo), &mongo.members[0]);
        let (stream, a) = (orders(), instance("a"));
        let slow = delay("findAndModify", 3000);
        server.run_command(slow).await.unwrap();
        let release = async {
            let arrives = doc! { "waitForFailPoint": "failCommand", "timesEntered": 1, "maxTimeMS": 60_000 };
            server.run_command(arrives).await.unwrap();
            call(async || locks.release(&stream, &a).await).await.unwrap();
        };
        let (acquired, ()) = join(locks.try_acquire(&stream, &a, hour()), release).await;
        assert!(matches!(acquired, Err(LockError::Unknown(_))), "{acquired:?}");
        let lock = call(async || locks.record(&stream).await).await.unwrap();
        assert_eq!(lock.and_then(|lock| lock.token), None);
    }

    #[tokio::test]
    async fn a_stall_during_a_release_does_not_lose_the_failure() {
        let mongo = Mongo::start_with(&[]).await;
        let elector = LeaderElector::new(locks_in(&mongo)).ttl(hour());
        let leadership = elector.lead("orders").await.unwrap();
        let mut stall = delay("find", 9000);
        stall.insert("mode", doc! { "times": 1 });
        mongo.members[0].run_command(stall).await.unwrap();
        leadership.fail("out of stock");
        leadership.release().await;
        let tokens = mongo.collection("_leasewarden_tokens").await;
        let token = tokens.find_one(doc! { "_id": "orders" }).await.unwrap().unwrap();
        assert!(token.to_string().contains("out of stock"), "{token}");
    }

    #[tokio::test]
    async fn a_leader_stays_the_leader_when_the_primary_steps_down() {
        let mongo = Mongo::replica_set().await;
        let locks = locks_in(&mongo);
        let elector = LeaderElector::new(locks.clone()).ttl(Ttl::from_secs(30).unwrap());
        let leadership = elector.lead("orders").await.unwrap();
        let admin = Client::with_uri_str(&mongo.url).await.unwrap().database("admin");
        // There is no other server, so the first renewal fails. After 17 s, this server becomes the primary again.
        let step_down = doc! { "replSetStepDown": 17, "force": true };
        admin.run_command(step_down).await.unwrap();
        stays_the_leader(&locks, leadership).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_set_keeps_the_contract() {
        let mongo = Mongo::replica_set().await;
        keeps_the_contract(&mongo).await;
    }

    #[tokio::test]
    async fn a_late_release_frees_no_lock_and_a_late_acquisition_keeps_none() {
        // Not the server of `LEASEWARDEN_TEST_MONGODB`, which may be on another machine.
        let mongo = Mongo::start_with(&[]).await;
        let port = mongo.url.rsplit([':', '/']).nth(1).unwrap();
        let network = Network::to(port.parse().unwrap()).await;
        let url = format!("mongodb://127.0.0.1:{}/shop?directConnection=true", network.port);
        let locks = MongoLockService::new(&url).unwrap();
        keeps_its_lock_after_a_late_release(&locks, &network).await;

        let (stream, ttl) = (StreamName::new("late").unwrap(), Ttl::from_secs(3600).unwrap());
        let (a, b) = (instance("a"), instance("b"));
        let mut tries = Vec::new();
        for _ in 0..2 {
            tries.push(network.delay(&stream));
            let acquired = locks.try_acquire(&stream, &a, ttl).await;
            assert!(matches!(acquired, Err(LockError::Unknown(_))), "{acquired:?}");
            eventually("a new connection works", async || {
                locks.release(&stream, &a).await
            })
            .await;
        }
        let mut last = None;
        for late in &tries {
            late.send_replace(true);
            last = eventually("the acquisition arrives", async || {
                let lock = locks.record(&stream).await.ok()??;
                (lock.expires_at > last).then_some(lock.expires_at)
            })
            .await;
        }
        let acquire = async || locks.try_acquire(&stream, &b, ttl).await;
        eventually("another instance need not wait for the TTL", acquire).await;
        let lock = locks.record(&stream).await.unwrap().unwrap();
        assert!(lock.expires_at.unwrap() >= lock.acquired_at.unwrap() + ttl.as_duration());
    }

    #[tokio::test]
    async fn many_calls_at_once_succeed_on_a_slow_server_and_do_not_prolong_an_outage() {
        let mongo = Mongo::start_with(&[]).await;
        let locks = MongoLockService::new(&format!("{}?maxPoolSize=1", mongo.url)).unwrap();
        let (leader, ttl) = (instance("leader"), Ttl::from_secs(3600).unwrap());
        call(async || locks.try_acquire(&orders(), &leader, ttl).await)
            .await
            .unwrap();
        let slow_down = async |millis: i32| {
            let slow = delay("findAndModify", millis);
            mongo.members[0].run_command(slow).await.unwrap();
        };
        let acquire = async |stream: &str| {
            let stream = StreamName::new(stream).unwrap();
            locks.try_acquire(&stream, &instance("standby"), ttl).await
        };
        let standbys = |stream| join_all((0..60).map(move |_| acquire(stream)));

        // Together, the standbys need longer than a call may take.
        slow_down(100).await;
        let renew = async {
            sleep(Duration::from_millis(50)).await;
            locks.renew(&orders(), &leader, ttl).await
        };
        let (first, refusals, last, renewed) =
            tokio::join!(biased; acquire("first"), standbys("orders"), acquire("last"), renew);
        renewed.unwrap();
        for refusal in refusals {
            assert!(matches!(refusal, Err(LockError::Held { .. })), "{refusal:?}");
        }
        assert!(last.unwrap().valid_until > first.unwrap().valid_until + Duration::from_millis(300));

        // Standbys that know the leader only read, and a renewal overtakes those reads too.
        mongo.members[0]
            .run_command(delay("aggregate", 100))
            .await
            .unwrap();
        let refused = Cell::new(0);
        let reads = (0..20).map(|_| acquire("orders").map(|_| refused.update(|count| count + 1)));
        let renew = async {
            locks.renew(&orders(), &leader, ttl).await.unwrap();
            refused.get()
        };
        let (_, overtaken_by) = tokio::join!(biased; join_all(reads), renew);
        assert!(overtaken_by < 15, "{overtaken_by}");

        // One after the other, they would need five minutes.
        // The server must still be silent if a stall delays their timeout of 5 s.
        slow_down(9000).await;
        let renew = async || locks.renew(&orders(), &leader, ttl).await;
        let calls = join(standbys("unknown"), join_all((0..300).map(|_| renew())));
        let (acquisitions, renewals) = timeout(LIMIT, calls).await.unwrap();
        for answer in acquisitions.into_iter().chain(renewals) {
            assert!(matches!(answer, Err(LockError::Unknown(_))), "{answer:?}");
        }

        // Before 3.10, the driver would need minutes to clear those calls from its queue.
        slow_down(0).await;
        eventually("it renews its lock again", renew).await;
    }
}

#[cfg(feature = "cli")]
#[tokio::test]
async fn doctor_fails_if_no_majority_confirms_a_write() {
    let mongo = Mongo::start_with(&[]).await;
    let failure = doc! { "code": 64, "errmsg": "waiting for replication timed out" };
    let data = doc! { "failCommands": ["update"], "writeConcernError": failure };
    let fail_point = doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": data };
    mongo.members[0].run_command(fail_point).await.unwrap();
    let mut doctor = leasewarden_harness::leasewarden(&["doctor", "--ttl=1h", "--store", &mongo.url]);
    let report = leasewarden_harness::output(&mut doctor).await;
    report.assert(1, "fix   a test write has failed: no majority");
}
