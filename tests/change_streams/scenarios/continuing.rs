//! Rows for a stream that continues others.

use futures_util::TryStreamExt;
use mongodb::bson::{Bson, Document, Uuid, doc};
use serde_json::{Value, json};

use super::{
    scene::{Scene, with},
    shop::STREAM,
};

/// The settings of a part.
fn odd() -> Value {
    json!({"pipeline": [{"$match": {"documentKey._id": {"$mod": [2, 1]}}}]})
}

async fn other_checkpoints(scene: &Scene<'_>) -> Vec<Document> {
    let checkpoints = scene.checkpoints();
    let others = checkpoints.find(doc! { "_id": { "$ne": STREAM } });
    others.await.unwrap().try_collect().await.unwrap()
}

pub(super) async fn a_new_stream_continues_at_the_oldest_position(scene: Scene<'_>) {
    let since = jiff::Timestamp::now().as_second();
    for (order, name) in (1..).zip(["unrelated", "b", "a", "c"]) {
        scene.shop.insert([order]).await;
        let checkpoint = doc! { "_id": name, "token": i64::MAX, "resumeToken": scene.now().await };
        scene.checkpoints().insert_one(checkpoint).await.unwrap();
    }
    let before = other_checkpoints(&scene).await;
    let settings = json!({"continues": ["a", "b", "c"], "rebuild": "finish", "since": since});
    let first = scene.spawn(&settings).await;
    scene.handled(3..=4).await;
    let log = first.stop().await;
    assert!(log.contains("audit continues a, b, c from 20"), "{log}");
    assert_eq!(other_checkpoints(&scene).await, before);

    // Once the stream has a position of its own, the others no longer matter.
    scene.checkpoints().delete_one(doc! { "_id": "a" }).await.unwrap();
    let _next = scene.resume(&settings, scene.shop.insert([5])).await;
    scene.handled(3..=5).await;
    assert_eq!(scene.recorded("rebuild", 0).await, []);
}

pub(super) async fn streams_that_cannot_be_continued_are_named(scene: Scene<'_>) {
    let now = scene.now().await;
    let checkpoints = [
        doc! { "_id": "good", "resumeToken": &now },
        doc! { "_id": "copied", "resumeToken": &now, "origin": Uuid::new() },
        doc! { "_id": "foreign", "resumeToken": &now, "origin": Bson::Null, "rebuild": {} },
        doc! { "_id": "rebuilding", "resumeToken": &now, "rebuild": { "resumeToken": &now } },
        doc! { "_id": "claimed", "token": 1 },
        doc! { "_id": "other", "resumeToken": &now, "source": { "db": "bank" } },
    ];
    scene.checkpoints().insert_many(checkpoints).await.unwrap();
    scene.shop.insert([1]).await;
    let hook = json!({"rebuild": "finish", "rebuild_when_lost": true});
    let all = [
        "good",
        "{typo}",
        "copied",
        "foreign",
        "rebuilding",
        "claimed",
        "other",
    ];
    let all = with(&hook, json!({"continues": all}));
    let named = "cannot continue these streams: {typo} (no checkpoint), copied (a copied checkpoint), foreign (a copied checkpoint), \
                 rebuilding (an unfinished rebuild), claimed (no position), other (follows the database bank). ";
    scene.spawn(&all).await.fails(named).await;
    assert!(scene.checkpoint(&[]).await.contains(named));
    let none_usable = with(&hook, json!({"continues": ["rebuilding"]}));
    scene.spawn(&none_usable).await.fails("--rebuild").await;
    assert_eq!(scene.recorded("rebuild", 0).await, []);

    // The error advises three ways to go on.
    let corrected = scene.spawn(&json!({"continues": ["good"]})).await;
    scene.handled([1]).await;
    corrected.stop().await;
    for (order, option) in (2..).zip(["--from-now", "--rebuild"]) {
        scene
            .shop
            .edit_checkpoint(doc! { "$unset": { "resumeToken": 1 } })
            .await;
        scene.spawn(&all).await.fails(named).await;
        scene.checkpoint(&[option, "--yes"]).await;
        let consumer = scene.spawn(&all).await;
        scene.shop.checkpoint(doc! {}).await;
        scene.shop.insert([order]).await;
        scene.handled(1..=order).await;
        consumer.stop().await;
    }
    assert_eq!(scene.recorded("rebuild", 1).await.len(), 1);
}

pub(super) async fn without_any_checkpoint_to_continue_it_warns_and_rebuilds(scene: Scene<'_>) {
    let consumer = scene
        .start(&json!({"continues": ["a", "b"], "rebuild": "finish"}))
        .await;
    scene.recorded("rebuild", 1).await;
    let (log, database) = (consumer.stop().await, scene.shop.database.name());
    let warning = format!("audit should continue a, b, but the database {database} has no such checkpoint");
    assert!(log.contains(&warning), "{log}");
}

