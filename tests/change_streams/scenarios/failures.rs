//! Rows for the failure hook and for dead letters.

use std::time::{Duration, Instant};

use futures_util::TryStreamExt;
use leasewarden_harness::eventually_within;
use mongodb::{
    Collection,
    bson::{Binary, DateTime, Document, RawDocument, RawDocumentBuf, doc, rawdoc, spec::BinarySubtype},
};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    reading::{handled_whole, split, write_a_large_event},
    scene::{LIMIT, Scene, with},
    shop::STREAM,
    watchdog::WATCHDOG,
};

const DEAD_LETTERS: &str = "_leasewarden_dead_letters";

/// Checks the calls of the hook so far, which are all about order 2. Returns the error and the raw event of the last one.
async fn hook_got(scene: &Scene<'_>, attempts: &[i32], is_complete: bool) -> (String, RawDocumentBuf) {
    let calls = scene.recorded("hook", attempts.len()).await;
    let found = calls.iter().map(|call| call.get_i32("attempt").unwrap());
    assert_eq!(Vec::from_iter(found), attempts);
    let call = calls.last().unwrap();
    let event = RawDocument::from_bytes(call.get_binary("event").unwrap().bytes).unwrap();
    assert_eq!(call.get_str("stream").unwrap(), STREAM);
    assert_eq!(call.get_document("key").unwrap(), &*rawdoc! { "_id": 2 });
    assert_eq!(call.get("position").unwrap(), event.get("_id").unwrap());
    assert_eq!(call.get_bool("complete").unwrap(), is_complete);
    (call.get_str("error").unwrap().to_owned(), event.to_owned())
}

