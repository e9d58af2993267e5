//! What a row works with: a database and a lock file of its own, consumers as processes, and the records that they leave.

use std::{rc::Rc, time::Duration};

use futures_util::TryStreamExt;
use leasewarden_harness::{Mongo, Process, Signal, Store, eventually_within, output};
use mongodb::{
    Collection,
    bson::{Document, RawDocumentBuf, doc, serialize_to_document},
};
use serde_json::{Value, json};
use tokio::{sync::OnceCell, time::sleep};

use super::{
    Variant,
    replicas::{python, test_as_replica},
    shop::{SMALL_OPLOG, STREAM, Shop, replica_set},
};

/// Longer than any row needs on a busy machine, and short enough to report several failed rows before the test is ended.
pub(super) const LIMIT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Language {
    Rust,
    #[allow(dead_code, reason = "`tests/interop` uses it")]
    Python,
}

/// The replica sets that all rows share.
pub(super) struct Servers {
    first: Mongo,
    /// With a position that has left its oplog.
    second: OnceCell<(Mongo, Document)>,
}

impl Servers {
    pub(super) async fn start() -> Self {
        Self {
            first: replica_set(&[]).await,
            second: OnceCell::new(),
        }
    }

    async fn second(&self) -> &(Mongo, Document) {
        let start = async || {
            let mongo = replica_set(SMALL_OPLOG).await;
            let shop = Shop::new(&mongo, "lost").await;
            shop.lose_history().await;
            let checkpoint = shop.checkpoint(doc! {}).await;
            (mongo, checkpoint.get_document("resumeToken").unwrap().clone())
        };
        self.second.get_or_init(start).await
    }
}

pub(super) struct Scene<'a> {
    servers: &'a Servers,
    /// The database with the orders, the checkpoint and the dead letters.
    pub(super) shop: Shop,
    pub(super) orders: Collection<Document>,
    pub(super) in_transactions: bool,
    is_quiet: bool,
    /// The language of the consumers, and the other one.
    languages: [Language; 2],
    store: Rc<Store>,
    serve: OnceCell<Process>,
}

impl<'a> Scene<'a> {
    pub(super) async fn new(
        servers: &'a Servers,
        number: usize,
        languages: [Language; 2],
        variant: Variant,
    ) -> Self {
        let shop = Shop::new(&servers.first, &format!("shop{number}")).await;
        Self {
            servers,
            orders: shop.collection("orders"),
            shop,
            in_transactions: matches!(variant, Variant::Transactions | Variant::Swapped),
            is_quiet: variant == Variant::Quiet,
            languages,
            store: Rc::new(Store::file()),
            serve: OnceCell::new(),
        }
    }

    /// The same scene on the second replica set.
    pub(super) async fn elsewhere(&self) -> Self {
        self.on(&self.servers.second().await.0).await
    }

    /// The same scene on these servers.
    pub(super) async fn on(&self, mongo: &Mongo) -> Self {
        let shop = Shop::new(mongo, self.shop.database.name()).await;
        Self {
            orders: shop.collection("orders"),
            shop,
            store: self.store.clone(),
            serve: OnceCell::new(),
            ..*self
        }
    }

    /// The same scene on the second replica set, with a checkpoint whose position has left the oplog.
    pub(super) async fn with_lost_position(&self) -> Self {
        let scene = self.elsewhere().await;
        scene.save(self.servers.second().await.1.clone()).await;
        scene
    }

    pub(super) fn port(&self) -> u16 {
        self.servers.first.members[0].port
    }

    /// From now on, consumers are in the other language. In the run with Rust, that is Rust too.
    pub(super) fn change_language(&mut self) {
        self.languages.reverse();
    }