pub(super) async fn a_typo_in_the_only_continued_stream_saves_no_position(scene: Scene<'_>) {
    let old = doc! { "_id": "changes", "resumeToken": scene.now().await };
    scene.checkpoints().insert_one(old).await.unwrap();
    scene.shop.insert(1..=2).await;
    for _ in 0..2 {
        let typo = scene.spawn(&json!({"continues": ["change"]})).await;
        let log = typo.fails("change (no checkpoint)").await;
        assert!(log.contains("`leasewarden checkpoint audit --from-now`"), "{log}");
        assert_eq!(scene.place().await, doc! {});
    }
    let _corrected = scene.spawn(&json!({"continues": ["changes"]})).await;
    scene.handled(1..=2).await;
}

pub(super) async fn without_any_checkpoint_to_continue_a_starting_point_applies(scene: Scene<'_>) {
    let settings = json!({"continues": ["changes"], "since": jiff::Timestamp::now().as_second()});
    scene.shop.insert([1]).await;
    let _consumer = scene.spawn(&settings).await;
    scene.handled([1]).await;
}

pub(super) async fn a_part_goes_on_after_an_event_of_another_part(scene: Scene<'_>) {
    scene.shop.insert([1]).await;
    let position = scene.position_of(scene.shop.insert([2])).await;
    let source = doc! { "db": scene.shop.database.name(), "coll": "orders" };
    let old = doc! { "_id": "changes", "resumeToken": position, "source": source };
    scene.checkpoints().insert_one(old).await.unwrap();
    let part = with(&odd(), json!({"continues": ["changes"]}));
    let consumer = scene.resume(&part, scene.shop.insert(3..=5)).await;
    scene.handled([3, 5]).await;
    let log = consumer.stop().await;
    assert!(!log.contains("starts again"), "{log}");
}

/// A checkpoint of 0.1.6 does not name its source. If it is at an order, that must not come again.
pub(super) async fn a_part_continues_a_stream_of_the_whole_database(scene: Scene<'_>) {
    let whole = doc! { "source": { "db": scene.shop.database.name() } };
    let mut old = doc! { "_id": "changes", "resumeToken": scene.now().await };
    old.extend(whole.clone());
    scene.checkpoints().insert_one(old).await.unwrap();
    let typo = json!({"continues": ["changes"], "collection": "ordres"});
    scene.spawn(&typo).await.fails(".ordres does not exist)").await;

    scene.shop.insert([0]).await;
    let mut expected = Vec::new();
    for (order, collection, source) in [
        (11, "users", whole),
        (21, "users", doc! {}),
        (31, "orders", doc! {}),
    ] {
        let last_write = async {
            let collection = scene.shop.collection(collection);
            collection.insert_one(doc! { "_id": order }).await.unwrap();
        };
        let mut old = doc! { "_id": "changes", "resumeToken": scene.position_of(last_write).await };
        old.extend(source);
        scene.checkpoints().delete_many(doc! {}).await.unwrap();
        scene.checkpoints().insert_one(old).await.unwrap();
        let part = with(&odd(), json!({"continues": ["changes"]}));
        let consumer = scene
            .resume(&part, scene.shop.insert(order + 1..=order + 2))
            .await;
        expected.push(order + 2);
        scene.handled(expected.clone()).await;
        consumer.stop().await;
    }
}

pub(super) async fn a_part_continues_inside_a_transaction_of_two_collections(scene: Scene<'_>) {
    let transaction = async {
        let mut session = scene.orders.client().start_session().await.unwrap();
        session.start_transaction().await.unwrap();
        for name in ["users", "orders"] {
            let collection = scene.shop.collection(name);
            collection
                .insert_one(doc! { "_id": 1 })
                .session(&mut session)
                .await
                .unwrap();
        }
        session.commit_transaction().await.unwrap();
    };
    let old = doc! { "_id": "changes", "resumeToken": scene.position_of(transaction).await };
    scene.checkpoints().insert_one(old).await.unwrap();
    scene.shop.insert([3]).await;
    let _part = scene
        .spawn(&with(&odd(), json!({"continues": ["changes"]})))
        .await;
    scene.handled([1, 3]).await;
}

pub(super) async fn a_stop_passes_only_the_events_that_the_pipeline_leaves_out(scene: Scene<'_>) {
    let odd = odd();
    scene.save_now().await;
    scene.shop.insert(1..=4).await;
    let blocked = scene
        .spawn(&with(&odd, json!({"refuse": 3, "hook": ["wait"]})))
        .await;
    scene.recorded("hook", 1).await;
    blocked.stop().await;
    let part = scene.spawn(&odd).await;
    scene.handled([1, 3]).await;
    part.stop().await;

    let _all = scene.resume(&json!({}), scene.shop.insert([6])).await;
    scene.handled([1, 3, 6]).await;
}
