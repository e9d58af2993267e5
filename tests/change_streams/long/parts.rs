//! "A change stream in parts" in `docs/scale-out.md`, with its program.

use std::{collections::BTreeSet, fs};

use leasewarden_harness::{
    Mongo, Namespace, Process, Signal, built, command, eventually_within, output_within,
};
use mongodb::{
    Collection,
    bson::{Document, doc},
};
use serde::Deserialize;
use tempfile::NamedTempFile;

use crate::shop::{PATIENCE, Shop, replica_set};

const ORDERS: usize = 40;

#[derive(Deserialize)]
struct Order {
    #[serde(rename = "_id")]
    id: usize,
    version: u32,
}

struct Scene {
    shop: Shop,
    namespace: Namespace,
    /// All replicas append to this file, so it has the order in which they have handled the events.
    log: NamedTempFile,
    versions: u32,
    _mongo: Mongo,
}

impl Scene {
    async fn new() -> Self {
        let mongo = replica_set(&[]).await;
        let mut namespace = Namespace::new("parts").await;
        namespace.put_into_kubeconfig();
        Self {
            shop: Shop::new(&mongo, "shop").await,
            namespace,
            log: tempfile::Builder::new().append(true).tempfile().unwrap(),
            versions: 0,
            _mongo: mongo,
        }
    }

    /// Starts a replica, and waits until each part has a position.
    async fn start(&self, name: &str, parts: u64) -> Process {
        let replica = Process::start_uncaptured(
            command(built("examples/parts"))
                .env("KUBECONFIG", &self.namespace.kubeconfig)
                .env("MONGODB_URL", &self.shop.url)
                .env("POD_NAME", name)
                .env("PARTS", parts.to_string())
                .stdout(self.log.as_file().try_clone().unwrap()),
        );
        self.has_checkpoints(parts, doc! { "resumeToken": { "$exists": true } })
            .await;
        replica
    }

    fn checkpoints(&self) -> Collection<Document> {
        self.shop.collection("_leasewarden_checkpoints")
    }

    async fn has_checkpoints(&self, count: u64, filter: Document) {
        eventually_within(PATIENCE, &filter, async || {
            self.checkpoints().count_documents(filter.clone()).await.unwrap() == count
        })
        .await;
    }

    /// Writes the next version of each order.
    async fn write(&mut self) {
        let orders = self.shop.collection("orders");
        for id in 0..ORDERS as i32 {
            let replace = orders.replace_one(doc! { "_id": id }, doc! { "version": self.versions });
            replace.upsert(true).await.unwrap();
        }
        self.versions += 1;
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits for the last version of each order. Returns the versions that were handled, for each order.
    async fn handled(&self) -> Vec<Vec<u32>> {
        eventually_within(PATIENCE, "all parts have caught up", async || {
            let mut handled = vec![Vec::new(); ORDERS];
            for line in self.log().lines().filter(|line| line.starts_with("part ")) {
                let order: Order = serde_json::from_str(&line[line.find('{')?..]).ok()?;
                handled[order.id].push(order.version);
            }
            let last = self.versions - 1;
            handled
                .iter()
                .all(|versions| versions.last() == Some(&last))
                .then_some(handled)
        })
        .await
    }
}

#[tokio::test]
async fn on_leases_parts_get_each_event_of_mongodb_once_and_in_order_across_handovers() {
    let mut scene = Scene::new().await;
    let mut first = scene.start("first", 4).await;
    scene.write().await;
    scene.handled().await;
    let _second = scene.start("second", 4).await;
    eventually_within(PATIENCE, "a part spreads to the new replica", async || {
        scene.write().await;
        scene.handled().await;
        for part in 0..4 {
            let lease = scene.namespace.lease(&format!("orders-{part}-of-4")).await;
            if lease["spec"]["holderIdentity"].to_string().contains("second") {
                return true;
            }
        }
        false
    })
    .await;
    scene.write().await;
    let (status, ()) = tokio::join!(first.ends_after(Signal::TERM), scene.write());
    assert!(status.success());
    scene.write().await;

    for versions in scene.handled().await {
        assert_eq!(versions, Vec::from_iter(0..scene.versions));
    }
    assert!((0..4).all(|part| scene.log().contains(&format!("part {part}: Insert"))));

    // A drop has no `documentKey`. Only one handler gets it, but no part may continue as if nothing had happened.
    scene.shop.collection("orders").drop().await.unwrap();
    scene
        .has_checkpoints(
            4,
            doc! { "lastError.message": { "$regex": "dropped or renamed" } },
        )
        .await;
    assert_eq!(scene.log().matches(": Drop ").count(), 1);
}

#[tokio::test]
async fn on_leases_new_parts_that_begin_at_the_oldest_checkpoint_miss_no_event_of_mongodb() {
    let mut scene = Scene::new().await;
    let mut old = scene.start("old", 4).await;
    scene.write().await;
    scene.handled().await;
    // One part falls behind, so that the checkpoint of any other would lose events.
    let pause = ["pause", "orders-2-of-4", "--reason=test", "--timeout=4m"];
    output_within(PATIENCE, &mut scene.namespace.command(&pause))
        .await
        .success();
    scene.write().await;
    scene.write().await;
    eventually_within(PATIENCE, "another part is ahead", async || {
        scene.log().contains(r#""version": 2"#)
    })
    .await;
    assert!(old.ends_after(Signal::TERM).await.success());
    scene.write().await;

    // The steps of the guide's script for mongosh.
    let checkpoints = scene.checkpoints();
    let old = doc! { "_id": { "$regex": r"^orders-\d+-of-4$" } };
    let oldest = checkpoints
        .find_one(old.clone())
        .sort(doc! { "resumeToken._data": 1 });
    let oldest = oldest.await.unwrap().unwrap();
    let new = (0..6).map(|part| {
        doc! { "_id": format!("orders-{part}-of-6"), "token": 0, "resumeToken": oldest.get("resumeToken"), "origin": oldest.get("origin") }
    });
    checkpoints.insert_many(new).await.unwrap();
    checkpoints.delete_many(old).await.unwrap();

    let _new = scene.start("new", 6).await;
    for versions in scene.handled().await {
        assert_eq!(
            BTreeSet::from_iter(versions),
            BTreeSet::from_iter(0..scene.versions)
        );
    }
}

#[test]
fn the_guide_shows_the_tested_program() {
    let (_comment, code) = include_str!("../../../examples/parts.rs")
        .split_once("\n\n")
        .unwrap();
    assert!(include_str!("../../../docs/scale-out.md").contains(code));
}
