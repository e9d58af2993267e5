//! Rows for the checkpoint: where it is kept, who goes on at it, and what happens if its position is missing or of no use.

use std::{cell::Cell, time::Duration};

use futures_util::TryStreamExt;
use leasewarden_harness::eventually_within;
use mongodb::bson::{Document, doc};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::scene::{LIMIT, Scene};

/// Copies the orders and the checkpoint, as `mongodump` and `mongorestore` do.
async fn copy(from: &Scene<'_>, to: &Scene<'_>) {
    // Cluster times count seconds. Within one, the copies could get times before the position.
    sleep(Duration::from_secs(1)).await;
    for name in ["orders", "_leasewarden_checkpoints"] {
        let documents = from.shop.collection(name).find(doc! {}).await.unwrap();
        let documents: Vec<_> = documents.try_collect().await.unwrap();
        to.shop.collection(name).insert_many(documents).await.unwrap();
    }
}

pub(super) async fn a_new_leader_logs_where_it_resumes(scene: Scene<'_>) {
    let log = scene.start(&json!({})).await.stop().await;
    assert!(!log.contains("resumes"), "{log}");
    let shown: Value = serde_json::from_str(&scene.checkpoint(&["--output=json"]).await).unwrap();
    let time = shown["position"]["time"].as_str().unwrap();

    let next = scene.resume(&json!({}), scene.shop.insert([1])).await;
    scene.handled([1]).await;
    let log = next.stop().await;
    assert!(
        log.contains(&format!("resumes at its checkpoint of {time}")),
        "{log}"
    );
}

/// Its position is that of no event, so the new replica set would accept it.
pub(super) async fn the_copy_of_a_quiet_database_is_refused(scene: Scene<'_>) {
    let old = scene.elsewhere().await;
    old.shop.insert(1..=2).await;
    old.start(&json!({})).await.stop().await;
    copy(&old, &scene).await;
    scene.start(&json!({})).await.fails("--from-now").await;
    scene.handled([]).await;
    goes_on_after_a_rebuild(&scene).await;
}

pub(super) async fn the_copy_of_a_busy_database_is_refused(scene: Scene<'_>) {
    let old = scene.elsewhere().await;
    let consumer = old.start(&json!({})).await;
    old.shop.insert(1..=2).await;
    old.handled(1..=2).await;
    consumer.stop().await;
    copy(&old, &scene).await;
    scene.start(&json!({})).await.fails("--from-now").await;

    // The format of commit 4b267a7e does not say where a checkpoint is from.
    scene
        .shop
        .edit_checkpoint(doc! { "$unset": { "origin": 1 } })
        .await;
    scene.start(&json!({})).await.fails("--from-now").await;
    scene.handled([]).await;
}

pub(super) async fn a_lost_position_is_rebuilt_only_on_request(scene: Scene<'_>) {
    let scene = scene.with_lost_position().await;
    let consumer = scene.start(&json!({"rebuild": "finish"})).await;
    consumer.fails("has left the oplog").await;
    assert_eq!(scene.recorded("rebuild", 0).await, []);
    goes_on_after_a_rebuild(&scene).await;
}

async fn goes_on_after_a_rebuild(scene: &Scene<'_>) {
    let consumer = scene
        .start(&json!({"rebuild": "finish", "rebuild_when_lost": true}))
        .await;
    scene.recorded("rebuild", 1).await;
    scene.shop.insert([3]).await;
    scene.handled([3]).await;
    consumer.stop().await;
    scene.shop.insert([4]).await;
    let _next = scene.start(&json!({})).await;
    scene.handled([3, 4]).await;
}

pub(super) async fn it_goes_on_after_skip_and_from_now(scene: Scene<'_>) {
    let blocked = scene.start(&json!({"refuse": 2, "hook": ["retry"]})).await;
    scene.shop.insert(1..=3).await;
    scene
        .shop
        .checkpoint(doc! { "lastError.skipTo": { "$exists": true } })
        .await;
    scene.checkpoint(&["--skip", "--yes"]).await;
    scene.handled([1, 3]).await;
    blocked.stop().await;

    let lost = scene.with_lost_position().await;
    lost.start(&json!({})).await.fails("--from-now").await;
    lost.shop.insert([4]).await;
    lost.checkpoint(&["--from-now", "--yes"]).await;
    let _next = lost.resume(&json!({}), lost.shop.insert([5])).await;
    lost.handled([5]).await;
}

