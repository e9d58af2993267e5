//! A database to follow, and followers inside the test's process.

use std::{future::pending, pin::pin, time::Duration};

use futures_util::{FutureExt, TryStreamExt};
use leasewarden::{
    LeaderElector, Leadership, StreamName, Ttl,
    change_stream::{FollowError, Follower},
    lock::InMemoryLockService,
};
use leasewarden_harness::{Mongo, eventually, eventually_within, within};
use mongodb::{
    Client, Collection, Database,
    bson::{Document, doc},
    options::{ChangeStreamOptions, ReadConcern},
};
use tokio::{
    sync::{Notify, mpsc},
    task::JoinHandle,
};

/// The stream of the examples.
pub(crate) const STREAM: &str = "audit";
/// A replica whose claim has failed tries again only after a minute or two.
pub(crate) const PATIENCE: Duration = Duration::from_secs(300);

/// Arguments for a server that soon trims its oplog. It does that only after it has synced its data.
pub(crate) const SMALL_OPLOG: &[&str] = &["--oplogSize=1", "--syncdelay=1"];

/// A replica set of one. Only a follower can end an open transaction before the test does.
pub(crate) async fn replica_set(arguments: &[&str]) -> Mongo {
    let always = [
        "--replSet=shop",
        "--setParameter=transactionLifetimeLimitSeconds=3600",
    ];
    let mongo = Mongo::start_with(&[&always, arguments].concat()).await;
    let server = &mongo.members[0];
    let config = doc! { "_id": "shop", "members": [{ "_id": 0, "host": server.address() }] };
    server
        .run_command(doc! { "replSetInitiate": config })
        .await
        .unwrap();
    mongo.wait_until_healthy().await;
    mongo
}

/// Leads with the next token of `locks`. The lock is in a store of its own, so no former leader notices, as if its clock were wrong.
pub(crate) async fn overtake(locks: &InMemoryLockService, stream: &str) -> Leadership {
    let name = StreamName::new(stream).unwrap();
    let lead = async |locks: &InMemoryLockService| {
        locks.delete(&name);
        let elector = LeaderElector::new(locks.peer()).ttl(Ttl::from_secs(3600).unwrap());
        elector.lead(stream).await.unwrap()
    };
    let (next, own) = (lead(locks).await, InMemoryLockService::new());
    for token in 1..next.token().unwrap().get() {
        own.take_over(&name, &token.to_string());
    }
    next.release().await;
    lead(&own).await
}

/// Requests a stop. The rest of a release would wait for the caller's own clone.
pub(crate) fn request_stop(leadership: &Leadership) {
    let _ = leadership.clone().release().now_or_never();
}

/// Adds a member without a vote to a [`replica_set`]. It has the tag `use:reads`.
pub(crate) async fn add_secondary(mongo: &Mongo) -> Mongo {
    let second = Mongo::start_with(&["--replSet=shop"]).await;
    tag_a_member(mongo, &second, 1).await;
    second
}

/// Gives the tag `use:reads` only to the primary (0) or the secondary (1), and waits until the secondary knows that.
pub(crate) async fn tag_a_member(mongo: &Mongo, second: &Mongo, tagged: usize) {
    let (primary, secondary) = (&mongo.members[0], &second.members[0]);
    let mut members = [
        doc! { "_id": 0, "host": primary.address() },
        doc! { "_id": 1, "host": secondary.address(), "votes": 0, "priority": 0 },
    ];
    members[tagged].insert("tags", doc! { "use": "reads" });
    let hello = eventually("the primary answers", async || {
        primary.run_command(doc! { "hello": 1 }).await.ok()
    })
    .await;
    let version = hello.get_i32("setVersion").unwrap() + 1;
    let config = doc! { "_id": "shop", "version": version, "members": members.as_slice() };
    eventually("the members are configured", async || {
        primary
            .run_command(doc! { "replSetReconfig": &config })
            .await
            .ok()
    })
    .await;
    eventually("it is a secondary", async || {
        let hello = secondary.run_command(doc! { "hello": 1 }).await.ok()?;
        (hello.get_bool("secondary").ok()? && hello.get_i32("setVersion").ok()? == version).then_some(())
    })
    .await;
}

pub(crate) struct Shop {
    pub(crate) url: String,
    pub(crate) database: Database,
    pub(crate) locks: InMemoryLockService,
}

impl Shop {
    pub(crate) async fn new(mongo: &Mongo, name: &str) -> Self {
        let url = mongo.url.replace("/shop", &format!("/{name}"));
        let database = Client::with_uri_str(&url).await.unwrap().database(name);
        Self {
            url,
            database,
            locks: InMemoryLockService::new(),
        }
    }

    pub(crate) fn collection(&self, name: &str) -> Collection<Document> {
        self.database.collection(name)
    }

    pub(crate) fn orders(&self) -> Follower {
        Follower::collection(&self.collection("orders"))
    }

    pub(crate) async fn insert(&self, ids: impl IntoIterator<Item = i32>) {
        let orders = ids.into_iter().map(|id| doc! { "_id": id });
        self.collection("orders").insert_many(orders).await.unwrap();
    }

    /// The ids in the collection `audit`.
    pub(crate) async fn audited(&self) -> Vec<i32> {
        let entries = self.collection("audit").find(doc! {}).await.unwrap();
        entries
            .map_ok(|entry| audited_id(&entry))
            .try_collect()
            .await
            .unwrap()
    }

