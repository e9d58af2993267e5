//! Rows in which the way to a dead letter takes longer than the watchdog allows for one step. A consumer leads once, so a stall ends it.

use std::time::Duration;

use leasewarden_harness::eventually_within;
use serde_json::json;
use tokio::time::sleep;

use super::{
    failures::{the_letter, three_orders},
    scene::{LIMIT, Scene},
};

/// In seconds. No step takes more than half of it, and the rest is for a busy machine.
pub(super) const WATCHDOG: u64 = 12;

pub(super) async fn the_watchdog_spares_slow_attempts_but_not_a_hang(scene: Scene<'_>) {
    three_orders(&scene).await;
    scene.shop.insert([4]).await;
    let settings = json!({"watchdog": WATCHDOG, "refuse": 2, "slow": 2, "dead_letters": true, "hang": 4});
    let consumer = scene.start(&settings).await;
    scene.handled([1, 3]).await;
    eventually_within(LIMIT, "it stalls", async || {
        consumer.0.stderr().contains("no progress")
    })
    .await;
    let letter = the_letter(&scene, 1).await;
    assert_eq!(letter.get("attempts").unwrap().to_string(), "5");
}

pub(super) async fn the_watchdog_spares_a_slow_hook_and_its_pause(scene: Scene<'_>) {
    three_orders(&scene).await;
    let settings =
        json!({"watchdog": WATCHDOG, "refuse": 2, "slow": WATCHDOG / 2, "hook": ["outwait", "store"]});
    let _consumer = scene.start(&settings).await;
    scene.handled([1, 3]).await;
    the_letter(&scene, 1).await;
}

/// The server fails three times or more before the follower knows on which event.
pub(super) async fn the_watchdog_spares_the_search_for_a_bad_event(scene: Scene<'_>) {
    scene.save_now().await;
    scene.shop.insert(2..=3).await;
    let body = "function(order) { if (order == 2) { sleep(4000); throw 'bad order' } return true }";
    let slow = json!({"$function": {"body": body, "args": ["$documentKey._id"], "lang": "js"}});
    let settings =
        json!({"watchdog": WATCHDOG, "pipeline": [{"$match": {"$expr": slow}}], "hook": ["store"]});
    let _consumer = scene.start(&settings).await;
    scene.handled([3]).await;

    scene.spawn(&json!({"replay": true})).await.leaves(1).await;
    let shown = scene.checkpoint(&[]).await;
    assert!(
        shown.contains("Incomplete: 1.") && !shown.contains("Replay:"),
        "{shown}"
    );
}

pub(super) async fn a_quiet_stream_shows_its_skips_and_its_lag_and_does_not_stall(scene: Scene<'_>) {
    let settings = json!({"watchdog": WATCHDOG, "ttl": 20, "fail_every": 1, "hook": ["skip"]});
    let consumer = scene.start(&settings).await;
    scene.shop.insert(1..=10).await;
    scene.recorded("hook", 10).await;
    sleep(Duration::from_secs(WATCHDOG + 1)).await;
    eventually_within(LIMIT, "the skips and the lag show", async || {
        let status = scene.leasewarden(&["status", "-owide"]).await;
        let shows = status.contains("skips all its events")
            && status.contains("Skipped 10 events")
            && !status.contains("<none>");
        shows.then_some(()).ok_or(status)
    })
    .await;
    consumer.stop().await;
}
