//! Many streams and jobs in one process.

use std::time::{Duration, Instant};

use futures_util::{
    FutureExt, StreamExt,
    future::{join_all, try_join_all},
    stream::FuturesUnordered,
};
use leasewarden::{LeaderElector, LockError, LockService, StreamName, Ttl, stores::MongoLockService};
use leasewarden_harness::{Process, SecuredMongo, Store, http::Request, within};
use mongodb::{
    Client,
    bson::{DateTime, Document, doc},
};
use tokio::time::{sleep, timeout};

use super::support::long;
use crate::{Mongo, call, eventually, instance, mongodb::delay, network::Network, orders};

fn streams(count: usize) -> Vec<StreamName> {
    (0..count)
        .map(|n| StreamName::new(format!("$s{n}")).unwrap())
        .collect()
}

#[tokio::test]
async fn three_replicas_of_serve_with_100_streams_send_at_most_30_requests_a_second() {
    let mongo = Mongo::replica_set().await;
    let network = Network::to(mongo.members[0].port).await;
    let store = Store::at(
        &format!("mongodb://127.0.0.1:{}/shop?directConnection=true", network.port),
        (),
    );
    let replicas = [(); 3].map(|()| {
        Process::start(&mut store.command(&["serve", "--listen=127.0.0.1:0", "--log-format=json"]))
    });
    let mut clients = Vec::new();
    for (n, replica) in replicas.iter().enumerate() {
        let address = replica.address().await;
        // Each replica leads a third, so that all of them stand by too.
        for stream in (n..100).step_by(3) {
            clients.push(lead(&address, stream).open().await.unwrap());
            replica.logs(&format!("this process leads s{stream}\"")).await;
        }
    }
    for (n, replica) in replicas.iter().enumerate() {
        let address = replica.address().await;
        for stream in (0..100).filter(|stream| stream % 3 != n) {
            clients.push(lead(&address, stream).open().await.unwrap());
            replica.logs(&format!("standing by: s{stream} ")).await;
        }
    }
    let requests = || network.sent("$db\0\x05\0\0\0shop");
    let (began, before) = (Instant::now(), requests());
    sleep(Duration::from_secs(30)).await;
    let rate = (requests() - before) as f64 / began.elapsed().as_secs_f64();
    println!("{rate:.1} requests a second");
    for replica in &replicas {
        // A lost lock is not renewed, which would lower the rate.
        assert!(!replica.stderr().contains("no longer leads"));
    }
    assert!(rate > 0.0 && rate <= 30.0, "{rate}");
}

fn lead(address: &str, stream: usize) -> Request {
    let request = Request::new("POST", &format!("http://{address}/v1/streams/s{stream}/lead"));
    request.header("content-type", "application/json").body("{}")
}

#[tokio::test]
async fn without_a_replica_set_only_the_standbys_of_free_locks_wake_and_all_after_an_error() {
    let mongo = Mongo::start_with(&[]).await;
    let (streams, me) = (streams(300), instance("me"));
    let database = Client::with_uri_str(&mongo.url)
        .await
        .unwrap()
        .default_database()
        .unwrap();
    // As FlowWarden writes them.
    let record = |stream: &StreamName| doc! { "_id": stream.as_str(), "instanceId": "java", "expiresAt": DateTime::MAX };
    let records = database.collection("_fw_locks");
    records.insert_many(streams.iter().map(record)).await.unwrap();
    let locks = MongoLockService::new(&mongo.url).unwrap();
    let wait = |n: usize| locks.changed(&streams[n], &me, false).map(move |()| n);
    let mut waiting: FuturesUnordered<_> = (0..300).map(wait).collect();

    records.delete_one(doc! { "_id": "$s7" }).await.unwrap();
    assert_eq!(within("a release", waiting.next()).await, Some(7));
    for (n, change) in [
        (8, doc! { "expiresAt": DateTime::now() }),
        (9, doc! { "instanceId": "me" }),
    ] {
        records
            .update_one(doc! { "_id": streams[n].as_str() }, doc! { "$set": change })
            .await
            .unwrap();
        assert_eq!(within("a change", waiting.next()).await, Some(n));
    }

    let refusal = doc! { "failCommands": ["find"], "errorCode": 13 };
    let refusal = doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": refusal };
    mongo.members[0].run_command(refusal).await.unwrap();
    assert_eq!(within("an error", waiting.count()).await, 297);
}