pub(super) async fn the_command_line_works_beside_a_busy_follower(scene: Scene<'_>) {
    let _consumer = scene.start(&json!({"rebuild": "finish"})).await;
    let last = Cell::new(0);
    let write = async {
        loop {
            scene.shop.insert([last.get() + 1]).await;
            last.set(last.get() + 1);
            sleep(Duration::from_millis(50)).await;
        }
    };
    let change = async {
        for option in ["--rebuild", "--keep-position", "--from-now"] {
            scene.checkpoint(&[option, "--yes"]).await;
            let claimed = doc! { "session": { "$exists": true }, "rebuild": { "$exists": false } };
            scene.shop.checkpoint(claimed).await;
            let later = doc! { "order": { "$gt": last.get() } };
            eventually_within(LIMIT, ("it goes on after", option), async || {
                scene.records("handler").find_one(later.clone()).await.unwrap()
            })
            .await;
        }
    };
    tokio::select! {
        () = write => {}
        () = change => {}
    }
    assert_eq!(scene.recorded("rebuild", 2).await.len(), 2);
    let handled = scene.recorded("handler", 1).await;
    let orders = Vec::from_iter(handled.iter().map(|record| record.get_i32("order").unwrap()));
    assert!(
        !scene.in_transactions || orders.is_sorted_by(|a, b| a < b),
        "{orders:?}"
    );
}

pub(super) async fn a_starting_point_applies_only_without_a_position(scene: Scene<'_>) {
    let settings = json!({"since": jiff::Timestamp::now().as_second()});
    for last in 1..=2 {
        let consumer = scene.resume(&settings, scene.shop.insert([last])).await;
        scene.handled(1..=last).await;
        consumer.stop().await;
    }
}

pub(super) async fn a_view_is_an_error(scene: Scene<'_>) {
    let view = doc! { "create": "orders", "viewOn": "others" };
    scene.shop.database.run_command(view).await.unwrap();
    scene.spawn(&json!({})).await.fails("view").await;
}

pub(super) async fn only_the_first_start_rebuilds(scene: Scene<'_>) {
    scene.shop.insert([1]).await;
    for last in 2..=3 {
        let consumer = scene.start(&json!({"rebuild": "finish"})).await;
        scene.shop.insert([last]).await;
        scene.handled(2..=last).await;
        consumer.stop().await;
    }
    assert_eq!(scene.recorded("rebuild", 1).await.len(), 1);
}

pub(super) async fn a_killed_rebuild_is_repeated_at_the_same_position(mut scene: Scene<'_>) {
    scene.shop.insert([1]).await;
    let hanging = scene.spawn(&json!({"rebuild": "hang"})).await;
    scene.recorded("rebuild", 1).await;
    scene.shop.insert([2]).await;
    scene.kill(hanging).await;
    scene.shop.insert([3]).await;

    scene.change_language();
    let _next = scene.start(&json!({"rebuild": "finish"})).await;
    scene.handled([2, 3]).await;
    let positions = scene.recorded("rebuild", 2).await.into_iter().map(|record| {
        let record = Document::try_from(record).unwrap();
        let rebuild = record.get_document("checkpoint").unwrap().get_document("rebuild");
        rebuild.unwrap().get_document("resumeToken").unwrap().clone()
    });
    let [first, second] = Vec::from_iter(positions).try_into().unwrap();
    assert_eq!(first, second);
    assert_eq!(scene.shop.checkpoint(doc! {}).await.get("rebuild"), None);
}

pub(super) async fn a_rebuild_that_returns_at_a_stop_is_repeated(scene: Scene<'_>) {
    let stopped = scene.spawn(&json!({"rebuild": "give-up"})).await;
    scene.recorded("rebuild", 1).await;
    stopped.stop().await;
    let _next = scene.start(&json!({"rebuild": "finish"})).await;
    scene.recorded("rebuild", 2).await;
}

/// The server's code is the same as for a position that it does not find.
pub(super) async fn a_pipeline_without_the_position_is_no_reason_to_rebuild(scene: Scene<'_>) {
    let pipeline = json!([{"$project": {"_id": 0}}]);
    let settings = json!({"pipeline": pipeline, "rebuild": "finish", "rebuild_when_lost": true});
    let consumer = scene.start(&settings).await;
    scene.recorded("rebuild", 1).await;
    scene.shop.insert([1]).await;
    consumer.fails("modified").await;
    assert_eq!(scene.recorded("rebuild", 1).await.len(), 1);
}

pub(super) async fn the_checkpoint_can_be_on_another_client(source: Scene<'_>) {
    let home = source.elsewhere().await;
    let settings = json!({"url": source.shop.url, "checkpoint_url": home.shop.url});
    let consumer = home.start(&settings).await;
    source.shop.insert([1]).await;
    home.handled([1]).await;
    consumer.stop().await;
    let _next = home.resume(&settings, source.shop.insert([2])).await;
    home.handled([1, 2]).await;
    let collections = source.shop.database.list_collection_names().await;
    assert_eq!(collections.unwrap(), ["orders"]);
}

/// The standby already waits when the leader stops, and orders come before, during and after that.
pub(super) async fn the_languages_hand_over_to_each_other(mut scene: Scene<'_>) {
    let mut leader = scene.start(&json!({})).await;
    for first in [0, 100] {
        scene.shop.insert([first]).await;
        scene.handled(0..=first).await;
        scene.change_language();
        let standby = scene.start(&json!({})).await;
        scene.shop.insert(first + 1..first + 100).await;
        std::mem::replace(&mut leader, standby).stop().await;
    }
    scene.shop.insert([200]).await;
    scene.handled(0..=200).await;
}
