//! Rows in which a document, a setting or a fault must not stop the stream.

use std::future::ready;

use futures_util::TryStreamExt;
use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use serde_json::{Value, json};

use super::{
    proxy::Proxy,
    scene::{Scene, with},
    shop::{add_secondary, replica_set, tag_a_member},
};

fn only_paid() -> Value {
    json!({"full_document": "updateLookup", "pipeline": [{"$match": {"fullDocument.status": "paid"}}]})
}

pub(super) async fn it_goes_on_if_the_last_event_no_longer_passes(scene: Scene<'_>) {
    scene.shop.insert([1]).await;
    scene.save_now().await;
    scene.set(1, doc! { "status": "paid" }).await;
    scene.shop.insert([2]).await;
    scene.set(2, doc! { "status": "paid" }).await;
    // After a clean stop, the position would be past the event.
    let until_2 = with(&only_paid(), json!({"refuse": 2, "hook": ["stop"]}));
    scene.start(&until_2).await.fails("refused").await;
    scene.handled([1]).await;

    for order in 1..=2 {
        scene.set(order, doc! { "status": "shipped" }).await;
    }
    let pay = scene.insert([doc! { "_id": 3, "status": "paid" }]);
    let _next = scene.resume(&only_paid(), pay).await;
    scene.handled([1, 3]).await;
}

/// These events share a cluster time. Order 1 still passes the pipeline, so it would come again.
pub(super) async fn it_goes_on_inside_the_events_of_a_transaction(scene: Scene<'_>) {
    scene.shop.insert(1..=4).await;
    scene.save_now().await;
    let mut session = scene.orders.client().start_session().await.unwrap();
    session.start_transaction().await.unwrap();
    let pay = scene
        .orders
        .update_many(doc! {}, doc! { "$set": { "status": "paid" } });
    pay.session(&mut session).await.unwrap();
    session.commit_transaction().await.unwrap();
    let until_3 = with(&only_paid(), json!({"refuse": 3, "hook": ["stop"]}));
    scene.start(&until_3).await.fails("refused").await;
    scene.handled([1, 2]).await;

    scene.set(2, doc! { "status": "shipped" }).await;
    let pay = scene.insert([doc! { "_id": 5, "status": "paid" }]);
    let _next = scene.resume(&only_paid(), pay).await;
    scene.handled(1..=5).await;
}

pub(super) async fn a_frozen_connection_is_given_up(scene: Scene<'_>) {
    let proxy = Proxy::to(scene.port()).await;
    let (port, name) = (proxy.port, scene.shop.database.name());
    let url = format!("mongodb://127.0.0.1:{port}/{name}?directConnection=true");
    let consumer = scene.start(&json!({"url": url})).await;
    scene.shop.insert([1]).await;
    scene.handled([1]).await;
    proxy.freeze().await;
    scene.shop.insert([2]).await;
    scene.handled([1, 2]).await;
    assert!(consumer.stop().await.contains("starts again"));
}

/// https://github.com/debezium/debezium/pull/7950. A tag moves here, because the election of another primary needs a third server.
pub(super) async fn a_member_that_stops_replicating_is_left(scene: Scene<'_>) {
    let mongo = replica_set(&[]).await;
    let (second, scene) = (add_secondary(&mongo).await, scene.on(&mongo).await);
    let preference = "replicaSet=shop&readPreference=nearest&readPreferenceTags=use:reads";
    let url = format!("{}?{preference}", scene.shop.url);
    let _consumer = scene.start(&json!({"url": url})).await;
    scene.shop.insert([1]).await;
    scene.handled([1]).await;

    tag_a_member(&mongo, &second, 0).await;
    let pause = doc! { "configureFailPoint": "rsSyncApplyStop", "mode": "alwaysOn" };
    let paused = doc! { "waitForFailPoint": "rsSyncApplyStop", "timesEntered": 1, "maxTimeMS": 60_000 };
    for command in [pause, paused] {
        second.members[0].run_command(command).await.unwrap();
    }
    scene.shop.insert([2]).await;
    scene.handled([1, 2]).await;
}

pub(super) async fn documents_arrive_as_they_are_stored(scene: Scene<'_>) {
    let payloads = [
        doc! { "$date": "2024-01-01" },
        doc! { "$date": { "$numberLong": "1" } },
        doc! { "$oid": "65a000000000000000000000" },
        doc! { "$numberLong": "12", "a.b": [{ "$binary": 1 }] },
        doc! { "$ref": "customers", "$id": 1 },
        doc! { "small": 1_i64, "whole": 1.0, "least": Bson::MinKey, "": null },
    ];
    let orders = Vec::from_iter(
        (1..)
            .zip(payloads)
            .map(|(id, payload)| doc! { "_id": id, "payload": payload }),
    );
    let _consumer = scene.start(&json!({})).await;
    scene.insert(orders.clone()).await;
    for (order, record) in orders.iter().zip(scene.handled(1..=6).await) {
        let stored = RawDocumentBuf::try_from(order).unwrap();
        assert_eq!(record.get_document("document").unwrap(), &*stored, "{order}");
    }
}