    /// Starts a consumer with these [settings](super::consumer::Settings).
    pub(super) async fn spawn(&self, settings: &Value) -> Consumer {
        let mut command = match self.languages[0] {
            Language::Rust => test_as_replica(),
            Language::Python => {
                let arguments = ["serve", "--listen=127.0.0.1:0", "--log-format=json"];
                let start = async || Process::start(&mut self.store.command(&arguments));
                let address = self.serve.get_or_init(start).await.address().await;
                python("tests/change_streams/scenarios/consumer.py", &address)
            }
        };
        let own = json!({"url": self.shop.url, "transactions": self.in_transactions});
        command.env("SETTINGS", with(&own, settings.clone()).to_string());
        Consumer(Process::start(command.env("LEASEWARDEN_STORE", self.store.url())).with_limit(LIMIT))
    }

    /// Starts a consumer, and waits until the stream has a position.
    pub(super) async fn start(&self, settings: &Value) -> Consumer {
        let mut consumer = self.spawn(settings).await;
        let has_position = doc! { "resumeToken": { "$exists": true } };
        eventually_within(LIMIT, "the stream has a position", async || {
            let status = consumer.0.status();
            let found = self.checkpoints().find_one(has_position.clone()).await.unwrap();
            assert!(found.is_some() || status.is_none(), "it has ended: {status:?}");
            found
        })
        .await;
        consumer
    }

    /// Starts a consumer with `writes` as its backlog. In a quiet scene, they come only after it has passed the present without them.
    pub(super) async fn resume(&self, settings: &Value, writes: impl Future<Output = ()>) -> Consumer {
        if !self.is_quiet {
            writes.await;
            return self.spawn(settings).await;
        }
        // Without its source, a quiet stream keeps its position.
        self.shop.database.create_collection("orders").await.unwrap();
        let is_later = doc! { "resumeToken._data": { "$gt": self.now().await.get("_data") } };
        let consumer = self.spawn(settings).await;
        self.shop.checkpoint(is_later).await;
        writes.await;
        consumer
    }

    /// Kills a consumer, and releases its lock, so that no row waits for a TTL.
    pub(super) async fn kill(&self, mut consumer: Consumer) {
        consumer.0.kill();
        self.leasewarden(&["release", STREAM, "--force", "--yes"]).await;
    }

    /// Like [`kill`](Self::kill), but never releases the lock of a standby. `serve` releases that of a killed client by itself.
    pub(super) async fn kill_for_a_standby(&self, consumer: Consumer) {
        if self.languages[0] == Language::Rust {
            self.kill(consumer).await;
        }
    }

    pub(super) async fn leasewarden(&self, arguments: &[&str]) -> String {
        output(&mut self.store.command(arguments)).await.assert(0, "")
    }

    /// Runs `leasewarden checkpoint`.
    pub(super) async fn checkpoint(&self, options: &[&str]) -> String {
        let arguments = ["checkpoint", STREAM, "--mongodb", &self.shop.url];
        self.leasewarden(&[&arguments, options].concat()).await
    }

    pub(super) fn checkpoints(&self) -> Collection<Document> {
        self.shop.collection("_leasewarden_checkpoints")
    }

    /// Writes a checkpoint in the format of commit 4b267a7e.
    pub(super) async fn save(&self, position: Document) {
        let checkpoint = doc! { "_id": STREAM, "token": 0, "resumeToken": position };
        self.checkpoints().insert_one(checkpoint).await.unwrap();
    }

    /// Saves the current position. The first consumer then gets all later events in one batch.
    pub(super) async fn save_now(&self) {
        self.save(self.now().await).await;
    }

    /// The current position.
    pub(super) async fn now(&self) -> Document {
        let events = self.orders.watch().batch_size(0).await.unwrap();
        serialize_to_document(&events.resume_token()).unwrap()
    }

    /// The position of the first event that `write` causes in the database.
    pub(super) async fn position_of(&self, write: impl Future<Output = ()>) -> Document {
        let mut events = self.shop.database.watch().await.unwrap();
        write.await;
        serialize_to_document(&events.try_next().await.unwrap().unwrap().id).unwrap()
    }

