//! Cases that differ behind `mongos`. They run on the cluster of the random test.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasewarden::change_stream::{Decision, Failure, FollowError, Follower};
use leasewarden_harness::within;
use mongodb::{
    Collection,
    bson::{Document, doc},
    options::{ChangeStreamOptions, FullDocumentBeforeChangeType, FullDocumentType},
};
use tokio::sync::Notify;

use super::{
    cluster::{CHECKPOINTS, Cluster, keep_images},
    documents::MIDDLE,
    oracle::just_after,
};
use crate::shop::request_stop;

/// Leaves only these orders, and returns options that begin after them.
async fn begin_with(cluster: &Cluster, ids: &[i32]) -> (Collection<Document>, ChangeStreamOptions) {
    let orders = cluster.shop.collection("orders");
    let mut session = cluster.mongo.root.start_session().await.unwrap();
    orders.delete_many(doc! {}).session(&mut session).await.unwrap();
    let first = ids.iter().map(|id| doc! { "_id": id });
    orders.insert_many(first).session(&mut session).await.unwrap();
    let options = ChangeStreamOptions::builder()
        .start_at_operation_time(session.operation_time().map(just_after))
        .max_await_time(Duration::from_millis(20));
    (orders, options.build())
}

fn follower(cluster: &Cluster, options: ChangeStreamOptions) -> Follower {
    let (shop, _) = cluster.log_in(false, false);
    Follower::collection(&shop.collection("orders")).options(options)
}

fn id(key: Option<Document>) -> i32 {
    key.unwrap().get_i32("_id").unwrap()
}

/// `mongos` fails as soon as one shard does, even if it still has earlier events of the other.
pub(super) async fn only_the_event_on_which_a_shard_fails_reaches_the_hook(cluster: &Cluster) {
    for (stream, bad, good) in [("too-large", 0, MIDDLE), ("no-image", MIDDLE, 0)] {
        let (orders, mut options) = begin_with(cluster, &[bad]).await;
        let mut change = doc! { "status": "paid" };
        if stream == "too-large" {
            options.full_document = Some(FullDocumentType::UpdateLookup);
            change.insert("text", "x".repeat(9_000_000));
        } else {
            options.full_document_before_change = Some(FullDocumentBeforeChangeType::Required);
            keep_images(&cluster.shop, false).await;
        }
        orders.insert_one(doc! { "_id": good + 1 }).await.unwrap();
        orders.insert_one(doc! { "_id": good + 2 }).await.unwrap();
        let update = orders.update_one(doc! { "_id": bad }, doc! { "$set": change });
        update.await.unwrap();
        orders.insert_one(doc! { "_id": good + 3 }).await.unwrap();
        orders.insert_one(doc! { "_id": bad + 4 }).await.unwrap();
        keep_images(&cluster.shop, true).await;
        cluster.mongo.advance_oplogs().await;

        let (leadership, seen) = (cluster.lead(stream).await, Arc::new(Mutex::new(Vec::new())));
        let failed = Arc::clone(&seen);
        let follower = follower(cluster, options).on_failure(async move |failure: Failure| {
            failed.lock().unwrap().push(Err(id(failure.key())));
            Ok(Decision::Skip)
        });
        let running = follower.run_each(&leadership, async |event| {
            let id = id(event.document_key);
            seen.lock().unwrap().push(Ok(id));
            if id == bad + 4 {
                request_stop(&leadership);
            }
            Ok(())
        });
        within(stream, running).await.unwrap();
        let expected = [Ok(good + 1), Ok(good + 2), Err(bad), Ok(good + 3), Ok(bad + 4)];
        assert_eq!(*seen.lock().unwrap(), expected, "{stream}");
    }
}

/// That transaction has written to both shards, and would stay open for an hour.
pub(super) async fn an_open_transaction_of_a_former_leader_does_not_block_the_next(cluster: &Cluster) {
    let (orders, options) = begin_with(cluster, &[0]).await;
    orders.insert_one(doc! { "_id": 1 }).await.unwrap();
    cluster.mongo.advance_oplogs().await;
    let (follower, written) = (follower(cluster, options), Notify::new());
    let lead = async |name: &str| {
        let leadership = cluster.lead("open").await;
        let running = follower.run_in_transactions(&leadership, async |_, session| {
            let audit = session.client().database("results").collection("audit");
            audit
                .insert_one(doc! { "_id": "open", "by": name })
                .session(session)
                .await?;
            if name == "former" {
                written.notify_one();
                pending::<()>().await;
            }
            request_stop(&leadership);
            Ok(())
        });
        running.await
    };
    let next = async {
        written.notified().await;
        lead("next").await
    };
    tokio::select! {
        ended = lead("former") => panic!("{ended:?}"),
        ended = within("the next leader commits", next) => ended.unwrap(),
    }
    let audit = cluster.mongo.root.database("results").collection("audit");
    let entry = audit.find_one(doc! { "_id": "open" }).await.unwrap();
    assert_eq!(entry, Some(doc! { "_id": "open", "by": "next" }));
}

pub(super) async fn a_copied_checkpoint_is_refused(cluster: &Cluster) {
    let (orders, options) = begin_with(cluster, &[0]).await;
    orders.insert_one(doc! { "_id": 1 }).await.unwrap();
    cluster.mongo.advance_oplogs().await;
    let (follower, leadership) = (follower(cluster, options), cluster.lead("copied").await);
    let running = follower.run_each(&leadership, async |_| {
        request_stop(&leadership);
        Ok(())
    });
    within("an event comes", running).await.unwrap();

    let checkpoints = |name| {
        cluster
            .mongo
            .root
            .database(name)
            .collection::<Document>(CHECKPOINTS)
    };
    let original = checkpoints("shop")
        .find_one(doc! { "_id": "copied" })
        .await
        .unwrap();
    checkpoints("state").insert_one(original.unwrap()).await.unwrap();
    let (_, state) = cluster.log_in(false, true);
    let (follower, leadership) = (follower.checkpoint_in(&state), cluster.lead("copied").await);
    let running = follower.run_each(&leadership, async |_| Ok(()));
    let error = within("it fails", running).await.unwrap_err();
    assert!(matches!(error, FollowError::ForeignCheckpoint), "{error}");
}
