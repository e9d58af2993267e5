//! What `leasewarden checkpoint` says about dead letters.

use leasewarden::change_stream::{DeadLetters, Decision, HandlerError};
use leasewarden_harness::within;
use mongodb::{
    bson::{Document, doc},
    change_stream::event::ChangeStreamEvent,
};
use serde_json::json;

use super::{run, shown};
use crate::shop::{Shop, request_stop};

async fn handle(_: ChangeStreamEvent<Document>) -> Result<(), HandlerError> {
    Ok(())
}

/// Each letter is stored twice: beside the checkpoint, and `apart` from it.
pub(super) async fn it_counts_dead_letters_and_shows_their_replay(shop: Shop, apart: Shop) {
    shop.backlog(0..=7).await;
    let (places, leadership) = (
        [&shop, &apart].map(|shop| DeadLetters::new(&shop.database)),
        shop.lead().await,
    );
    let follower = shop.orders().on_failure(async move |failure| {
        places[0].store(&failure).await?;
        places[1].store(&failure).await?;
        Ok(Decision::Skip)
    });
    let following = follower.run_each(&leadership, async |event| {
        if event.document_key != Some(doc! { "_id": 7 }) {
            return Err("the target is down".into());
        }
        request_stop(&leadership);
        Ok(())
    });
    within("it gets to the last order", following).await.unwrap();
    let of_another_stream = doc! { "_id": { "stream": "audit2", "position": "82", "part": 0 } };
    let stored = shop.collection("_leasewarden_dead_letters");
    stored.insert_one(of_another_stream).await.unwrap();

    let letters = shown(&shop).await["deadLetters"].take();
    assert_eq!(json!([letters["count"], letters["incomplete"]]), json!([7, 0]));
    assert!(letters["oldest"].is_string(), "{letters}");
    let [rust, python] = ["rust", "python"].map(|language| letters["replay"][language].as_str().unwrap());
    let text = run(&shop, &[]).await.success();
    let query =
        r#"db.getSiblingDB("letters").getCollection("_leasewarden_dead_letters").find({stream: "audit"}"#;
    for part in ["Dead letters: 7\n", query, rust, python] {
        assert!(text.contains(part), "{text}");
    }
    let text = run(&apart, &[]).await.success();
    assert!(
        text.contains("Checkpoint:   none in this database\nDead letters: 7\n"),
        "{text}"
    );
    let found = shown(&apart).await;
    assert_eq!(
        json!([found["deadLetters"]["count"], found["position"]]),
        json!([7, null])
    );
    for change in ["--skip", "--from-now", "--rebuild", "--keep-position"] {
        run(&apart, &[change, "--yes"])
            .await
            .assert(1, "has no checkpoint");
    }

    // `tests/interop` runs the call in Python.
    let client = shop.database.client();
    #[rustfmt::skip]
    let left = DeadLetters::new(&client.database("letters")).replay("audit", handle).await;
    assert!(
        include_str!("letters.rs").contains(&format!("let left = {rust};")),
        "{rust}"
    );
    assert_eq!(left.unwrap(), 0);
    let none = json!({"count": 0, "incomplete": 0, "oldest": null, "replay": null});
    assert_eq!(shown(&shop).await["deadLetters"], none);
}
