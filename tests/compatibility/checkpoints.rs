//! Followers of the latest release and of this version continue at each other's checkpoint. Both are the example `follow`.

use std::fs;

use futures_util::TryStreamExt;
use leasewarden::mongodb::bson::doc;
use leasewarden_harness::{Mongo, Namespace, Process, Release, Signal, built, command, eventually};
use serde_json::Value;

#[tokio::test]
async fn each_version_continues_at_the_checkpoint_in_mongodb() {
    let (mongo, namespace) = (
        Mongo::replica_set_of(1).await,
        Namespace::new("checkpoints").await,
    );
    let mut config: Value =
        serde_saphyr::from_str(&fs::read_to_string(&namespace.kubeconfig).unwrap()).unwrap();
    for context in config["contexts"].as_array_mut().unwrap() {
        context["context"]["namespace"] = namespace.name().into();
    }
    let kubeconfig = namespace.folder().join("kubeconfig");
    fs::write(&kubeconfig, config.to_string()).unwrap();
    let programs = [Release::latest().follower(), built("examples/follow")];
    let start = |turn: i32| {
        let mut follower = command(&programs[turn as usize % 2]);
        Process::start(
            follower
                .env("KUBECONFIG", &kubeconfig)
                .env("MONGODB_URL", &mongo.url),
        )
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
    for turn in 1..=2 {
        assert!(follower.ends_after(Signal::TERM).await.success());
        // Only the checkpoint can lead the next follower to this order.
        orders.insert_one(doc! { "_id": turn }).await.unwrap();
        follower = start(turn);
        has_handled(turn).await;
    }
}
