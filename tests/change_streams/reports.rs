//! Situations from public reports about other tools that follow change streams.

use leasewarden::change_stream::{DeadLetters, Decision};
use leasewarden_harness::within;
use mongodb::bson::{Bson, Document, doc};

use crate::shop::{STREAM, Shop, replica_set};

#[tokio::test]
async fn a_follower_of_mongodb_copes_with_what_others_have_reported() {
    let mongo = replica_set(&[]).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    each_kind_of_key_fits_a_dead_letter(shop("keys").await).await;
    expanded_events_can_be_turned_off(shop("expanded").await).await;
}

/// https://github.com/airbytehq/airbyte/issues/34640
async fn each_kind_of_key_fits_a_dead_letter(shop: Shop) {
    shop.follow(shop.orders()).await.stop().await;
    let deepest = (0..179).fold(Bson::Null, |inner, _| doc! { "a": inner }.into());
    let keys = [2.0.into(), "text".into(), Bson::MinKey, deepest].map(|id| doc! { "_id": id });
    shop.collection("orders").insert_many(&keys).await.unwrap();

    let (letters, leadership) = (DeadLetters::new(&shop.database), shop.lead().await);
    let follower = shop.orders().on_failure(async move |failure| {
        letters.store(&failure).await?;
        let is_last = failure.key().unwrap().get_document("_id").is_ok();
        Ok(if is_last { Decision::Stop } else { Decision::Skip })
    });
    let refusing = follower.run_each(&leadership, async |_| Err("refused".into()));
    let error = within("it gets to the last key", refusing).await.unwrap_err();

    let (letters, mut replayed) = (DeadLetters::new(&shop.database), Vec::new());
    let replay = letters.replay::<Document>(STREAM, async |event| {
        replayed.extend(event.document_key);
        Ok(())
    });
    assert_eq!(replay.await.unwrap(), 0);
    assert!(replayed == keys, "{error}");
}

/// https://github.com/PeerDB-io/peerdb/issues/3246
async fn expanded_events_can_be_turned_off(shop: Shop) {
    shop.stop_at_an_expanded_event().await;
    shop.insert([0]).await;
    let mut running = shop.follow(shop.orders()).await;
    running.handles([0]).await;
    running.stop().await;
}
