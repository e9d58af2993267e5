//! Runs the commands that the errors of a follower name. The stream must go on, and lose just what the command has said.

use std::sync::{Arc, Mutex};

use leasewarden::change_stream::{Decision, FollowError, Follower};
use leasewarden_harness::{eventually, within};
use mongodb::{
    bson::{Document, Timestamp, doc},
    options::{ChangeStreamOptions, FullDocumentType},
};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{join, select};

use super::{replica_set_without_time_limits, run, shown};
use crate::shop::{Running, SMALL_OPLOG, STREAM, Shop};

/// The handler of [`handled_until`] fails on the order with this id.
const REFUSED: i32 = 13;

/// Runs the command from the text of the error that has this option. Returns its warnings.
async fn follow_advice(shop: &Shop, error: &FollowError, option: &str) -> String {
    let text = error.to_string();
    let quoted = text.split('`').skip(1).step_by(2);
    let mut commands = quoted.filter_map(|quoted| quoted.strip_prefix("leasewarden checkpoint "));
    let command = commands.find(|command| command.ends_with(option)).expect(&text);
    let (stream, options) = command.split_once(' ').unwrap();
    assert_eq!(stream, STREAM, "{text}");
    let printed = run(shop, &Vec::from_iter(options.split(' ').chain(["--yes"]))).await;
    assert_eq!(printed.code(), Some(0), "{printed}");
    printed.stderr
}

/// Starts a leader. Returns the orders that it has handled up to `last`, or up to its error.
async fn handled_until<T: DeserializeOwned + Send + Sync + 'static>(
    shop: &Shop,
    follower: &Follower<T>,
    last: i32,
) -> (Vec<i32>, Option<FollowError>) {
    let (leadership, handled) = (shop.lead().await, Mutex::new(Vec::new()));
    let following = follower.run_each(&leadership, async |event| {
        match event.document_key.and_then(|key| key.get_i32("_id").ok()) {
            Some(REFUSED) => return Err("no such customer".into()),
            id => handled.lock().unwrap().extend(id),
        }
        Ok(())
    });
    let error = select! {
        ended = within("it fails", following) => ended.err(),
        () = eventually(("it handles", last), async || handled.lock().unwrap().contains(&last)) => None,
    };
    (handled.into_inner().unwrap(), error)
}

async fn fails<T: DeserializeOwned + Send + Sync + 'static>(
    shop: &Shop,
    follower: &Follower<T>,
    after: &[i32],
) -> FollowError {
    let (handled, error) = handled_until(shop, follower, -1).await;
    assert_eq!(handled, after, "{error:?}");
    error.unwrap()
}

async fn goes_on<T: DeserializeOwned + Send + Sync + 'static>(
    shop: &Shop,
    follower: &Follower<T>,
    with: &[i32],
) {
    let (handled, error) = handled_until(shop, follower, with[with.len() - 1]).await;
    assert_eq!(handled, with, "{error:?}");
}

/// Makes the pauses of the default hook unnecessary.
fn stopping<T: DeserializeOwned + Send + Sync + 'static>(follower: Follower<T>) -> Follower<T> {
    follower.on_failure(async |_| Ok(Decision::Stop))
}