#[tokio::test]
async fn forty_jobs_ask_at_once_unless_the_url_allows_fewer_connections() {
    let (streams, me) = (streams(40), instance("me"));
    let mongo = Mongo::start_with(&[]).await;
    let mut slow = delay("findAndModify", 60_000);
    slow.get_document_mut("data").unwrap().insert("appName", "slow");
    mongo.members[0].run_command(slow).await.unwrap();
    let admin = Client::with_uri_str(&mongo.url).await.unwrap().database("admin");
    let connections = async |app: &str| {
        let all = admin
            .run_command(doc! { "currentOp": 1, "$all": true, "appName": app })
            .await
            .unwrap();
        all.get_array("inprog").unwrap().len()
    };
    let locks = |options: &str| MongoLockService::new(&format!("{}?{options}", mongo.url)).unwrap();

    let limited = locks("appName=limited&maxPoolSize=4");
    try_join_all(
        streams
            .iter()
            .map(|stream| limited.try_acquire(stream, &me, Ttl::DEFAULT)),
    )
    .await
    .unwrap();
    // The driver has two more, to monitor the server.
    assert!((1..=6).contains(&connections("limited").await));

    let usual = locks("appName=slow");
    join_all(
        streams
            .iter()
            .map(|stream| usual.try_acquire(stream, &me, Ttl::DEFAULT)),
    )
    .await;
    eventually(
        "all have reached the server, which has answered none",
        async || connections("slow").await >= 40,
    )
    .await;
}

#[tokio::test]
async fn fifty_streams_that_start_at_once_with_a_password_all_get_their_locks() {
    let (streams, me) = (streams(50), instance("me"));
    let mongo = SecuredMongo::replica_set().await;
    let rights = doc! { "resource": { "db": "", "collection": "" }, "actions": ["find", "insert", "update"] };
    let locks = MongoLockService::new(&mongo.user("least", &[rights]).await).unwrap();
    // As on a network, the other connections are open before the first login has ended.
    mongo.admin(delay("saslContinue", 500)).await;
    let acquire = |stream| locks.try_acquire(stream, &me, Ttl::DEFAULT);
    try_join_all(streams.iter().map(acquire)).await.unwrap();
}

/// As small clusters of Atlas reportedly do, the server admits 15 new connections a second, and lets the others wait.
fn admit_slowly() -> Document {
    doc! {
        "setParameter": 1,
        "ingressConnectionEstablishmentRatePerSec": 15,
        "ingressConnectionEstablishmentBurstCapacitySecs": 1.0,
        "ingressConnectionEstablishmentMaxQueueDepth": 10_000,
        "ingressConnectionEstablishmentRateLimiterEnabled": true,
    }
}

/// Three replicas try the same 40 locks at once. No call may fail, and each lock gets one holder.
async fn three_replicas_compete(url: &str) {
    let replicas = ["a", "b", "c"].map(|name| (MongoLockService::new(url).unwrap(), instance(name)));
    let streams = streams(40);
    let mut calls = Vec::new();
    for (locks, me) in &replicas {
        calls.extend(streams.iter().map(|stream| locks.try_acquire(stream, me, long())));
    }
    let answers = join_all(calls).await;
    let granted = answers.iter().flatten().count();
    let errors = answers.into_iter().filter_map(Result::err);
    let failures: Vec<_> = errors
        .filter(|error| !matches!(error, LockError::Held { .. }))
        .collect();
    assert_eq!((failures.len(), granted), (0, 40), "{:?}", failures.first());
}

