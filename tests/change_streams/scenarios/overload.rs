//! Rows for a server that sheds load. Each has a server of its own, because a server has only one failpoint for commands.

use leasewarden_harness::{Mongo, eventually_within};
use mongodb::bson::{Bson, doc};
use serde_json::{Value, json};

use super::{
    scene::{LIMIT, Scene, with},
    shop::replica_set,
};

/// More than the driver's own retries, times the follower's five attempts.
const REFUSALS: i32 = 16;

/// Lets the server refuse the consumers' next commands of these kinds, as its rate limiter does. Returns the count so far.
async fn shed(mongo: &Mongo, commands: &[&str], mode: impl Into<Bson>) -> i64 {
    let labels = ["SystemOverloadedError", "RetryableError"];
    let data = doc! { "failCommands": commands, "errorCode": 462, "errorLabels": labels.as_slice(), "appName": "shed" };
    let fault = doc! { "configureFailPoint": "failCommand", "mode": mode.into(), "data": data };
    let reply = mongo.members[0].run_command(fault).await.unwrap();
    reply.get("count").unwrap().to_string().parse().unwrap()
}

/// Runs `action` under an overload, which ends after [`REFUSALS`].
async fn during_overload<T>(mongo: &Mongo, commands: &[&str], action: impl Future<Output = T>) -> T {
    let before = shed(mongo, commands, doc! { "times": REFUSALS }).await;
    let result = action.await;
    eventually_within(LIMIT, ("all were refused", commands), async || {
        let count = before + i64::from(REFUSALS);
        let wait = doc! { "waitForFailPoint": "failCommand", "timesEntered": count, "maxTimeMS": 1000 };
        mongo.members[0].run_command(wait).await.ok()
    })
    .await;
    result
}

fn shed_settings(scene: &Scene<'_>, more: Value) -> Value {
    with(&json!({"url": format!("{}?appName=shed", scene.shop.url)}), more)
}

pub(super) async fn an_overload_costs_no_event_and_no_attempt(scene: Scene<'_>) {
    let mongo = replica_set(&[]).await;
    let scene = scene.on(&mongo).await;
    scene.save_now().await;
    let settings = shed_settings(
        &scene,
        json!({"hook": ["stop"], "as_text": scene.in_transactions}),
    );
    let commands: &[&[&str]] = match scene.in_transactions {
        true => &[
            &["insert", "abortTransaction"],
            &["commitTransaction"],
            &["update"],
        ],
        false => &[
            &["insert"],
            &["getMore"],
            &["update", "findAndModify", "aggregate"],
        ],
    };
    let consumer = scene.spawn(&settings).await;
    for (order, commands) in (1..).zip(commands) {
        during_overload(&mongo, commands, scene.shop.insert([order])).await;
        scene.recorded("handler", order as usize).await;
    }
    scene.shop.insert([4]).await;
    let orders = async || {
        let records = scene.recorded("handler", 1).await;
        Vec::from_iter(records.iter().map(|record| record.get_i32("order").unwrap()))
    };
    eventually_within(LIMIT, "it goes on", async || orders().await.contains(&4)).await;
    consumer.stop().await;
    let mut handled = orders().await;
    // Without transactions, the events of a refused save come again.
    if !scene.in_transactions {
        handled.sort_unstable();
        handled.dedup();
    }
    assert_eq!(handled, [1, 2, 3, 4]);
    assert_eq!(scene.recorded("hook", 0).await, []);
}

pub(super) async fn an_overload_in_a_hook_is_retried(scene: Scene<'_>) {
    let mongo = replica_set(&[]).await;
    let scene = scene.on(&mongo).await;
    let settings = shed_settings(
        &scene,
        json!({"rebuild": "finish", "refuse": 2, "hook": ["skip"]}),
    );
    // Both hooks insert a record.
    let consumer = during_overload(&mongo, &["insert"], scene.spawn(&settings)).await;
    scene.shop.checkpoint(doc! {}).await;
    during_overload(&mongo, &["insert"], scene.shop.insert(2..=3)).await;
    scene.handled([3]).await;
    consumer.stop().await;
    assert_eq!(scene.recorded("hook", 1).await.len(), 1);
}

pub(super) async fn an_overload_that_hides_the_server_is_retried(scene: Scene<'_>) {
    let mongo = replica_set(&[]).await;
    let scene = scene.on(&mongo).await;
    scene.save_now().await;
    scene.shop.insert([1]).await;
    shed(&mongo, &["hello", "isMaster"], "alwaysOn").await;
    let url = format!("{}?appName=shed&serverSelectionTimeoutMS=6000", scene.shop.url);
    let mut consumer = scene.spawn(&json!({"url": url})).await;
    eventually_within(LIMIT, "it outlasts the search for a server", async || {
        let log = consumer.0.stderr();
        assert!(consumer.0.is_running(), "{log}");
        log.matches("starts again").count() >= 5
    })
    .await;
    shed(&mongo, &["hello"], "off").await;
    scene.handled([1]).await;
}