/// The event of an update that sets this has the text twice, and so more than 16 MB.
pub(super) fn large() -> Document {
    doc! { "text": "x".repeat(9_000_000) }
}

pub(super) fn split() -> Value {
    json!({"full_document": "updateLookup", "pipeline": [{"$changeStreamSplitLargeEvent": {}}]})
}

/// Inserts order 1, makes order 2 large, and inserts order 3.
pub(super) async fn write_a_large_event(scene: &Scene<'_>) {
    scene.shop.insert([1]).await;
    scene.set(2, large()).await;
    scene.shop.insert([3]).await;
}

/// Checks that one call of a handler has got both halves of the large event.
pub(super) async fn handled_whole(scene: &Scene<'_>, orders: &[i32]) {
    let records = scene.handled(orders.to_vec()).await;
    let record = &records[orders.iter().position(|&order| order == 2).unwrap()];
    let update = &scene.recorded("updates", 1).await[0];
    for half in [record.get_document("document").unwrap(), update] {
        assert_eq!(half.get_str("text").unwrap().len(), 9_000_000);
    }
}

pub(super) async fn a_split_event_arrives_whole(scene: Scene<'_>) {
    scene.shop.insert([2]).await;
    scene.save_now().await;
    write_a_large_event(&scene).await;
    let failing = with(&split(), json!({"refuse": 2, "hook": ["stop"]}));
    scene.start(&failing).await.fails("refused").await;
    scene.handled([1]).await;
    first_fragment(&scene).await;

    let _next = scene.start(&split()).await;
    handled_whole(&scene, &[1, 2, 3]).await;
}

pub(super) async fn a_checkpoint_inside_a_split_event_repeats_it_whole(scene: Scene<'_>) {
    scene.shop.insert([2]).await;
    scene.save_now().await;
    write_a_large_event(&scene).await;
    let inside = doc! { "$set": { "resumeToken": first_fragment(&scene).await } };
    scene.shop.edit_checkpoint(inside).await;
    let _consumer = scene.start(&split()).await;
    handled_whole(&scene, &[2, 3]).await;
}

/// Checks that the checkpoint is before all fragments, and returns the position of the first.
async fn first_fragment(scene: &Scene<'_>) -> Document {
    let checkpoint = scene.shop.checkpoint(doc! {}).await;
    let pipeline = [
        doc! { "$changeStream": { "fullDocument": "updateLookup", "startAfter": checkpoint.get("resumeToken") } },
        doc! { "$changeStreamSplitLargeEvent": {} },
    ];
    let events = scene.orders.aggregate(pipeline).await.unwrap();
    let mut fragments = events.try_filter(|event| ready(event.contains_key("splitEvent")));
    let first = fragments.try_next().await.unwrap().unwrap();
    assert_eq!(
        first
            .get_document("splitEvent")
            .unwrap()
            .get_i32("fragment")
            .unwrap(),
        1
    );
    first.get_document("_id").unwrap().clone()
}

pub(super) async fn without_the_stage_the_error_names_it(scene: Scene<'_>) {
    scene.shop.insert([2]).await;
    scene.save_now().await;
    write_a_large_event(&scene).await;
    let consumer = scene.start(&json!({"full_document": "updateLookup"})).await;
    consumer.fails("$changeStreamSplitLargeEvent").await;
    scene.handled([1]).await;
    let _next = scene.start(&split()).await;
    handled_whole(&scene, &[1, 2, 3]).await;
}

/// Each save is an update of the checkpoint, which has no images.
pub(super) async fn required_images_work_on_a_database(scene: Scene<'_>) {
    let create = doc! { "create": "orders", "changeStreamPreAndPostImages": { "enabled": true } };
    scene.shop.database.run_command(create).await.unwrap();
    let settings =
        json!({"database": true, "full_document": "required", "full_document_before_change": "required"});
    let _consumer = scene.start(&settings).await;
    scene.shop.insert([1]).await;
    scene.handled([1]).await;
    scene.set(1, doc! { "status": "paid" }).await;
    scene.handled([1, 1]).await;
}

pub(super) async fn a_projection_and_a_local_read_concern_work(scene: Scene<'_>) {
    scene.shop.insert([1]).await;
    let settings = json!({
        "url": format!("{}?readConcernLevel=local", scene.shop.url),
        "pipeline": [{"$project": {"operationType": 1, "updateDescription.updatedFields.status": 1}}],
    });
    let _consumer = scene.start(&settings).await;
    scene.set(1, doc! { "status": "paid", "total": 12 }).await;
    // The event has no key, so its order counts as 0.
    scene.handled([0]).await;
    let update = &scene.recorded("updates", 1).await[0];
    assert_eq!(update.get_str("status").unwrap(), "paid");
    assert_eq!(update.get("total").unwrap(), None);
}