fn assert_names(log: &str, order: i32) {
    let key = format!(r#".orderswiththekey{{"_id":{order}}}"#);
    assert!(
        log.replace(' ', "").contains(&key),
        "order {order} is not in: {log}"
    );
}

/// Leaves a checkpoint with the orders 1 to 3 after it.
pub(super) async fn three_orders(scene: &Scene<'_>) {
    scene.save_now().await;
    scene.shop.insert(1..=3).await;
}

pub(super) async fn the_hook_retries_stops_and_skips(scene: Scene<'_>) {
    three_orders(&scene).await;
    let stopping = json!({"refuse": 2, "hook": ["retry", "retry", "stop"]});
    scene.start(&stopping).await.fails("--skip").await;
    let (error, event) = hook_got(&scene, &[1, 2, 3], true).await;
    assert!(error.contains("refused"), "{error}");
    assert_eq!(
        event.get_document("fullDocument").unwrap(),
        &*rawdoc! { "_id": 2 }
    );
    scene.handled([1]).await;

    let skipping = scene
        .start(&json!({"refuse": 2, "hook": ["retry", "skip"]}))
        .await;
    scene.handled([1, 3]).await;
    hook_got(&scene, &[1, 2, 3, 1, 2], true).await;
    skipping.stop().await;

    scene.shop.insert([4]).await;
    let _next = scene.start(&json!({})).await;
    scene.handled([1, 3, 4]).await;
}

/// Rust cannot read the total of order 2, and Python cannot read its date in the year 10000.
pub(super) async fn what_cannot_be_decoded_reaches_the_hook(scene: Scene<'_>) {
    let bad = doc! { "_id": 2, "total": "12", "due": DateTime::from_millis(253_402_300_800_000) };
    scene.save_now().await;
    let good = |id| doc! { "_id": id, "total": 12 };
    scene.insert([good(1), bad.clone(), good(3)]).await;
    let _consumer = scene.start(&json!({"typed": true, "hook": ["skip"]})).await;
    scene.handled([1, 3]).await;
    let (_, event) = hook_got(&scene, &[1], true).await;
    let stored = RawDocumentBuf::try_from(&bad).unwrap();
    assert_eq!(event.get_document("fullDocument").unwrap(), &*stored);
}

pub(super) async fn an_aborted_transaction_is_not_repeated_without_end(scene: Scene<'_>) {
    three_orders(&scene).await;
    let log = scene.start(&json!({"duplicate": 2})).await.fails("--skip").await;
    assert_names(log.split("outcome: ").next().unwrap(), 2);

    let waiting = scene
        .start(&json!({"duplicate": 2, "hook": ["retry", "wait"]}))
        .await;
    hook_got(&scene, &[1, 2], true).await;
    waiting.stop().await;
    scene.handled([1]).await;

    let _skipping = scene.start(&json!({"duplicate": 2, "hook": ["skip"]})).await;
    scene.handled([1, 3]).await;
}

pub(super) async fn transient_errors_behind_an_index_build_cost_no_event(scene: Scene<'_>) {
    behind_an_index_build(scene, false).await;
}

pub(super) async fn transient_errors_as_text_cost_no_event(scene: Scene<'_>) {
    behind_an_index_build(scene, true).await;
}

/// An index build that waits for another transaction makes each new one fail with `LockTimeout`. That outlasts the watchdog.
async fn behind_an_index_build(scene: Scene<'_>, as_text: bool) {
    let _consumer = scene
        .start(&json!({"dead_letters": true, "ttl": 20, "watchdog": WATCHDOG, "as_text": as_text}))
        .await;
    scene.shop.insert([0]).await;
    scene.handled([0]).await;
    let target = scene.records("handler");
    let (client, name) = (target.client(), target.namespace().db);
    let mut other = client.start_session().await.unwrap();
    other.start_transaction().await.unwrap();
    target.insert_one(rawdoc! {}).session(&mut other).await.unwrap();

    let build = async {
        let index =
            doc! { "createIndexes": "handler", "indexes": [{ "key": { "order": 1 }, "name": "order" }] };
        client.database(&name).run_command(index).await.unwrap();
    };
    let orders = async {
        eventually_within(LIMIT, "the index build waits", async || {
            let waiting =
                doc! { "currentOp": 1, "waitingForLock": true, "ns": { "$regex": format!("^{name}") } };
            let found = client.database("admin").run_command(waiting).await.unwrap();
            !found.get_array("inprog").unwrap().is_empty()
        })
        .await;
        scene.shop.insert(1..=5).await;
        sleep(Duration::from_secs(WATCHDOG + 1)).await;
        eventually_within(LIMIT, "the problem shows", async || {
            assert_eq!(letters(&scene).distinct("error", doc! {}).await.unwrap(), []);
            let status = scene.leasewarden(&["status", "-owide"]).await;
            status.contains("fails on its events").then_some(()).ok_or(status)
        })
        .await;
        let cause =
            doc! { "lastError.message": { "$regex": "lock" }, "lastError.skipTo": { "$exists": true } };
        scene.shop.checkpoint(cause).await;
        other.abort_transaction().await.unwrap();
    };
    tokio::join!(build, orders);
    scene.handled(0..=5).await;
}

/// The commit of order 2 fails three times with `SnapshotUnavailable`, and from then on by the handler's fault.
pub(super) async fn transient_errors_of_a_commit_use_up_no_attempts(scene: Scene<'_>) {
    scene.save_now().await;
    scene.shop.insert(2..=3).await;
    // The server has only one such failpoint, so no other row can use it.
    let fault = doc! {
        "configureFailPoint": "failCommand",
        "mode": { "times": 3 },
        "data": { "failCommands": ["commitTransaction"], "errorCode": 246, "appName": "refused" },
    };
    let admin = scene.orders.client().database("admin");
    admin.run_command(fault).await.unwrap();
    let url = format!("{}?appName=refused", scene.shop.url);
    let consumer = scene
        .start(&json!({"url": url, "duplicate": 2, "hook": ["retry", "skip"]}))
        .await;
    let (error, _) = hook_got(&scene, &[1, 2], true).await;
    assert!(error.contains("Use an upsert"), "{error}");
    scene.handled([3]).await;
    let log = consumer.stop().await;
    assert_eq!(log.matches("failpoint").count(), 3, "{log}");
}

pub(super) async fn transient_errors_after_a_swallowed_one_are_bounded(scene: Scene<'_>) {
    after_a_swallowed_error(scene, false).await;
}

pub(super) async fn transient_errors_as_text_are_bounded_too(scene: Scene<'_>) {
    after_a_swallowed_error(scene, true).await;
}

/// `NoSuchTransaction` has the label of a transient error, but here it comes at each attempt.
async fn after_a_swallowed_error(scene: Scene<'_>, as_text: bool) {
    three_orders(&scene).await;
    let settings = json!({"duplicate": 2, "writes_again": true, "as_text": as_text, "dead_letters": true});
    let _consumer = scene.start(&settings).await;
    scene.handled([1, 3]).await;
    let letter = the_letter(&scene, 1).await;
    assert_eq!(letter.get("attempts").unwrap().to_string(), "5");
}

/// A consumer leads only once, so it would end with its lock.
pub(super) async fn a_handler_that_fails_now_and_then_keeps_its_lock(scene: Scene<'_>) {
    let orders = 1..=if scene.in_transactions { 200 } else { 1000 };
    scene.save_now().await;
    scene.shop.insert(orders.clone()).await;
    let url = format!("{}?w=1", scene.shop.url);
    let consumer = scene.start(&json!({"url": url, "fail_every": 100})).await;
    scene.handled(orders).await;
    assert_names(&consumer.stop().await, 100);
}

pub(super) async fn a_missing_image_reaches_the_hook(scene: Scene<'_>) {
    let settings = json!({"full_document_before_change": "required"});
    the_server_fails_on_an_event(&scene, settings, "pre-image").await;
}

pub(super) async fn an_expression_that_throws_reaches_the_hook(scene: Scene<'_>) {
    let stage = json!({"$set": {"share": {"$divide": [1, "$updateDescription.updatedFields.total"]}}});
    the_server_fails_on_an_event(&scene, json!({"pipeline": [stage]}), "$divide").await;
}

pub(super) async fn a_client_with_the_strict_api_finds_a_bad_event(scene: Scene<'_>) {
    let stage = json!({"$set": {"share": {"$divide": [1, "$updateDescription.updatedFields.total"]}}});
    the_server_fails_on_an_event(&scene, json!({"pipeline": [stage], "strict": true}), "$divide").await;
}

async fn the_server_fails_on_an_event(scene: &Scene<'_>, settings: Value, text: &str) {
    scene.shop.insert([2]).await;
    scene.save_now().await;
    scene.shop.insert([1]).await;
    scene.set(2, doc! { "total": 0 }).await;
    scene.shop.insert([3]).await;
    let _consumer = scene
        .start(&with(&settings, json!({"hook": ["retry", "skip"]})))
        .await;
    scene.handled([1, 3]).await;
    let (error, event) = hook_got(scene, &[1, 2], false).await;
    assert!(error.contains(text), "{error}");
    assert_eq!(event.get_str("operationType").unwrap(), "update");
}

fn letters(scene: &Scene<'_>) -> Collection<Document> {
    scene.shop.collection(DEAD_LETTERS)
}

/// The only dead letter, which must be that of order 2, and must have this many parts.
pub(super) async fn the_letter(scene: &Scene<'_>, parts: usize) -> Document {
    let all = letters(scene)
        .find(doc! {})
        .sort(doc! { "_id": 1 })
        .await
        .unwrap();
    let mut all: Vec<_> = all.try_collect().await.unwrap();
    assert_eq!(all.len(), parts);
    assert_eq!(all[0].get_i32("parts").unwrap(), parts as i32);
    assert_eq!(all[0].get_document("documentKey").unwrap(), &doc! { "_id": 2 });
    all.remove(0)
}

/// The dead letters are in the followed database, and must not come back as events.
pub(super) async fn the_checkpoint_waits_for_the_dead_letter(scene: Scene<'_>) {
    let refuse_all = doc! { "create": DEAD_LETTERS, "validator": { "_id": "none" } };
    scene.shop.database.run_command(refuse_all).await.unwrap();
    three_orders(&scene).await;
    let settings = json!({"database": true, "refuse": 2, "dead_letters": true});
    scene.start(&settings).await.fails("failed validation").await;
    scene.handled([1]).await;

    let accept_all = doc! { "collMod": DEAD_LETTERS, "validator": {} };
    scene.shop.database.run_command(accept_all).await.unwrap();
    let _next = scene.start(&settings).await;
    scene.handled([1, 3]).await;
    scene.shop.insert([4]).await;
    scene.handled([1, 3, 4]).await;
    let letter = the_letter(&scene, 1).await;
    assert!(letter.get_str("error").unwrap().contains("refused"), "{letter}");
    let attempts = letter.get("attempts").unwrap();
    assert_eq!(attempts.to_string(), "5");
}

pub(super) async fn dead_letters_are_replayed_by_both_languages(mut scene: Scene<'_>) {
    three_orders(&scene).await;
    let _consumer = scene.start(&json!({"refuse": 2, "hook": ["store"]})).await;
    scene.handled([1, 3]).await;

    let failing = scene.spawn(&json!({"replay": true, "refuse": 2})).await;
    let error = format!("refused by process {}", failing.0.id());
    failing.leaves(1).await;
    let letter = the_letter(&scene, 1).await;
    assert!(letter.get_str("error").unwrap().contains(&error), "{letter}");

    scene.change_language();
    replay_all(&scene).await;
    scene.handled([1, 3, 2]).await;
}

pub(super) async fn a_replay_reads_pages_and_notices_a_deletion(scene: Scene<'_>) {
    let letter = |order: i32| {
        let event = rawdoc! { "_id": {}, "operationType": "delete", "documentKey": { "_id": order } };
        doc! {
            "_id": { "stream": STREAM, "position": format!("{order:04X}"), "part": 0 },
            "complete": true,
            "parts": 1,
            "documentKey": { "_id": order },
            "event": Binary { subtype: BinarySubtype::Generic, bytes: event.into_bytes() },
        }
    };
    let letters = letters(&scene);
    letters.insert_many((1..=300).rev().map(letter)).await.unwrap();

    // The letters 2 and 3 are on the same page.
    let (settings, begun) = (
        json!({"replay": true, "refuse": 2, "deletes_letter": 3, "slow": 2}),
        Instant::now(),
    );
    scene.spawn(&settings).await.leaves(1).await;
    let seconds = begun.elapsed().as_secs();
    scene.handled([1].into_iter().chain(4..=300)).await;

    let top = letters
        .client()
        .database("admin")
        .run_command(doc! { "top": 1 })
        .await;
    let top = serde_json::to_value(top.unwrap()).unwrap();
    let queries = top["totals"][letters.namespace().to_string()]["queries"]["count"]
        .as_u64()
        .unwrap();
    // On a slow machine, a page may expire each second. Then seven queries bring the pages back to their full size.
    assert!(
        (3..12 + 7 * seconds).contains(&queries),
        "{queries} queries in {seconds} s"
    );
}

pub(super) async fn a_panic_is_a_failure_like_any_other(scene: Scene<'_>) {
    three_orders(&scene).await;
    let refusing = json!({"refuse": 2, "panics": true});
    let undecided = scene.start(&with(&refusing, json!({"hook": ["panic"]}))).await;
    undecided.fails("the failure hook failed").await;
    let cause =
        doc! { "lastError.message": { "$regex": "undecided" }, "lastError.skipTo": { "$exists": true } };
    scene.shop.checkpoint(cause).await;

    let storing = scene.start(&with(&refusing, json!({"hook": ["store"]}))).await;
    scene.handled([1, 3]).await;
    storing.stop().await;
    scene
        .spawn(&with(&refusing, json!({"replay": true})))
        .await
        .leaves(1)
        .await;

    scene.checkpoint(&["--rebuild", "--yes"]).await;
    scene
        .start(&json!({"rebuild": "panic"}))
        .await
        .fails("the rebuild failed")
        .await;
    scene
        .shop
        .checkpoint(doc! { "lastError.message": { "$regex": "not rebuilt" } })
        .await;
}

async fn replay_all(scene: &Scene<'_>) {
    scene.spawn(&json!({"replay": true})).await.leaves(0).await;
    assert_eq!(letters(scene).count_documents(doc! {}).await.unwrap(), 0);
}

pub(super) async fn a_dead_letter_holds_more_than_16_mb(mut scene: Scene<'_>) {
    scene.shop.insert([2]).await;
    let _consumer = scene
        .start(&with(&split(), json!({"refuse": 2, "hook": ["store"]})))
        .await;
    write_a_large_event(&scene).await;
    scene.handled([1, 3]).await;
    the_letter(&scene, 3).await;
    let shown = scene.checkpoint(&[]).await;
    assert!(shown.contains("Dead letters: 1\n"), "{shown}");
    scene.change_language();
    replay_all(&scene).await;
    handled_whole(&scene, &[1, 3, 2]).await;
}

pub(super) async fn a_dead_letter_holds_invalid_text(scene: Scene<'_>) {
    let mut bytes = rawdoc! { "_id": 2, "name": "?" }.into_bytes();
    *bytes.iter_mut().find(|byte| **byte == b'?').unwrap() = 0xff;
    let _consumer = scene.start(&json!({"hook": ["store"]})).await;
    let orders = scene.orders.clone_with_type::<RawDocumentBuf>();
    let bad = RawDocumentBuf::from_bytes(bytes.clone()).unwrap();
    orders.insert_one(bad).await.unwrap();
    scene.shop.insert([3]).await;
    scene.handled([3]).await;

    scene.spawn(&json!({"replay": true})).await.leaves(1).await;
    let letter = the_letter(&scene, 1).await;
    let event = RawDocument::from_bytes(letter.get_binary_generic("event").unwrap()).unwrap();
    assert_eq!(event.get_document("fullDocument").unwrap().as_bytes(), bytes);
}
