//! The errors that need a person, and the guide's ways to go on.

use leasewarden::change_stream::{FollowError, Follower};
use mongodb::bson::{Document, doc};

use crate::shop::{Running, SMALL_OPLOG, Shop, replica_set};

#[tokio::test]
async fn a_follower_never_skips_events_of_mongodb_in_silence() {
    let mongo = replica_set(SMALL_OPLOG).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    a_resume_that_needs_two_tries_repeats_nothing(shop("resumed").await).await;
    let only_inserts = doc! { "$match": { "operationType": "insert" } };
    a_dropped_collection_is_an_error(shop("dropped").await, None).await;
    a_dropped_collection_is_an_error(shop("hidden").await, Some(only_inserts)).await;
    a_checkpoint_elsewhere_outlives_the_database(shop("gone").await, shop("elsewhere").await).await;
    the_position_survives_a_change_of_the_store(shop("moved").await).await;
    a_position_outside_the_oplog_is_an_error(shop("old").await).await;
}

async fn a_resume_that_needs_two_tries_repeats_nothing(shop: Shop) {
    let mut running = shop.follow(shop.orders()).await;
    shop.insert(0..3).await;
    running.handles(0..3).await;
    let admin = shop.database.client().database("admin");
    let data = doc! { "failCommands": ["getMore", "aggregate"], "errorCode": 6, "errorLabels": ["ResumableChangeStreamError"] };
    let fault = doc! { "configureFailPoint": "failCommand", "mode": { "times": 2 }, "data": data };
    let wait = doc! { "waitForFailPoint": "failCommand", "timesEntered": 2, "maxTimeMS": 60_000 };
    for command in [fault, wait] {
        admin.run_command(command).await.unwrap();
    }
    shop.insert([3]).await;
    running.handles([3]).await;
    running.stop().await;
}

async fn a_dropped_collection_is_an_error(shop: Shop, stage: Option<Document>) {
    let follower = shop.orders().pipeline(stage);
    let mut running = shop.follow(follower.clone()).await;
    shop.insert([0]).await;
    shop.collection("orders").drop().await.unwrap();
    shop.insert([1]).await;
    running.handles([0]).await;
    let (first, again) = (
        running.error().await,
        shop.follow(follower.clone()).await.error().await,
    );
    assert_eq!(first.to_string(), again.to_string());

    let FollowError::Invalidated { resume_token, .. } = again else {
        panic!("{again}")
    };
    shop.edit_checkpoint(doc! { "$set": { "resumeToken": resume_token } })
        .await;
    shop.follow(follower).await.handles([1]).await;
}

async fn a_checkpoint_elsewhere_outlives_the_database(shop: Shop, elsewhere: Shop) {
    let follower = Follower::database(&shop.database).checkpoint_in(&elsewhere.database);
    shop.database.create_collection("orders").await.unwrap();
    elsewhere.follow(follower.clone()).await.stop().await;
    shop.database.drop().await.unwrap();
    let error = elsewhere.follow(follower).await.error().await;
    assert!(matches!(error, FollowError::Invalidated { .. }), "{error}");
}

async fn the_position_survives_a_change_of_the_store(shop: Shop) {
    shop.backlog(0..3).await;
    shop.edit_checkpoint(doc! { "$set": { "token": 1_800_000_000_000_i64 } })
        .await;
    let error = Running::start(shop.orders(), shop.lead().await).error().await;
    assert!(error.to_string().contains("set `token` to 0"), "{error}");
    shop.edit_checkpoint(doc! { "$set": { "token": 0 } }).await;
    shop.follow(shop.orders()).await.handles(0..3).await;
}

async fn a_position_outside_the_oplog_is_an_error(shop: Shop) {
    shop.lose_history().await;
    let error = shop.follow(shop.orders()).await.error().await;
    assert!(matches!(error, FollowError::HistoryLost(_)), "{error}");

    shop.edit_checkpoint(doc! { "$unset": { "resumeToken": 1 }, "$set": { "token": 0 } })
        .await;
    let mut running = shop.follow(shop.orders()).await;
    shop.insert([1]).await;
    running.handles([1]).await;
}
