//! Followers of the previous release and of this version continue at each other's checkpoint. Both are the example `follow`.
//! With the example `mirror`, they replay each other's dead letters.

use std::path::Path;

use futures_util::TryStreamExt;
use leasewarden::{
    change_stream::DeadLetters,
    mongodb::{
        bson::{Binary, DateTime, Document, Timestamp, doc, rawdoc, spec::BinarySubtype},
        change_stream::event::ChangeStreamEvent,
    },
};
use leasewarden_harness::{Mongo, Namespace, Process, Release, Signal, built, command, eventually, output};

use crate::facts::{self, assert_kept};

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn each_version_continues_at_the_checkpoint_in_mongodb() {
        let (mongo, mut namespace) = (
            Mongo::replica_set_of(1).await,
            Namespace::new("checkpoints").await,
        );
        namespace.put_into_kubeconfig();
        let programs = [Release::previous().follower(), built("examples/follow")];
        let start = |turn: i32| {
            let mut follower = command(&programs[turn as usize % 2]);
            Process::start(namespace.configure(&mut follower).env("MONGODB_URL", &mongo.url))
        };
        let (orders, audit) = (mongo.collection("orders").await, mongo.collection("audit").await);
        let has_handled = async |last: i32| {
            let entries = eventually(("the audit has order", last), async || {
                let entries: Vec<_> = audit.find(doc! {}).await.unwrap().try_collect().await.unwrap();
                let ids = entries
                    .iter()
                    .map(|entry| entry.get_document("inserted").unwrap().get_i32("_id").unwrap());
                Some(ids.collect::<Vec<_>>()).filter(|ids| ids.contains(&last))
            });
            assert_eq!(entries.await, Vec::from_iter(0..=last));
        };

        let mut follower = start(0);
        let checkpoints = mongo.collection("_leasewarden_checkpoints").await;
        eventually("the follower has a position", async || {
            let has_position = doc! { "resumeToken": { "$exists": true } };
            checkpoints.find_one(has_position).await.unwrap()
        })
        .await;
        orders.insert_one(doc! { "_id": 0 }).await.unwrap();
        has_handled(0).await;
        let new_fields = async || {
            let fields = doc! { "origin": 1, "source": 1, "rebuild": 1, "lastError": 1 };
            let checkpoint = checkpoints.find_one(doc! {}).projection(fields).await;
            checkpoint.unwrap().unwrap()
        };
        let mut before = Document::new();
        for turn in 1..=3 {
            assert!(follower.ends_after(Signal::TERM).await.success());
            if turn == 2 {
                before = new_fields().await;
                assert!(before.contains_key("origin"), "{before}");
                assert_eq!(before.get_document("source").unwrap(), &doc! { "db": "shop" });
            }
            // Only the checkpoint can lead the next follower to this order.
            orders.insert_one(doc! { "_id": turn }).await.unwrap();
            follower = start(turn);
            has_handled(turn).await;
        }
        assert_eq!(new_fields().await, before);
    }

    #[tokio::test]
    async fn dead_letters_of_format_1_are_replayed_from_mongodb() {
        let mongo = Mongo::start().await;
        let letters = mongo.collection("_leasewarden_dead_letters").await;
        // A small event, one in two parts, and one that the server could not deliver.
        for (order, length, is_complete) in [(1, 1, true), (2, 8_000_000, true), (3, 0, false)] {
            let position = format!("8265A0000{order}00000001");
            let event = rawdoc! {
                "_id": { "_data": position.as_str() },
                "operationType": "insert",
                "clusterTime": Timestamp { time: 0x65a0_0000 + order as u32, increment: 1 },
                "fullDocument": { "_id": order, "text": "x".repeat(length) },
                "ns": { "db": "shop", "coll": "orders" },
                "documentKey": { "_id": order },
            };
            let parts = event.as_bytes().chunks(8_000_000);
            let first = doc! {
                "stream": "audit", "time": DateTime::from_millis(1_705_000_000_000), "error": "refused", "attempts": 5,
                "operationType": "insert", "ns": { "db": "shop", "coll": "orders" }, "documentKey": { "_id": order },
                "complete": is_complete, "parts": parts.len() as i32,
            };
            for (part, bytes) in (0..).zip(parts) {
                let mut letter = if part == 0 {
                    first.clone()
                } else {
                    doc! {}
                };
                letter.insert(
                    "_id",
                    doc! { "stream": "audit", "position": &position, "part": part },
                );
                letter.insert(
                    "event",
                    Binary {
                        subtype: BinarySubtype::Generic,
                        bytes: bytes.to_vec(),
                    },
                );
                letters.insert_one(letter).await.unwrap();
            }
        }

        let shop = letters.client().database(&letters.namespace().db);
        let mut replayed = Vec::new();
        let handler = async |event: ChangeStreamEvent<Document>| {
            let order = event.full_document.unwrap();
            replayed.push((order.get_i32("_id")?, order.get_str("text")?.len()));
            Ok(())
        };
        assert_eq!(DeadLetters::new(&shop).replay("audit", handler).await.unwrap(), 1);
        assert_eq!(replayed, [(1, 1), (2, 8_000_000)]);
        assert_eq!(letters.count_documents(doc! {}).await.unwrap(), 1);
    }

    #[tokio::test]
    async fn each_version_replays_the_dead_letters_of_the_other_in_mongodb() {
        let (mongo, mut namespace) = (Mongo::replica_set_of(1).await, Namespace::new("letters").await);
        namespace.put_into_kubeconfig();
        let programs = [Release::previous().mirror(), built("examples/mirror")];
        let on_mongo = |program: &Path| {
            let mut command = command(program);
            namespace.configure(&mut command).env("MONGODB_URL", &mongo.url);
            command
        };
        let (orders, totals) = (mongo.collection("orders").await, mongo.collection("totals").await);
        let letters = mongo.collection("_leasewarden_dead_letters").await;
        let is_copied = async |id: i32| {
            orders
                .insert_one(doc! { "_id": id, "total": 1_i64 })
                .await
                .unwrap();
            eventually(("the totals have order", id), async || {
                totals.find_one(doc! { "_id": id }).await.unwrap()
            })
            .await;
        };
        for (first, program) in [10, 20].into_iter().zip(&programs) {
            let mut follower = Process::start(&mut on_mongo(program));
            // The rebuild may copy the first order. It has read all orders by then, so the later ones come as events.
            is_copied(first).await;
            // An order without a total fails. The second letter has two parts.
            let large = doc! { "_id": first + 2, "text": "x".repeat(8_000_000) };
            orders
                .insert_many([doc! { "_id": first + 1 }, large])
                .await
                .unwrap();
            is_copied(first + 3).await;
            assert!(follower.ends_after(Signal::TERM).await.success());

            let mut shown = Vec::new();
            for reader in [Release::previous().program(), built("leasewarden")] {
                let json = output(on_mongo(&reader).args(["checkpoint", "totals", "-ojson"]))
                    .await
                    .json();
                shown.push(facts::shape("", &json));
            }
            assert_kept(&shown[0], &shown[1]);
        }

        let stored: Vec<_> = letters
            .find(doc! {})
            .sort(doc! { "_id": 1 })
            .await
            .unwrap()
            .try_collect()
            .await
            .unwrap();
        assert_eq!(stored.len(), 6);
        let types = |letter: &Document| {
            letter
                .iter()
                .map(|(name, value)| format!("{name}: {:?}", value.element_type()))
                .collect()
        };
        for (released, today) in stored.iter().zip(&stored[3..]) {
            assert_kept(&types(released), &types(today));
        }
        // Each version gets the other's orders repaired. So the release also tries its own letters, and must leave them readable.
        for (program, ids, left) in [(&programs[0], [21, 22], 2), (&programs[1], [11, 12], 0)] {
            let repaired = doc! { "_id": { "$in": ids.to_vec() } };
            orders
                .update_many(repaired.clone(), doc! { "$set": { "total": 1_i64 } })
                .await
                .unwrap();
            output(on_mongo(program).arg("replay"))
                .await
                .assert(0, &format!("dead letters left: {left}\n"));
            assert_eq!(totals.count_documents(repaired).await.unwrap(), 2);
        }
        assert_eq!(letters.count_documents(doc! {}).await.unwrap(), 0);
    }
}