#[track_caller]
fn assert_loses(warnings: &str, shop: &Shop, operation: &str, id: i32) {
    let database = shop.database.name();
    let event =
        format!(r#"never be handled: {operation} in {database}.orders with the key {{ "_id": {id} }}"#);
    assert!(warnings.contains(&event), "{warnings}");
}

#[tokio::test]
async fn the_advice_of_each_error_helps_a_stream_of_mongodb() {
    let mongo = replica_set_without_time_limits(SMALL_OPLOG).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    // First, because the oplog is large afterwards.
    let (in_the_past, rebuilt, lost) = (shop("past").await, shop("rebuilt").await, shop("lost").await);
    join!(in_the_past.backlog([0]), rebuilt.backlog([0]));
    lost.lose_history().await;
    let start = Timestamp {
        time: 1,
        increment: 0,
    };
    let start = ChangeStreamOptions::builder().start_at_operation_time(Some(start));
    join!(
        an_error_of_the_handler(shop("handler").await),
        async {
            lost_history(lost, ChangeStreamOptions::default()).await;
            lost_history(in_the_past, start.build()).await;
            lost_history_with_a_rebuild_hook(rebuilt).await;
            a_stale_token(shop("stale").await).await;
            an_error_of_the_failure_hook(shop("hook").await).await;
            a_follower_that_runs_is_rebuilt_on_request(shop("running").await).await;
        },
        async {
            an_event_that_cannot_be_decoded(shop("undecodable").await).await;
            an_event_that_is_too_large(shop("large").await).await;
            a_drop(shop("dropped").await, None).await;
            a_drop_with_a_rebuild_hook(shop("replaced").await).await;
            a_drop(
                shop("hidden").await,
                Some(doc! { "$match": { "operationType": "insert" } }),
            )
            .await;
        },
        async {
            for option in ["--from-now", "--rebuild", "--keep-position"] {
                let copy = Shop::new(&mongo, &format!("copy{option}")).await;
                a_copied_checkpoint(Shop::new(&mongo, &format!("first{option}")).await, copy, option).await;
            }
        },
    );
}

async fn an_error_of_the_handler(shop: Shop) {
    // One transaction, so that all three have the same time.
    shop.backlog([0]).await;
    let mut session = shop.database.client().start_session().await.unwrap();
    session.start_transaction().await.unwrap();
    let (orders, three) = (
        shop.collection("orders"),
        [1, REFUSED, 2].map(|id| doc! { "_id": id }),
    );
    orders.insert_many(three).session(&mut session).await.unwrap();
    session.commit_transaction().await.unwrap();

    let error = fails(&shop, &shop.orders(), &[0, 1]).await;
    assert_loses(
        &follow_advice(&shop, &error, "--skip").await,
        &shop,
        "insert",
        REFUSED,
    );
    goes_on(&shop, &shop.orders(), &[2]).await;
}

async fn an_error_of_the_failure_hook(shop: Shop) {
    shop.backlog([0, REFUSED, 1]).await;
    let follower = shop
        .orders()
        .on_failure(async |_| Err("the queue is full".into()));
    let error = fails(&shop, &follower, &[0]).await;
    assert_loses(
        &follow_advice(&shop, &error, "--skip").await,
        &shop,
        "insert",
        REFUSED,
    );
    goes_on(&shop, &follower, &[1]).await;
}

async fn an_event_that_cannot_be_decoded(shop: Shop) {
    #[derive(Deserialize)]
    struct Order {
        #[serde(rename = "total")]
        _total: Option<i32>,
    }
    shop.backlog([0]).await;
    shop.collection("orders")
        .insert_one(doc! { "_id": 1, "total": "12" })
        .await
        .unwrap();
    shop.insert([2]).await;
    let follower = stopping(Follower::collection(&shop.database.collection::<Order>("orders")));
    let error = fails(&shop, &follower, &[0]).await;
    assert_loses(&follow_advice(&shop, &error, "--skip").await, &shop, "insert", 1);
    goes_on(&shop, &follower, &[2]).await;
}

async fn an_event_that_is_too_large(shop: Shop) {
    shop.insert([1]).await;
    shop.backlog([0]).await;
    let large = doc! { "$set": { "text": "x".repeat(9_000_000) } };
    shop.collection("orders")
        .update_one(doc! { "_id": 1 }, large)
        .await
        .unwrap();
    shop.insert([2]).await;
    let lookup = ChangeStreamOptions::builder().full_document(Some(FullDocumentType::UpdateLookup));
    let follower = stopping(shop.orders().options(lookup.build()));
    let error = fails(&shop, &follower, &[0]).await;
    assert_loses(&follow_advice(&shop, &error, "--skip").await, &shop, "update", 1);
    goes_on(&shop, &follower, &[2]).await;
}

async fn a_drop(shop: Shop, stage: Option<Document>) {
    shop.backlog([0]).await;
    shop.collection("orders").drop().await.unwrap();
    shop.insert([1]).await;
    let follower = shop.orders().pipeline(stage);
    let error = fails(&shop, &follower, &[0]).await;
    let warnings = follow_advice(&shop, &error, "--skip").await;
    for text in [
        "without delete events",
        "no insert events",
        "use --rebuild instead",
        "may pause for a minute",
    ] {
        assert!(warnings.contains(text), "{warnings}");
    }
    goes_on(&shop, &follower, &[1]).await;
}

async fn lost_history(shop: Shop, options: ChangeStreamOptions) {
    let follower = shop.orders().options(options);
    let error = fails(&shop, &follower, &[]).await;
    assert!(matches!(error, FollowError::HistoryLost(_)), "{error}");
    let time = async || {
        shown(&shop).await["position"]["time"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let from = time().await;
    shop.insert([1]).await;
    let warnings = follow_advice(&shop, &error, "--from-now").await;
    assert!(
        warnings.contains(&format!("the events from {from} to {}", time().await)),
        "{warnings}"
    );
    shop.insert([2]).await;
    goes_on(&shop, &follower, &[2]).await;
}

/// Adds a rebuild hook that inserts the order 100, which must then come as an event. Returns how often it has run, too.
fn rebuilding(shop: &Shop, follower: Follower) -> (Follower, Arc<Mutex<u32>>) {
    let (orders, runs) = (shop.collection("orders"), Arc::new(Mutex::new(0)));
    let counted = runs.clone();
    let follower = follower.rebuild(async move |_| {
        *counted.lock().unwrap() += 1;
        orders.insert_one(doc! { "_id": 100 }).await?;
        Ok(())
    });
    (follower, runs)
}

async fn lost_history_with_a_rebuild_hook(shop: Shop) {
    let (follower, runs) = rebuilding(&shop, shop.orders());
    let error = fails(&shop, &follower, &[]).await;
    let warnings = follow_advice(&shop, &error, "--rebuild").await;
    assert!(warnings.contains("until the rebuild begins"), "{warnings}");
    assert!(shown(&shop).await["rebuild"].is_object());
    shop.insert([1]).await;
    goes_on(&shop, &follower, &[100]).await;
    assert_eq!(*runs.lock().unwrap(), 1);
    assert!(shown(&shop).await["rebuild"].is_null());
}

async fn a_drop_with_a_rebuild_hook(shop: Shop) {
    shop.backlog([0]).await;
    shop.collection("orders").drop().await.unwrap();
    let (follower, runs) = rebuilding(&shop, shop.orders());
    let error = fails(&shop, &follower, &[0]).await;
    follow_advice(&shop, &error, "--rebuild").await;
    goes_on(&shop, &follower, &[100]).await;
    assert_eq!(*runs.lock().unwrap(), 1);
}

async fn a_follower_that_runs_is_rebuilt_on_request(shop: Shop) {
    shop.follow(shop.orders()).await.stop().await;
    let (follower, runs) = rebuilding(&shop, shop.orders());
    let _running = shop.follow(follower).await;
    run(&shop, &["--rebuild", "--yes"]).await.success();
    // It notices at its next save, which takes longer on a quiet stream.
    shop.insert([0]).await;
    eventually("the rebuild has ended", async || {
        shown(&shop).await["rebuild"].is_null()
    })
    .await;
    assert_eq!(*runs.lock().unwrap(), 1);
}

async fn a_stale_token(shop: Shop) {
    shop.backlog(0..3).await;
    shop.edit_checkpoint(doc! { "$set": { "token": 1_800_000_000_000_i64 } })
        .await;
    let error = Running::start(shop.orders(), shop.lead().await).error().await;
    follow_advice(&shop, &error, "--keep-position").await;
    goes_on(&shop, &shop.orders(), &[0, 1, 2]).await;
}

async fn a_copied_checkpoint(shop: Shop, copy: Shop, option: &str) {
    shop.backlog([0]).await;
    let (checkpoints, stored) = (
        copy.collection("_leasewarden_checkpoints"),
        shop.checkpoint(doc! {}).await,
    );
    checkpoints.insert_one(stored).await.unwrap();
    let without_hook = shop.orders().checkpoint_in(&copy.database);
    let (follower, runs) = rebuilding(&shop, without_hook.clone());
    let error = fails(&shop, &follower, &[]).await;
    assert_eq!(shown(&copy).await["foreign"], true, "{error}");
    let warnings = follow_advice(&copy, &error, option).await;
    shop.insert([1]).await;
    let (says, handles): (_, &[i32]) = match option {
        "--from-now" => ("the events from", &[1]),
        "--keep-position" => ("this checkpoint is a copy", &[0, 1]),
        _ => {
            assert_eq!(
                fails(&shop, &without_hook, &[]).await.to_string(),
                error.to_string()
            );
            ("until the rebuild begins", &[100])
        }
    };
    assert!(warnings.contains(says), "{warnings}");
    goes_on(&shop, &follower, handles).await;
    assert_eq!(*runs.lock().unwrap(), u32::from(option == "--rebuild"));
    assert_eq!(shown(&copy).await["foreign"], false);
}
