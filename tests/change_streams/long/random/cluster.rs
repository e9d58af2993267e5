//! The servers of these tests, and users that have only the permissions that `docs/checkpoints.md` lists.

use leasewarden::{Leadership, lock::InMemoryLockService};
use leasewarden_harness::SecuredMongo;
use mongodb::{
    Client, Database,
    bson::{Document, doc},
};

use super::documents::MIDDLE;
use crate::shop::overtake;

pub(super) const CHECKPOINTS: &str = "_leasewarden_checkpoints";
pub(super) const DEAD_LETTERS: &str = "_leasewarden_dead_letters";

/// An empty name stands for all collections.
fn allow(database: &str, collection: &str, actions: &[&str]) -> Document {
    doc! { "resource": { "db": database, "collection": collection }, "actions": actions }
}

fn to_follow(collection: &str) -> Vec<Document> {
    vec![allow("shop", collection, &["find", "changeStream"])]
}

fn to_keep_state(database: &str) -> Vec<Document> {
    vec![
        allow(database, CHECKPOINTS, &["find", "insert", "update"]),
        allow(database, "", &["listCollections"]),
        allow(database, DEAD_LETTERS, &["insert", "update"]),
        // For the handler.
        allow("results", "audit", &["insert"]),
    ]
}

fn to_replay(database: &str) -> Vec<Document> {
    vec![allow(database, DEAD_LETTERS, &["find", "update", "remove"])]
}

pub(super) struct Cluster {
    pub(super) mongo: SecuredMongo,
    /// As root.
    pub(super) shop: Database,
    /// They may read `orders`, or all of `shop`.
    readers: [Client; 2],
    /// They may also keep their state in `shop`.
    owners: [Client; 2],
    /// It may keep state in `state`, and cannot read `shop`.
    keeper: Client,
    /// It may replay dead letters.
    pub(super) replayer: Client,
    locks: InMemoryLockService,
}

impl Cluster {
    pub(super) async fn new(mongo: SecuredMongo) -> Self {
        let shop = mongo.root.database("shop");
        if mongo.is_sharded() {
            mongo.split(&shop.collection("orders"), MIDDLE).await;
            // So a transaction of a follower has writes on both shards.
            for (database, shard) in [("results", "other"), ("state", "config")] {
                mongo
                    .admin(doc! { "enableSharding": database, "primaryShard": shard })
                    .await;
            }
        } else {
            shop.create_collection("orders").await.unwrap();
        }
        shop.create_collection("notes").await.unwrap();
        mongo
            .root
            .database("results")
            .create_collection("audit")
            .await
            .unwrap();
        let user = async |name, privileges: &[Vec<Document>]| {
            let url = mongo.user(name, &privileges.concat()).await;
            Client::with_uri_str(url).await.unwrap()
        };
        let cluster = Self {
            readers: [
                user("orders-reader", &[to_follow("orders")]).await,
                user("shop-reader", &[to_follow("")]).await,
            ],
            owners: [
                user("orders-owner", &[to_follow("orders"), to_keep_state("shop")]).await,
                user("shop-owner", &[to_follow(""), to_keep_state("shop")]).await,
            ],
            keeper: user("keeper", &[to_keep_state("state")]).await,
            replayer: user("replayer", &[to_replay("shop"), to_replay("state")]).await,
            locks: InMemoryLockService::new(),
            shop,
            mongo,
        };
        keep_images(&cluster.shop, true).await;
        cluster
    }

    /// The database to follow, and the one for the checkpoint and the dead letters.
    pub(super) fn log_in(&self, whole_database: bool, only_reads: bool) -> (Database, Database) {
        let users = if only_reads { &self.readers } else { &self.owners };
        let shop = users[usize::from(whole_database)].database("shop");
        let state = if only_reads {
            self.keeper.database("state")
        } else {
            shop.clone()
        };
        (shop, state)
    }

    /// Takes the lock. A former leader does not notice.
    pub(super) async fn lead(&self, stream: &str) -> Leadership {
        overtake(&self.locks, stream).await
    }

    /// The position in a checkpoint.
    pub(super) async fn position(&self, state: &Database, stream: &str) -> Option<String> {
        let checkpoints = self
            .mongo
            .root
            .database(state.name())
            .collection::<Document>(CHECKPOINTS);
        let checkpoint = checkpoints.find_one(doc! { "_id": stream }).await.unwrap()?;
        let token = checkpoint.get_document("resumeToken").ok()?;
        Some(token.get_str("_data").unwrap().to_owned())
    }
}

pub(super) async fn keep_images(shop: &Database, enabled: bool) {
    let change = doc! { "collMod": "orders", "changeStreamPreAndPostImages": { "enabled": enabled } };
    shop.run_command(change).await.unwrap();
}
