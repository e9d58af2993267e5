//! The follower of a change stream in Python: the table of scenarios, and `examples/follow.py`, also on a checkpoint of the library.

#[path = "../../change_streams/faults.rs"]
mod faults;
mod guide;
mod parts;
#[path = "../../change_streams/replicas.rs"]
#[allow(dead_code, reason = "`tests/change_streams` uses the rest")]
mod replicas;
#[path = "../../change_streams/scenarios/mod.rs"]
mod scenarios;
#[path = "../../change_streams/shop.rs"]
#[allow(dead_code, reason = "`tests/change_streams` uses the rest")]
mod shop;

use leasewarden_harness::{eventually_within, output};
use mongodb::bson::{Document, doc};

use self::{
    faults::miss_no_event,
    replicas::{Deployment, Program},
    shop::{PATIENCE, Shop, replica_set, with_open_transaction},
};

#[tokio::test]
async fn python_passes_the_scenarios_on_mongodb() {
    scenarios::run(scenarios::Language::Python).await;
}

#[tokio::test]
async fn python_misses_no_event_of_mongodb_under_faults() {
    miss_no_event(&[("python", Program::Python)]).await;
}

#[tokio::test]
async fn python_never_skips_events_of_mongodb_in_silence() {
    let mongo = replica_set(&[]).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    python_takes_over_from_rust(shop("mixed").await).await;
    python_loses_no_event_and_handles_none_late(shop("python").await).await;
    expanded_events_can_be_turned_off(shop("expanded").await).await;
    guide::its_programs_work_as_printed(&mongo).await;
}

#[tokio::test]
async fn the_python_follower_refuses_wrong_arguments_and_results() {
    let code = r#"
import asyncio
from concurrent.futures import Future, ThreadPoolExecutor
from multiprocessing.pool import ThreadPool
from unittest import TestCase
from leasewarden.change_stream import DeadLetters, Follower
from leasewarden.change_stream._callbacks import wait_for_callback
from pymongo import MongoClient

def lazy(argument):
    yield

shop, refuses = MongoClient("127.0.0.1", 1, connect=False).shop, TestCase().assertRaisesRegex
for names in "orders", [1]:
    refuses(TypeError, "list of streams", Follower, shop, continues=names)
refuses(TypeError, "no yield", Follower, shop, rebuild=lazy)
refuses(TypeError, "no yield", Follower(shop).run, None, lazy)
refuses(TypeError, "must be a string", DeadLetters(shop).replay, None, print)

cancelled = Future()
cancelled.cancel()
refuses(RuntimeError, "was cancelled", wait_for_callback, [cancelled])
submitted = ThreadPoolExecutor().submit(asyncio.sleep, 0)
failing = ThreadPool().apply_async(int, ["x"])
for result in submitted, failing, lazy(1), map(print, [1]), asyncio.sleep(0), {"task": asyncio.new_event_loop().create_future()}:
    refuses(TypeError, "your function has returned", wait_for_callback, result)
"#;
    output(replicas::python("-c", "127.0.0.1:1").arg(code))
        .await
        .success();
}

/// The followers of these tests have locks of their own, and follow either the orders or the whole database.
fn for_any_follower() -> Document {
    doc! { "$set": { "token": 0 }, "$unset": { "source": 1 } }
}

async fn audits(shop: &Shop, count: i32) {
    eventually_within(PATIENCE, "it audits", async || {
        shop.audited().await.contains(&(count - 1)).then_some(())
    })
    .await;
    assert_eq!(shop.audited().await, Vec::from_iter(0..count));
}

async fn python_takes_over_from_rust(shop: Shop) {
    shop.backlog(0..3).await;
    shop.edit_checkpoint(for_any_follower()).await;
    let deployment = Deployment::new(&shop, Program::Python).await;
    with_open_transaction(&shop, async {
        let replica = deployment.start("next");
        audits(&shop, 3).await;
        replica.terminate().await;
    })
    .await;
    shop.edit_checkpoint(for_any_follower()).await;
    shop.insert([3]).await;
    shop.follow(shop.orders()).await.handles([3]).await;
}

async fn python_loses_no_event_and_handles_none_late(shop: Shop) {
    let deployment = Deployment::new(&shop, Program::Python).await;
    let mut killed = deployment.start("killed");
    shop.checkpoint(doc! {}).await;
    killed.program.kill();
    shop.insert(0..10).await;
    let mut former = deployment.start("former");
    audits(&shop, 10).await;

    // Nobody else claims the checkpoint, so only the program's own check can stop it.
    former.clear_log();
    former.sidecar.take().unwrap().kill();
    former.logs("no longer leading").await;
    shop.insert([10]).await;
    former.logs("Trying again").await;
    former.terminate().await;
    audits(&shop, 10).await;

    let mut checkpoint = shop.checkpoint(doc! {}).await;
    // With this field, it would be refused as a copy.
    checkpoint.remove("origin");
    shop.database.drop().await.unwrap();
    shop.collection("_leasewarden_checkpoints")
        .insert_one(checkpoint)
        .await
        .unwrap();
    let deployment = Deployment::new(&shop, Program::Python).await;
    deployment.start("last").logs("dropped or renamed").await;
    assert_eq!(shop.audited().await, [10]);
}

/// https://github.com/PeerDB-io/peerdb/issues/3246
async fn expanded_events_can_be_turned_off(shop: Shop) {
    shop.stop_at_an_expanded_event().await;
    shop.edit_checkpoint(for_any_follower()).await;
    shop.insert([0]).await;
    let deployment = Deployment::new(&shop, Program::Python).await;
    let _replica = deployment.start("plain");
    audits(&shop, 1).await;
}
