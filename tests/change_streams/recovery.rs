//! The errors that need a person, and the guide's ways to go on. Also, the Python program on a checkpoint of the library.

use leasewarden::change_stream::{FollowError, Follower};
use mongodb::bson::{Document, doc};

use crate::{
    replicas::{Deployment, Program},
    shop::{Running, Shop, eventually, replica_set, with_open_transaction},
};

#[tokio::test]
async fn rust_and_python_never_skip_events_of_mongodb_in_silence() {
    // MongoDB trims its oplog only after it has synced its data.
    let mongo = replica_set(&["--oplogSize=1", "--syncdelay=1"]).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    a_resume_that_needs_two_tries_repeats_nothing(shop("resumed").await).await;
    let only_inserts = doc! { "$match": { "operationType": "insert" } };
    a_dropped_collection_is_an_error(shop("dropped").await, None).await;
    a_dropped_collection_is_an_error(shop("hidden").await, Some(only_inserts)).await;
    a_checkpoint_elsewhere_outlives_the_database(shop("gone").await, shop("elsewhere").await).await;
    the_position_survives_a_change_of_the_store(shop("moved").await).await;
    python_takes_over_from_rust(shop("mixed").await).await;
    python_loses_no_event_and_handles_none_late(shop("python").await).await;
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
    let follower = Follower::database(&shop.database).checkpoint_database(elsewhere.database.name());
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

async fn audits(shop: &Shop, count: i32) {
    eventually("it audits", async || {
        shop.audited().await.contains(&(count - 1)).then_some(())
    })
    .await;
    assert_eq!(shop.audited().await, Vec::from_iter(0..count));
}

async fn python_takes_over_from_rust(shop: Shop) {
    shop.backlog(0..3).await;
    let deployment = Deployment::new(&shop, Program::Python).await;
    with_open_transaction(&shop, async {
        let replica = deployment.start("next");
        audits(&shop, 3).await;
        replica.terminate().await;
    })
    .await;
    shop.edit_checkpoint(doc! { "$set": { "token": 0 } }).await;
    shop.insert([3]).await;
    shop.follow(shop.orders()).await.handles([3]).await;
}

async fn python_loses_no_event_and_handles_none_late(shop: Shop) {
    let deployment = Deployment::new(&shop, Program::Python).await;
    let mut killed = deployment.start("killed");
    shop.checkpoint(doc! {}).await;
    killed.program.kill().await.unwrap();
    shop.insert(0..10).await;
    let mut former = deployment.start("former");
    audits(&shop, 10).await;

    // Nobody else claims the checkpoint, so only the program's own check can stop it.
    former.clear_log();
    former.sidecar.take().unwrap().kill().await.unwrap();
    former.logs("no longer leading").await;
    shop.insert([10]).await;
    former.logs("Trying again").await;
    former.terminate().await;
    audits(&shop, 10).await;

    let checkpoint = shop.checkpoint(doc! {}).await;
    shop.database.drop().await.unwrap();
    shop.collection("_leasewarden_checkpoints")
        .insert_one(checkpoint)
        .await
        .unwrap();
    let deployment = Deployment::new(&shop, Program::Python).await;
    deployment.start("last").logs("dropped or renamed").await;
    assert_eq!(shop.audited().await, [10]);
}

async fn a_position_outside_the_oplog_is_an_error(shop: Shop) {
    shop.backlog([0]).await;
    let oplog = shop
        .database
        .client()
        .database("local")
        .collection::<Document>("oplog.rs");
    let order = doc! { "ns": shop.collection("orders").namespace().to_string() };
    eventually("the oplog is trimmed", async || {
        let filler = doc! { "text": "x".repeat(500_000) };
        shop.collection("filler").insert_one(filler).await.unwrap();
        oplog.find_one(order.clone()).await.ok()?.is_none().then_some(())
    })
    .await;
    // Keep what comes from here on.
    let resize = doc! { "replSetResizeOplog": 1, "size": 990.0 };
    shop.database
        .client()
        .database("admin")
        .run_command(resize)
        .await
        .unwrap();

    let error = shop.follow(shop.orders()).await.error().await;
    assert!(matches!(error, FollowError::HistoryLost(_)), "{error}");
    let deployment = Deployment::new(&shop, Program::Python).await;
    deployment.start("late").logs("has left the oplog").await;

    shop.edit_checkpoint(doc! { "$unset": { "resumeToken": 1 }, "$set": { "token": 0 } })
        .await;
    let mut running = shop.follow(shop.orders()).await;
    shop.insert([1]).await;
    running.handles([1]).await;
}
