//! Situations from public reports about other tools that follow change streams.

use std::sync::Arc;

use leasewarden::{
    change_stream::{DeadLetters, Decision, FollowError, Follower},
    lock::InMemoryLockService,
};
use leasewarden_harness::{Mongo, SecuredMongo, within};
use mongodb::{
    Client, ServerType,
    bson::{Bson, Document, doc},
    event::{EventHandler, command::CommandEvent},
    options::{ChangeStreamOptions, ClientOptions, SelectionCriteria},
};
use tokio::sync::watch;

use crate::shop::{STREAM, Shop, add_secondary, replica_set};

#[tokio::test]
async fn a_follower_of_mongodb_copes_with_what_others_have_reported() {
    let mongo = replica_set(&[]).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    each_kind_of_key_fits_a_dead_letter(shop("keys").await).await;
    expanded_events_can_be_turned_off(shop("expanded").await).await;
    a_fault_of_the_server_is_not_that_of_an_event(&mongo, shop("faulty").await).await;
    a_secondary_that_lags_is_not_another_source(&mongo, shop("lagging").await).await;
}

/// https://github.com/PeerDB-io/peerdb/pull/4166. The limit applies only to a user who has logged in, and not to root.
#[tokio::test]
async fn the_default_time_limit_of_mongodb_does_not_end_a_long_search() {
    let mongo = SecuredMongo::replica_set().await;
    let actions = ["find", "changeStream", "insert", "update"];
    let privilege = doc! { "resource": { "db": "shop", "collection": "" }, "actions": actions.as_slice() };
    let url = mongo.user("follower", &[privilege]).await;
    let shop = Shop {
        database: mongo.root.database("shop"),
        url,
        locks: InMemoryLockService::new(),
    };
    shop.backlog([0]).await;
    let limit = doc! { "defaultMaxTimeMS": { "readOperations": 500 } };
    mongo.admin(doc! { "setClusterParameter": limit }).await;

    let client = Client::with_uri_str(&shop.url).await.unwrap();
    let slow = doc! { "body": "function() { sleep(1000); return true }", "args": [], "lang": "js" };
    let follower = Follower::collection(&client.database("shop").collection("orders"))
        .pipeline([doc! { "$match": { "$expr": { "$function": slow } } }]);
    shop.follow(follower).await.handles([0]).await;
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

/// https://github.com/PeerDB-io/peerdb/pull/4189
async fn a_fault_of_the_server_is_not_that_of_an_event(mongo: &Mongo, shop: Shop) {
    shop.backlog(0..10).await;
    let data = doc! { "failCommands": ["getMore"], "errorCode": 40 };
    let fault = |mode| doc! { "configureFailPoint": "failCommand", "mode": mode, "data": &data };
    mongo.members[0].run_command(fault("alwaysOn")).await.unwrap();
    let (options, leadership) = (ChangeStreamOptions::builder().batch_size(1), shop.lead().await);
    let follower = shop.orders().options(options.build());
    let error = within("it fails", follower.run_each(&leadership, async |_| Ok(()))).await;
    assert!(matches!(error, Err(FollowError::Mongo(_))), "{error:?}");
    mongo.members[0].run_command(fault("off")).await.unwrap();
}

async fn a_secondary_that_lags_is_not_another_source(mongo: &Mongo, shop: Shop) {
    let second = add_secondary(mongo).await;
    let secondary = &second.members[0];
    let pause = |mode| doc! { "configureFailPoint": "rsSyncApplyStop", "mode": mode };
    secondary.run_command(pause("alwaysOn")).await.unwrap();
    let mut running = shop.follow(shop.orders()).await;
    shop.insert([0]).await;
    running.handles([0]).await;
    running.stop().await;
    shop.insert([1]).await;

    // The primary refuses to resume at an event that the pipeline drops. The next request goes to the secondary.
    let (refusal, has_refused) = watch::channel(false);
    let (reply, mut has_replied) = watch::channel(false);
    let mut options = ClientOptions::parse(format!("{}?replicaSet=shop", shop.url))
        .await
        .unwrap();
    options.command_event_handler = Some(EventHandler::callback(move |event| match event {
        CommandEvent::Failed(_) => _ = refusal.send_replace(true),
        CommandEvent::Succeeded(event) if event.command_name == "aggregate" && *refusal.borrow() => {
            _ = reply.send_replace(true)
        }
        _ => {}
    }));
    let choice = SelectionCriteria::Predicate(Arc::new(move |server| {
        let role = if *has_refused.borrow() {
            ServerType::RsSecondary
        } else {
            ServerType::RsPrimary
        };
        server.server_type() == role
    }));
    let orders = Client::with_options(options)
        .unwrap()
        .database("lagging")
        .collection("orders");
    let follower = Follower::collection(&orders)
        .pipeline([doc! { "$match": { "documentKey._id": 1 } }])
        .options(ChangeStreamOptions::builder().selection_criteria(choice).build());
    let mut running = shop.follow(follower).await;
    within("the secondary replies", has_replied.wait_for(|yes| *yes))
        .await
        .unwrap();
    secondary.run_command(pause("off")).await.unwrap();
    running.handles([1]).await;
}
