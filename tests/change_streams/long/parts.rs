//! The Rust program of `docs/change-stream-parts.md`. `tests/interop` changes the number of parts, in both languages.

use std::fs;

use leasewarden_harness::{Mongo, Process, Signal, built, command, eventually_within, leasewarden, output};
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
    /// All replicas append to this file, so it has the order in which they have handled the events.
    log: NamedTempFile,
    versions: u32,
    _mongo: Mongo,
}

impl Scene {
    async fn new() -> Self {
        let mongo = replica_set(&[]).await;
        Self {
            shop: Shop::new(&mongo, "shop").await,
            log: tempfile::Builder::new().append(true).tempfile().unwrap(),
            versions: 0,
            _mongo: mongo,
        }
    }

    /// Starts a replica, and waits until each part has a position.
    async fn start(&self, name: &str, parts: u64) -> Process {
        let replica = Process::start_uncaptured(
            command(built("examples/parts"))
                .env("MONGODB_URL", &self.shop.url)
                .env("POD_NAME", name)
                .env("OLD_STREAMS", "")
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
async fn parts_get_each_event_of_mongodb_once_and_in_order_across_handovers() {
    let mut scene = Scene::new().await;
    let mut first = scene.start("first", 4).await;
    scene.write().await;
    scene.handled().await;
    let _second = scene.start("second", 4).await;
    eventually_within(PATIENCE, "a part spreads to the new replica", async || {
        scene.write().await;
        scene.handled().await;
        let status = output(&mut leasewarden(&["status", "--store", &scene.shop.url])).await;
        status.stdout.contains("second_")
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
