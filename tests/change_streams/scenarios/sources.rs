//! Rows in which the source is not that of the checkpoint, or is dropped together with it.

use std::time::Duration;

use mongodb::bson::doc;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::scene::{Consumer, Scene, with};

/// These settings, for a follower of only the inserts.
fn inserts(settings: Value) -> Value {
    with(
        &json!({"pipeline": [{"$match": {"operationType": "insert"}}]}),
        settings,
    )
}

pub(super) async fn another_source_is_refused(mut scene: Scene<'_>) {
    let (name, url) = (scene.shop.database.name().to_owned(), scene.shop.url.clone());
    // A checkpoint without a source gets it at its next save.
    scene.save_now().await;
    scene.shop.insert([1]).await;
    let consumer = scene.spawn(&json!({})).await;
    scene.handled([1]).await;
    consumer.stop().await;
    scene.shop.insert([2]).await;
    let place = scene.place().await;

    scene.change_language();
    let elsewhere = json!({"url": url.replace(&name, "bank"), "checkpoint_url": url});
    for (settings, followed) in [
        (json!({"collection": "ordres"}), format!("{name}.ordres")),
        (json!({"database": true}), format!("the database {name}")),
        (elsewhere, "bank.orders".to_owned()),
    ] {
        let eager = with(&settings, json!({"rebuild": "finish", "rebuild_when_lost": true}));
        let refusal = format!("belongs to {name}.orders, but this follower follows {followed}. ");
        scene.spawn(&eager).await.fails(&refusal).await;
        assert_eq!(scene.place().await, place);
        let shown: Value = serde_json::from_str(&scene.checkpoint(&["--output=json"]).await).unwrap();
        assert_eq!(shown["follows"], format!("{name}.orders"));
        assert!(
            shown["lastError"]["message"].to_string().contains(&refusal),
            "{shown}"
        );
    }
    assert_eq!(scene.recorded("rebuild", 0).await, []);
    let _rolled_back = scene.spawn(&json!({})).await;
    scene.handled(1..=2).await;
}

pub(super) async fn a_typo_in_the_first_start_keeps_its_position(scene: Scene<'_>) {
    let typo = scene.start(&inserts(json!({"collection": "ordres"}))).await;
    scene.shop.insert([1]).await;
    // A quiet stream would save its position in this time.
    sleep(Duration::from_secs(13)).await;
    typo.stop().await;
    scene.spawn(&json!({})).await.fails("--keep-position").await;
    scene.checkpoint(&["--keep-position", "--yes"]).await;
    let _corrected = scene.spawn(&json!({})).await;
    scene.handled([1]).await;
}

pub(super) async fn another_source_does_not_finish_a_rebuild(scene: Scene<'_>) {
    let hanging = scene.spawn(&json!({"rebuild": "hang"})).await;
    scene.recorded("rebuild", 1).await;
    scene.kill(hanging).await;
    let place = scene.place().await;
    let typo = json!({"collection": "ordres", "rebuild": "finish"});
    scene.spawn(&typo).await.fails("belongs to").await;
    assert_eq!(scene.place().await, place);
}

pub(super) async fn the_command_line_accepts_another_source(scene: Scene<'_>) {
    let users = scene.shop.collection("users");
    let source = doc! { "db": scene.shop.database.name(), "coll": "users" };
    scene.save_now().await;
    let settings = json!({"rebuild": "finish"});
    for (order, option) in (1..).zip(["--keep-position", "--from-now", "--rebuild"]) {
        let write = async { drop(users.insert_one(doc! {}).await.unwrap()) };
        let place = doc! { "resumeToken": scene.position_of(write).await, "source": &source };
        scene.shop.edit_checkpoint(doc! { "$set": place }).await;
        scene.spawn(&settings).await.fails("--keep-position").await;

        scene.checkpoint(&[option, "--yes"]).await;
        let consumer = if option == "--rebuild" {
            // Without the hook, the old position would still count.
            scene.spawn(&json!({})).await.fails("belongs to").await;
            let consumer = scene.spawn(&settings).await;
            scene.recorded("rebuild", 1).await;
            scene.shop.insert([order]).await;
            consumer
        } else {
            scene.resume(&settings, scene.shop.insert([order])).await
        };
        scene.handled(1..=order).await;
        consumer.stop().await;
        scene
            .spawn(&json!({"collection": "users"}))
            .await
            .fails("belongs to")
            .await;
    }
    assert_eq!(scene.recorded("rebuild", 1).await.len(), 1);
}