    /// Waits until the checkpoint has a position, and matches `filter`.
    pub(crate) async fn checkpoint(&self, filter: Document) -> Document {
        let what = format!("{} has a checkpoint with {filter}", self.database.name());
        let filter = doc! { "_id": STREAM, "resumeToken": { "$exists": true }, "$and": [filter] };
        let checkpoints = self.collection("_leasewarden_checkpoints");
        let find = || {
            checkpoints
                .find_one(filter.clone())
                .read_concern(ReadConcern::majority())
        };
        eventually_within(PATIENCE, &what, async || find().await.ok()?).await
    }

    pub(crate) async fn edit_checkpoint(&self, update: Document) {
        let checkpoints = self.collection("_leasewarden_checkpoints");
        checkpoints
            .update_one(doc! { "_id": STREAM }, update)
            .await
            .unwrap();
    }

    pub(crate) async fn lead(&self) -> Leadership {
        overtake(&self.locks, STREAM).await
    }

    /// Starts a new leader, and waits until it has the checkpoint.
    pub(crate) async fn follow(&self, follower: Follower) -> Running {
        let running = Running::start(follower, self.lead().await);
        self.checkpoint(doc! { "token": running.leadership.token().unwrap().get() })
            .await;
        running
    }

    /// Leaves a checkpoint with these orders after it.
    pub(crate) async fn backlog(&self, ids: impl IntoIterator<Item = i32>) {
        self.follow(self.orders()).await.stop().await;
        self.insert(ids).await;
    }

    /// Leaves a checkpoint at an event that only a follower with expanded events gets: the creation of the collection `orders`.
    pub(crate) async fn stop_at_an_expanded_event(&self) {
        let options = ChangeStreamOptions::builder().show_expanded_events(true).build();
        let follower = self.orders().options(options);
        self.follow(follower.clone()).await.stop().await;
        self.database.create_collection("orders").await.unwrap();
        let (leadership, handled) = (self.lead().await, Notify::new());
        let running = follower.run_each(&leadership, async |_| {
            handled.notify_one();
            leadership.stop_requested().await;
            Ok(())
        });
        let mut running = pin!(running);
        tokio::select! {
            ended = &mut running => panic!("{ended:?}"),
            () = within("the event comes", handled.notified()) => {}
        }
        request_stop(&leadership);
        within("it stops", running).await.unwrap();
    }

    /// Leaves a checkpoint whose position has left the oplog. The server needs [`SMALL_OPLOG`].
    pub(crate) async fn lose_history(&self) {
        self.backlog([0]).await;
        let oplog = self
            .database
            .client()
            .database("local")
            .collection::<Document>("oplog.rs");
        let order = doc! { "ns": self.collection("orders").namespace().to_string() };
        eventually_within(PATIENCE, "the oplog is trimmed", async || {
            let filler = doc! { "text": "x".repeat(500_000) };
            self.collection("filler").insert_one(filler).await.unwrap();
            oplog.find_one(order.clone()).await.ok()?.is_none().then_some(())
        })
        .await;
        // Keep what comes from here on.
        let resize = doc! { "replSetResizeOplog": 1, "size": 990.0 };
        self.database
            .client()
            .database("admin")
            .run_command(resize)
            .await
            .unwrap();
    }
}

/// Runs `next` while a leader hangs in the transaction for the next order.
pub(crate) async fn with_open_transaction(shop: &Shop, next: impl Future<Output = ()>) {
    let (follower, leadership, written) = (shop.orders(), shop.lead().await, Notify::new());
    let mut hanging = pin!(follower.run_in_transactions(&leadership, async |event, session| {
        let entry = doc! { "inserted": event.full_document };
        shop.collection("audit")
            .insert_one(entry)
            .session(session)
            .await?;
        written.notify_one();
        pending().await
    }));
    tokio::select! {
        ended = &mut hanging => panic!("{ended:?}"),
        () = written.notified() => next.await,
    }
}

pub(crate) fn audited_id(entry: &Document) -> i32 {
    entry.get_document("inserted").unwrap().get_i32("_id").unwrap()
}

/// A follower that reports the key of each changed document.
pub(crate) struct Running {
    leadership: Leadership,
    keys: mpsc::UnboundedReceiver<Document>,
    task: JoinHandle<Result<(), FollowError>>,
}

impl Running {
    pub(crate) fn start(follower: Follower, leadership: Leadership) -> Self {
        let (sender, keys) = mpsc::unbounded_channel();
        let clone = leadership.clone();
        let task = tokio::spawn(async move {
            let running = follower.run_each(&clone, async move |event| {
                if let Some(key) = event.document_key {
                    sender.send(key).unwrap();
                }
                Ok(())
            });
            running.await
        });
        Self {
            leadership,
            keys,
            task,
        }
    }

    pub(crate) async fn handles(&mut self, ids: impl IntoIterator<Item = i32>) {
        for id in ids {
            match within("an event comes", self.keys.recv()).await {
                Some(key) => assert_eq!(key, doc! { "_id": id }),
                None => panic!("it has ended before {id}: {:?}", (&mut self.task).await),
            }
        }
    }

    pub(crate) async fn stop(mut self) {
        within("it stops", self.leadership.release()).await;
        self.task.await.unwrap().unwrap();
        assert_eq!(self.keys.recv().await, None);
    }

    pub(crate) async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }

    /// Waits for its error. It must not handle another event.
    pub(crate) async fn error(mut self) -> FollowError {
        assert_eq!(within("it fails", self.keys.recv()).await, None);
        self.task.await.unwrap().unwrap_err()
    }
}