    /// The stream's position and source, which a refused follower must leave as they are.
    pub(super) async fn place(&self) -> Document {
        let checkpoints = self.checkpoints();
        let fields = doc! { "_id": 0, "resumeToken": 1, "source": 1, "rebuild": 1 };
        let stored = checkpoints.find_one(doc! { "_id": STREAM }).projection(fields);
        stored.await.unwrap().unwrap()
    }

    pub(super) async fn insert(&self, orders: impl IntoIterator<Item = Document>) {
        self.orders.insert_many(orders).await.unwrap();
    }

    pub(super) async fn set(&self, order: i32, fields: Document) {
        let update = self
            .orders
            .update_one(doc! { "_id": order }, doc! { "$set": fields });
        update.await.unwrap();
    }

    /// Where consumers record what their `handler`, `hook` or `rebuild` has got, and the `updates` among the events.
    pub(super) fn records(&self, kind: &str) -> Collection<RawDocumentBuf> {
        let name = format!("{}-records", self.shop.database.name());
        self.shop.database.client().database(&name).collection(kind)
    }

    /// Waits for this many records, and returns all of them.
    pub(super) async fn recorded(&self, kind: &str, count: usize) -> Vec<RawDocumentBuf> {
        let records = self.records(kind);
        let mut found = 0;
        // The limit is for the next record, so a busy machine may take its time for many.
        while found < count as u64 {
            found = eventually_within(LIMIT, (records.namespace(), "has", count), async || {
                let now = records.count_documents(doc! {}).await.unwrap();
                if now > found { Ok(now) } else { Err(now) }
            })
            .await;
            sleep(Duration::from_millis(50)).await;
        }
        records.find(doc! {}).await.unwrap().try_collect().await.unwrap()
    }

    /// Checks that the handlers have accepted the events of exactly these orders so far, and returns their records.
    pub(super) async fn handled(&self, orders: impl IntoIterator<Item = i32>) -> Vec<RawDocumentBuf> {
        let orders = Vec::from_iter(orders);
        let records = self.recorded("handler", orders.len()).await;
        let found = records.iter().map(|record| record.get_i32("order").unwrap());
        assert_eq!(Vec::from_iter(found), orders, "in {}", self.shop.database.name());
        records
    }

    /// Waits until the handlers have accepted each of these orders, at least once.
    pub(super) async fn handled_at_least(&self, orders: impl IntoIterator<Item = i32>) {
        let records = self.records("handler");
        for order in orders {
            eventually_within(LIMIT, (records.namespace(), "has", order), async || {
                records.find_one(doc! { "order": order }).await.unwrap()
            })
            .await;
        }
    }
}

/// `settings`, with `more` of them.
pub(super) fn with(settings: &Value, more: Value) -> Value {
    let all = [settings.clone(), more].into_iter();
    all.flat_map(|part| part.as_object().unwrap().clone()).collect()
}

/// A consumer leads once. It is killed when this is dropped.
pub(super) struct Consumer(pub(super) Process);

impl Consumer {
    /// Sends SIGTERM, waits for a clean exit, and returns the log.
    pub(super) async fn stop(self) -> String {
        self.0.signal(Signal::TERM);
        self.ends_with(0, "").await
    }

    /// Waits until the follower ends with an error that has this text, and returns the log.
    pub(super) async fn fails(self, text: &str) -> String {
        self.ends_with(1, text).await
    }

    /// Waits until a replay has ended with this many letters left, and returns the log.
    pub(super) async fn leaves(self, letters: u64) -> String {
        self.ends_with(0, &format!("{letters} left")).await
    }

    async fn ends_with(mut self, code: i32, text: &str) -> String {
        assert_eq!(self.0.code().await, Some(code));
        let log = self.0.stderr();
        let (_, outcome) = log.rsplit_once("outcome: ").unwrap();
        assert!(outcome.contains(text), "expected {text:?}");
        log
    }
}
