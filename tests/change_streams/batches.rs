//! Batches, and the failures that only a Rust handler can have.

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex},
};

use futures_util::FutureExt;
use leasewarden::change_stream::{DeadLetters, Decision, FollowError, Follower};
use mongodb::{
    bson::{Document, doc},
    change_stream::event::ChangeStreamEvent,
};

use crate::shop::{STREAM, Shop, replica_set};

fn ids(events: &[ChangeStreamEvent<Document>]) -> Vec<i32> {
    let id = |event: &ChangeStreamEvent<Document>| event.document_key.as_ref().unwrap().get_i32("_id");
    events.iter().map(|event| id(event).unwrap()).collect()
}

/// Skips each event at its first failure, and notes its key and its error.
pub(crate) fn skipping(follower: Follower) -> (Follower, Arc<Mutex<Vec<String>>>) {
    let notes = Arc::new(Mutex::new(Vec::new()));
    let shared = notes.clone();
    let follower = follower.on_failure(async move |failure| {
        let note = format!("{}: {}", failure.key().unwrap(), failure.error());
        shared.lock().unwrap().push(note);
        Ok(Decision::Skip)
    });
    (follower, notes)
}

pub(crate) async fn each_batch_is_saved_before_the_next(shop: Shop) {
    shop.backlog(0..2500).await;
    let (follower, leadership, mut seen) = (shop.orders(), shop.lead().await, Vec::new());
    let mut largest = 0;
    let following = follower.run_batches(&leadership, async |events| {
        if seen.len() >= 1000 {
            // A crash: the next leader claims the checkpoint as it is.
            let next = i32::try_from(seen.len()).unwrap();
            shop.follow(shop.orders()).await.handles(next..2500).await;
        }
        largest = largest.max(events.len());
        seen.extend(ids(&events));
        Ok(())
    });
    assert!(matches!(following.await, Err(FollowError::Fenced)));
    assert!((2..=1000).contains(&largest), "{largest}");
    assert!(seen.iter().copied().eq((0..).take(seen.len())));
}

pub(crate) async fn a_failed_batch_is_tried_event_by_event(shop: Shop) {
    shop.backlog(0..6).await;
    let ((follower, skipped), leadership) = (skipping(shop.orders()), shop.lead().await);
    let (audit, mut calls) = (shop.collection("audit"), Vec::new());
    let following = follower.run_batches_in_transactions(&leadership, async |events, session| {
        let ids = ids(&events);
        let entries = events
            .into_iter()
            .map(|event| doc! { "inserted": event.full_document });
        audit.insert_many(entries).session(session).await?;
        calls.push(ids.clone());
        if ids.contains(&3) {
            return Err("out of stock".into());
        }
        if ids.contains(&5) {
            leadership.clone().release().await;
        }
        Ok(())
    });
    following.await.unwrap();
    assert!(
        calls.iter().any(|ids| ids.len() > 1 && ids.contains(&3)),
        "{calls:?}"
    );
    assert_eq!(*skipped.lock().unwrap(), [r#"{ "_id": 3 }: out of stock"#]);
    assert_eq!(shop.audited().await, [0, 1, 2, 4, 5]);
}

pub(crate) async fn a_panic_reaches_the_hook_and_then_the_caller(shop: Shop) {
    shop.backlog(0..2).await;
    let leadership = shop.lead().await;
    let handler = async |event| {
        assert!(ids(&[event]) != [0], "not this one");
        leadership.clone().release().await;
        Ok(())
    };
    let stopping = shop.orders().on_failure(async |_| Ok(Decision::Stop));
    let panicking = AssertUnwindSafe(stopping.run_each(&leadership, handler));
    assert!(panicking.catch_unwind().await.is_err());
    shop.checkpoint(doc! { "lastError.message": "the handler panicked: not this one" })
        .await;

    let (follower, skipped) = skipping(shop.orders());
    follower.run_each(&leadership, handler).await.unwrap();
    assert_eq!(
        *skipped.lock().unwrap(),
        [r#"{ "_id": 0 }: the handler panicked: not this one"#]
    );
}

pub(crate) async fn a_replay_goes_on_after_a_panic(shop: Shop) {
    shop.backlog(0..3).await;
    let (leadership, letters) = (shop.lead().await, DeadLetters::new(&shop.database));
    let stored = letters.clone();
    let follower = shop.orders().on_failure(async move |failure| {
        stored.store(&failure).await?;
        Ok(Decision::Skip)
    });
    let following = follower.run_each(&leadership, async |event| {
        if ids(&[event]) != [2] {
            return Err("not yet".into());
        }
        leadership.clone().release().await;
        Ok(())
    });
    following.await.unwrap();

    let mut replayed = Vec::new();
    let left = letters.replay(STREAM, async |event| {
        let id = ids(&[event])[0];
        assert!(id != 0, "not this one");
        replayed.push(id);
        Ok(())
    });
    assert_eq!(left.await.unwrap(), 1);
    assert_eq!(replayed, [1]);
    let letter = shop
        .collection("_leasewarden_dead_letters")
        .find_one(doc! {})
        .await;
    let letter = letter.unwrap().unwrap();
    assert_eq!(
        letter.get_str("error").unwrap(),
        "the handler panicked: not this one"
    );
}

#[tokio::test]
async fn a_batch_that_mongodb_sheds_comes_again_as_a_batch() {
    let mongo = replica_set(&[]).await;
    let shop = Shop::new(&mongo, "shop").await;
    shop.backlog(0..6).await;
    let labels = ["SystemOverloadedError"];
    let data = doc! { "failCommands": ["insert"], "errorCode": 463, "errorLabels": labels.as_slice() };
    let fault = doc! { "configureFailPoint": "failCommand", "mode": { "times": 6 }, "data": data };
    mongo.members[0].run_command(fault).await.unwrap();

    let (follower, leadership, mut calls) = (shop.orders(), shop.lead().await, Vec::new());
    let following = follower.run_batches(&leadership, async |events| {
        calls.push(ids(&events));
        shop.collection("audit").insert_one(doc! {}).await?;
        leadership.clone().release().await;
        Ok(())
    });
    following.await.unwrap();
    assert_eq!(calls, vec![Vec::from_iter(0..6); 7]);
}