#[tokio::test]
async fn three_replicas_get_forty_locks_from_a_server_that_admits_connections_slowly() {
    let mongo = Mongo::replica_set().await;
    mongo.members[0].run_command(admit_slowly()).await.unwrap();
    three_replicas_compete(&mongo.url).await;
}

#[tokio::test]
async fn slow_writes_do_not_make_a_process_flood_a_server_that_admits_connections_slowly() {
    let mongo = Mongo::replica_set().await;
    let slow = delay("findAndModify", 300);
    for command in [slow, admit_slowly()] {
        mongo.members[0].run_command(command).await.unwrap();
    }
    three_replicas_compete(&mongo.url).await;
}

#[tokio::test]
async fn three_replicas_with_a_password_get_forty_locks_from_a_server_that_admits_connections_slowly() {
    let mongo = SecuredMongo::replica_set().await;
    let rights = doc! { "resource": { "db": "", "collection": "" }, "actions": ["find", "insert", "update"] };
    let url = mongo.user("least", &[rights]).await;
    mongo.admin(admit_slowly()).await;
    three_replicas_compete(&url).await;
}

#[tokio::test]
async fn forty_jobs_far_from_the_server_all_run_even_if_it_was_near_before() {
    let mongo = Mongo::replica_set().await;
    for was_near in [false, true] {
        let network = Network::to(mongo.members[0].port).await;
        let url = format!(
            "mongodb://127.0.0.1:{}/shop?directConnection=true&appName=distant",
            network.port
        );
        let locks = MongoLockService::new(&url).unwrap();
        if was_near {
            // A standby opens the change stream, and reads once a second.
            for _ in 0..2 {
                locks.changed(&orders(), &instance("standby"), false).await;
            }
        }
        let elector = LeaderElector::new(locks);
        network.slow_down(Duration::from_millis(400));
        let jobs = try_join_all((0..40).map(|n| elector.try_lead(format!("job{n}-{was_near}"))));
        // `serve` gives the store this long for a job without a minimum hold.
        let leaderships = timeout(Duration::from_secs(5), jobs).await;
        leaderships.expect("all jobs begin in time").unwrap();
        // Each handshake names the application. With two at a time, the jobs would be only just in time, and late with a password.
        let connections = network.sent("distant");
        assert!(connections >= 36, "{connections}");
    }
}

#[tokio::test]
async fn no_limit_in_the_url_keeps_a_process_that_stands_by_from_taking_and_renewing_locks() {
    let mongo = Mongo::replica_set().await;
    // Creating an index waits while a member of the replica set is down.
    let slow = delay("createIndexes", 600_000);
    mongo.members[0].run_command(slow).await.unwrap();
    let (streams, me) = (streams(10), instance("me"));
    for option in [
        "maxPoolSize=0",
        "maxPoolSize=1",
        "maxPoolSize=2",
        "maxPoolSize=1&minPoolSize=1&maxConnecting=1",
        "maxIdleTimeMS=0",
        "maxIdleTimeMS=1",
        "connectTimeoutMS=0",
        "heartbeatFrequencyMS=10&minHeartbeatFrequencyMS=10&localThresholdMS=0",
        "serverSelectionTimeoutMS=1&socketTimeoutMS=1&timeoutMS=1&wTimeoutMS=1&maxLifeTimeMS=1",
        "waitQueueTimeoutMS=1&waitQueueSize=1&waitQueueMultiple=1",
    ] {
        let network = Network::to(mongo.members[0].port).await;
        let url = format!(
            "mongodb://127.0.0.1:{}/shop?directConnection=true&{option}",
            network.port
        );
        let locks = MongoLockService::new(&url).unwrap();
        locks.changed(&orders(), &me, false).await;
        eventually("the change stream waits", async || network.sent("getMore") > 0).await;
        let jobs = streams.iter().map(async |stream| {
            call(async || locks.try_acquire(stream, &me, long()).await).await?;
            call(async || locks.renew(stream, &me, long()).await).await?;
            call(async || locks.release(stream, &me).await).await
        });
        try_join_all(jobs).await.expect(option);
    }
}
