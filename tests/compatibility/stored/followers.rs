//! Checkpoints and dead letters.
//!
//! A resume token is only good on its own oplog. So each case has the writes that its follower has seen, and the test repeats them. It
//! then gives the stored tokens the cluster times and the collection's UUID of this server. All their other bytes stay as they are.

use std::{fs, time::Duration};

use data_encoding::{BASE64, HEXUPPER};
use leasewarden::{
    LeaderElector, Ttl,
    change_stream::{DeadLetters, Follower},
    mongodb::{
        Database,
        bson::{Bson, Document, doc},
        change_stream::event::ChangeStreamEvent,
        options::{ChangeStreamOptions, FullDocumentType},
    },
    stores::SqliteLockService,
};
use leasewarden_harness::{Mongo, leasewarden, output, within};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc;

use super::fixture::files;

const CHECKPOINTS: &str = "_leasewarden_checkpoints";
const DEAD_LETTERS: &str = "_leasewarden_dead_letters";
/// The order that a test inserts last, so that it knows when the follower has handled all others.
const LAST: i32 = 99;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Case {
    name: String,
    follows: Source,
    pipeline: Vec<Document>,
    /// In hex, as in a resume token.
    orders_uuid: String,
    /// In base64, as in the field `origin`.
    checkpoints_uuid: String,
    writes: Vec<Write>,
    checkpoint: Value,
    dead_letters: Vec<Document>,
    expected: Expected,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Source {
    Database,
    Orders,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Write {
    /// In hex, as in a resume token.
    cluster_time: String,
    command: Document,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Expected {
    /// The calls of the handler and of the rebuild hook, in their order.
    handles: Vec<String>,
    /// The events of the dead letters.
    #[serde(default)]
    replays: Vec<String>,
    /// Whether `lastError` blocks the stream.
    #[serde(default)]
    is_blocked: bool,
}

/// Repeats the writes, and stores the checkpoint and the dead letters.
async fn load(case: &Case, shop: &Database) {
    let orders_uuid = HEXUPPER.encode(&create_collection(shop, "orders").await);
    let checkpoints_uuid = BASE64.encode(&create_collection(shop, CHECKPOINTS).await);
    // Each pair is a cluster time of the fixture, and that of the same moment on this server.
    let mut times = vec![(0, run(shop, doc! { "find": "orders" }).await)];
    for write in &case.writes {
        let then = u64::from_str_radix(&write.cluster_time, 16).unwrap();
        times.push((then, run(shop, write.command.clone()).await));
    }

    let text = case.checkpoint.to_string();
    let text = text.replace(&case.orders_uuid, &orders_uuid);
    let text = text.replace(r#""db":"shop""#, &format!(r#""db":"{}""#, shop.name()));
    let text = move_tokens(&text.replace(&case.checkpoints_uuid, &checkpoints_uuid), &times);
    let checkpoint: Document = serde_json::from_str(&text).unwrap();
    let [checkpoints, letters] = [CHECKPOINTS, DEAD_LETTERS].map(|name| shop.collection::<Document>(name));
    checkpoints.insert_one(checkpoint).await.unwrap();
    // A replay does not use the oplog, so the letters stay as they are.
    for letter in &case.dead_letters {
        letters.insert_one(letter).await.unwrap();
    }
}

/// Returns the UUID of the new collection.
async fn create_collection(shop: &Database, name: &str) -> Vec<u8> {
    shop.create_collection(name).await.unwrap();
    let mut found = shop
        .list_collections()
        .filter(doc! { "name": name })
        .await
        .unwrap();
    assert!(found.advance().await.unwrap());
    found.deserialize_current().unwrap().info.uuid.unwrap().bytes
}

/// Runs a command, and returns its cluster time as one number.
async fn run(shop: &Database, command: Document) -> u64 {
    let reply = shop.run_command(command).await.unwrap();
    assert!(!reply.contains_key("writeErrors"), "{reply}");
    let time = reply.get_timestamp("operationTime").unwrap();
    u64::from(time.time) << 32 | u64::from(time.increment)
}

/// Replaces the cluster time of each resume token in `json`. A token at a write stays at that write. One between two writes, as a quiet
/// stream saves it, comes directly after the first.
fn move_tokens(json: &str, times: &[(u64, u64)]) -> String {
    const BEFORE_TIME: &str = r#""_data":"82"#;
    let mut parts: Vec<_> = json.split(BEFORE_TIME).map(str::to_owned).collect();
    for token in &mut parts[1..] {
        let time = u64::from_str_radix(&token[..16], 16).unwrap();
        let (then, now) = times.iter().rfind(|(then, _)| *then <= time).unwrap();
        token.replace_range(..16, &format!("{:016X}", now + u64::from(*then < time)));
    }
    parts.join(BEFORE_TIME)
}

/// Follows from the checkpoint up to the order [`LAST`], and returns the calls before that.
async fn follow(case: &Case, shop: &Database, stream: &str) -> Vec<String> {
    let orders = shop.collection::<Document>("orders");
    let follower = match case.follows {
        Source::Database => Follower::database(shop),
        Source::Orders => Follower::collection(&orders),
    };
    let (call, mut calls) = mpsc::unbounded_channel();
    let rebuild = call.clone();
    let options = ChangeStreamOptions::builder().full_document(Some(FullDocumentType::UpdateLookup));
    let follower = follower.pipeline(case.pipeline.clone()).options(options.build());
    let follower = follower.rebuild(async move |_| Ok(rebuild.send("rebuild".to_owned())?));

    // The tokens of a file come from the clock, so they are higher than the resourceVersions that the checkpoints have.
    let folder = tempfile::tempdir().unwrap();
    let locks = SqliteLockService::open(folder.path().join("locks.db")).unwrap();
    let elector = LeaderElector::new(locks).ttl(Ttl::new(Duration::from_secs(3600)).unwrap());
    let leadership = elector.lead(stream).await.unwrap();
    let following = follower.run_each(&leadership, async move |event| Ok(call.send(describe(&event))?));
    let collecting = async {
        // Insert the last order only after the first call, because a rebuild may begin at the present, and would pass it.
        let mut seen = vec![calls.recv().await.unwrap()];
        orders.insert_one(doc! { "_id": LAST }).await.unwrap();
        loop {
            match calls.recv().await.unwrap() {
                call if call == format!("insert {LAST}") => return seen,
                call => seen.push(call),
            }
        }
    };
    tokio::select! {
        seen = within("the follower handles all orders", collecting) => seen,
        result = following => panic!("the follower has ended: {result:?}"),
    }
}

/// Replays the dead letters, and returns their events.
async fn replay(shop: &Database, stream: &str) -> Vec<String> {
    let mut replayed = Vec::new();
    let handler = async |event| {
        replayed.push(describe(&event));
        Ok(())
    };
    assert_eq!(DeadLetters::new(shop).replay(stream, handler).await.unwrap(), 0);
    let letters = shop.collection::<Document>(DEAD_LETTERS);
    assert_eq!(letters.count_documents(doc! {}).await.unwrap(), 0);
    replayed
}

/// The operation and the order. An update also tells how much of its text has arrived in the document and in the description, which are in
/// different fragments of a split event.
fn describe(event: &ChangeStreamEvent<Document>) -> String {
    let id = event.full_document.as_ref().and_then(|order| order.get("_id"));
    let operation = format!("{:?}", event.operation_type).to_lowercase();
    let name = format!("{operation} {}", id.unwrap_or(&Bson::Null));
    let Some(update) = &event.update_description else {
        return name;
    };
    let length = |fields: &Document| fields.get_str("text").map_or(0, str::len);
    let whole = event.full_document.as_ref().map_or(0, length);
    format!("{name} with {whole} and {} bytes", length(&update.updated_fields))
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn each_checkpoint_is_resumed_and_each_dead_letter_is_replayed_in_mongodb() {
        let mongo = Mongo::replica_set().await;
        let client = mongo.collection("orders").await.client().clone();
        for (number, file) in files("followers.json").into_iter().enumerate() {
            let text = fs::read_to_string(&file).unwrap();
            let text = text.replace("<9 MB>", &"x".repeat(9_000_000));
            for case in serde_json::from_str::<Vec<Case>>(&text).unwrap() {
                println!("with {} of {}", case.name, file.display());
                let shop = client.database(&format!("{number}-{}", case.name));
                let stream = case.checkpoint["_id"].as_str().unwrap();
                load(&case, &shop).await;

                let url = mongo.url.replace("/shop?", &format!("/{}?", shop.name()));
                let mut show = leasewarden(&["checkpoint", stream, "-ojson", "--mongodb", &url]);
                let shown = output(&mut show).await.json();
                assert_eq!(
                    shown["lastError"]["blocks"] == true,
                    case.expected.is_blocked,
                    "{shown}"
                );
                assert_eq!(
                    shown["lastError"]["message"],
                    case.checkpoint["lastError"]["message"]
                );
                assert_eq!(
                    shown["deadLetters"]["count"],
                    case.expected.replays.len(),
                    "{shown}"
                );

                assert_eq!(follow(&case, &shop, stream).await, case.expected.handles);
                assert_eq!(replay(&shop, stream).await, case.expected.replays);
            }
        }
    }
}
