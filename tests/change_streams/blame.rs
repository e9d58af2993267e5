//! Only an event that is at fault reaches the failure hook, and none is too strange for a dead letter.

use leasewarden::change_stream::{DeadLetters, Decision, Follower};
use mongodb::{
    bson::{Document, doc},
    options::{ChangeStreamOptions, FullDocumentBeforeChangeType},
};
use serde::{Deserialize, Deserializer};

use crate::{batches::skipping, shop::Shop};

pub(crate) async fn an_expression_that_fails_on_one_key_costs_no_other_event(shop: Shop) {
    shop.backlog([2, 1, 0]).await;
    // The filter drops this event, so its missing image does not matter.
    let update = doc! { "$set": { "paid": true } };
    shop.collection("orders")
        .update_one(doc! { "_id": 1 }, update)
        .await
        .unwrap();
    shop.insert([3, 4]).await;
    let expression =
        doc! { "$and": [{ "$eq": ["$operationType", "insert"] }, { "$divide": [1, "$documentKey._id"] }] };
    let options =
        ChangeStreamOptions::builder().full_document_before_change(FullDocumentBeforeChangeType::Required);
    let follower = shop
        .orders()
        .pipeline([doc! { "$match": { "$and": [{ "$expr": expression }] } }]);
    let (follower, skipped) = skipping(follower.options(options.build()));
    shop.follow(follower).await.handles([2, 1, 3, 4]).await;
    let skipped = skipped.lock().unwrap();
    assert!(
        matches!(&skipped[..], [note] if note.starts_with(r#"{ "_id": 0 }"#)),
        "{skipped:?}"
    );
}

pub(crate) async fn an_event_that_fails_during_a_stop_is_not_skipped(shop: Shop) {
    shop.backlog([0]).await;
    let ((follower, skipped), leadership) = (skipping(shop.orders()), shop.lead().await);
    let stopping = follower.run_each(&leadership, async |_| {
        leadership.clone().release().await;
        Err("the producer is closed".into())
    });
    stopping.await.unwrap();
    assert!(skipped.lock().unwrap().is_empty());
    shop.follow(shop.orders()).await.handles([0]).await;
}

pub(crate) async fn a_huge_key_and_a_panic_in_decoding_give_a_dead_letter(shop: Shop) {
    struct Order;
    impl<'de> Deserialize<'de> for Order {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            assert!(
                Document::deserialize(deserializer)?.get_i32("_id").is_ok(),
                "no number"
            );
            Ok(Self)
        }
    }
    shop.backlog([0]).await;
    let orders = shop.collection("orders");
    orders
        .insert_one(doc! { "_id": { "a": "x".repeat(2000) } })
        .await
        .unwrap();
    shop.insert([1]).await;
    let (letters, leadership) = (DeadLetters::new(&shop.database), shop.lead().await);
    let follower =
        Follower::collection(&orders.clone_with_type::<Order>()).on_failure(async move |failure| {
            letters.store(&failure).await?;
            Ok(Decision::Skip)
        });
    let following = follower.run_each(&leadership, async |event| {
        if event.document_key == Some(doc! { "_id": 1 }) {
            leadership.clone().release().await;
        }
        Ok(())
    });
    following.await.unwrap();
    let letters = shop.collection("_leasewarden_dead_letters");
    let filter = doc! { "error": { "$regex": "no number" }, "documentKey": { "$exists": false } };
    assert_eq!(letters.count_documents(filter).await.unwrap(), 1);
}

/// Its failpoint would disturb other cases.
pub(crate) async fn a_commit_whose_second_try_is_refused_is_not_repeated(shop: Shop) {
    shop.backlog(0..2).await;
    let (follower, leadership, mut calls) = (shop.orders(), shop.lead().await, 0);
    let following = follower.run_in_transactions(&leadership, async |event, session| {
        let entry = doc! { "inserted": event.full_document };
        shop.collection("audit")
            .insert_one(entry)
            .session(&mut *session)
            .await?;
        calls += 1;
        if calls > 1 {
            leadership.clone().release().await;
            return Ok(());
        }
        // This stands for a first try whose reply is lost.
        session.commit_transaction().await?;
        let fault = doc! {
            "configureFailPoint": "failCommand",
            "mode": { "times": 1 },
            "data": { "failCommands": ["commitTransaction"], "errorCode": 11601 },
        };
        shop.database
            .client()
            .database("admin")
            .run_command(fault)
            .await?;
        Ok(())
    });
    following.await.unwrap();
    assert_eq!(shop.audited().await, [0, 1]);
}