pub(super) async fn a_dropped_database_waits_for_a_person(scene: Scene<'_>) {
    drop_and_fill(&scene, &inserts(json!({}))).await;
}

pub(super) async fn a_dropped_database_waits_for_a_person_if_all_of_it_is_followed(scene: Scene<'_>) {
    drop_and_fill(&scene, &inserts(json!({"database": true}))).await;
}

async fn drop_and_fill(scene: &Scene<'_>, settings: &Value) {
    scene.shop.insert([1]).await;
    let consumer = scene.start(settings).await;
    scene.shop.database.drop().await.unwrap();
    scene.shop.insert(2..=3).await;
    consumer.fails("dropped or renamed").await;
    scene.spawn(settings).await.fails("dropped or renamed").await;

    scene.checkpoint(&["--skip", "--yes"]).await;
    let _next = scene.spawn(settings).await;
    scene.handled(2..=3).await;
}

/// A leader that has handled order 1, and cannot restore its checkpoint, as if a drop had also taken its lock.
async fn hanging_leader(scene: &Scene<'_>) -> Consumer {
    let leader = scene.start(&json!({"hang": 2})).await;
    scene.shop.insert(1..=2).await;
    scene.handled([1]).await;
    leader
}

/// A standby that has competed for long enough to look back. Cluster times count whole seconds.
async fn standby(scene: &Scene<'_>) -> Consumer {
    let standby = scene.spawn(&inserts(json!({}))).await;
    standby.0.logs("competing").await;
    sleep(Duration::from_secs(3)).await;
    standby
}

pub(super) async fn a_standby_notices_that_the_database_was_dropped(scene: Scene<'_>) {
    let (leader, standby) = (hanging_leader(&scene).await, standby(&scene).await);
    scene.shop.database.drop().await.unwrap();
    scene.shop.insert([3]).await;
    scene.kill_for_a_standby(leader).await;
    standby.fails("dropped or renamed").await;

    scene.checkpoint(&["--skip", "--yes"]).await;
    let _next = scene.spawn(&json!({})).await;
    scene.handled([1, 3]).await;
}

pub(super) async fn a_drop_before_the_start_does_not_count(scene: Scene<'_>) {
    let leader = hanging_leader(&scene).await;
    scene.shop.database.drop().await.unwrap();
    let _standby = standby(&scene).await;
    scene.kill_for_a_standby(leader).await;
    scene.shop.checkpoint(doc! {}).await;
    scene.shop.insert([3]).await;
    scene.handled([1, 3]).await;
}

pub(super) async fn a_stop_restores_the_checkpoint_of_a_dropped_database(scene: Scene<'_>) {
    let leader = scene.start(&json!({"until_stop": 1})).await;
    scene.shop.insert(1..=2).await;
    scene.handled([1]).await;
    scene.shop.database.drop().await.unwrap();
    leader.stop().await;
    scene
        .spawn(&inserts(json!({})))
        .await
        .fails("dropped or renamed")
        .await;
    scene.handled_at_least([2]).await;
}

pub(super) async fn a_deleted_checkpoint_is_restored(scene: Scene<'_>) {
    let consumer = scene.start(&json!({})).await;
    scene.checkpoints().drop().await.unwrap();
    scene.shop.insert([1]).await;
    scene.shop.checkpoint(doc! { "source.coll": "orders" }).await;
    consumer.stop().await;
    scene.shop.insert([2]).await;
    let _next = scene.spawn(&json!({})).await;
    scene.handled_at_least(1..=2).await;
}
