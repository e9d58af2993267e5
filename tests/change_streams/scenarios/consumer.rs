//! The consumer in Rust. It leads once, records what it gets in a database of its own, and prints how it has ended.
//!
//! `consumer.py` does the same.

use std::{
    env,
    future::pending,
    process::exit,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use leasewarden::{
    LeaderElector, Leadership, Ttl,
    change_stream::{DeadLetters, Decision, Failure, Follower, HandlerError},
    stores::SqliteLockService,
};
use mongodb::{
    Client, ClientSession, Database,
    action::Action,
    bson::{Binary, Document, Timestamp, doc, spec::BinarySubtype},
    change_stream::event::ChangeStreamEvent,
    options::{
        ChangeStreamOptions, ClientOptions, FullDocumentBeforeChangeType, FullDocumentType, ServerApi,
        ServerApiVersion,
    },
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use super::shop::STREAM;

/// The JSON in the environment variable `SETTINGS`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Settings {
    url: String,
    /// The database for the checkpoint, if it is not the followed one. The records are on the same client.
    checkpoint_url: Option<String>,
    /// The clients may use only version 1 of the Stable API.
    strict: bool,
    transactions: bool,
    /// In seconds. By default, no row lasts until a renewal.
    ttl: Option<u64>,
    /// In seconds.
    watchdog: Option<u64>,
    /// By default, [`STREAM`].
    stream: Option<String>,
    /// By default, `orders`.
    collection: Option<String>,
    /// Follow the database instead of that collection.
    database: bool,
    pipeline: Vec<Document>,
    continues: Vec<String>,
    /// The starting point, as Unix time.
    since: Option<u32>,
    full_document: Option<FullDocumentType>,
    full_document_before_change: Option<FullDocumentBeforeChangeType>,
    /// Rust reads each document as an [`Order`].
    typed: bool,

    /// The handler refuses this order.
    refuse: Option<i32>,
    /// Each refusal takes this many seconds, and so does each call of the failure hook.
    slow: u64,
    /// Before a refusal, it deletes the dead letter of this order.
    deletes_letter: Option<i32>,
    /// It refuses with a panic. In Python, that is a `BaseException`, as PyO3 raises it.
    panics: bool,
    /// It never returns from this order.
    hang: Option<i32>,
    /// It records this order, and returns only when a stop is requested.
    until_stop: Option<i32>,
    /// It fails once in this many calls.
    fail_every: Option<u32>,
    /// For this order, it causes a duplicate key, and ignores the error.
    duplicate: Option<i32>,
    /// It then writes again, so the handler fails instead of the commit.
    writes_again: bool,
    /// The Python handler leaves its work to a thread, and returns a `future` or a list of `futures`. Rust ignores this.
    returns: Option<String>,
    /// The Rust handler returns only the text of the driver's errors. `anyhow` leaves no more of them.
    as_text: bool,

    /// The decision of the failure hook at each attempt. Without any, there is no hook.
    hook: Vec<Step>,
    dead_letters: bool,
    /// Replay the dead letters instead of following.
    replay: bool,
    rebuild: Option<Rebuild>,
    rebuild_when_lost: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Step {
    Retry,
    /// Retry after an hour.
    Wait,
    /// Retry after more than the watchdog's time.
    Outwait,
    Panic,
    Skip,
    /// Store a dead letter, and skip.
    Store,
    Stop,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Rebuild {
    Finish,
    Hang,
    Panic,
    /// Return without an error when a stop is requested.
    GiveUp,
}

#[derive(Serialize, Deserialize)]
struct Order {
    total: i32,
}

#[derive(Serialize)]
struct Record<T> {
    order: i32,
    document: Option<T>,
}

struct Consumer {
    settings: Settings,
    shop: Database,
    /// Has the checkpoint and the dead letters.
    home: Database,
    records: Database,
    calls: AtomicU32,
}

pub(super) async fn main() {
    let log = tracing_subscriber::fmt().with_ansi(false);
    log.with_writer(std::io::stderr).init();
    let settings: Settings = serde_json::from_str(&env::var("SETTINGS").unwrap()).unwrap();
    let connect = async |url| {
        let mut options = ClientOptions::parse(url).await.unwrap();
        let api = ServerApi::builder().version(ServerApiVersion::V1).strict(true);
        options.server_api = settings.strict.then(|| api.build());
        Client::with_options(options).unwrap().default_database().unwrap()
    };
    let shop = connect(&settings.url).await;
    let home = match &settings.checkpoint_url {
        Some(url) => connect(url).await,
        None => shop.clone(),
    };
    let consumer: &'static _ = Box::leak(Box::new(Consumer {
        records: home.client().database(&format!("{}-records", home.name())),
        settings,
        shop,
        home,
        calls: AtomicU32::new(0),
    }));
    let name = consumer.settings.collection.as_deref().unwrap_or("orders");
    let orders = consumer.shop.collection::<Document>(name);
    let outcome = match consumer.settings {
        Settings { replay: true, .. } => consumer.replay().await,
        Settings { database: true, .. } => consumer.lead(Follower::database(&consumer.shop)).await,
        Settings { typed: true, .. } => {
            let orders = orders.clone_with_type::<Order>();
            consumer.lead(Follower::collection(&orders)).await
        }
        _ => consumer.lead(Follower::collection(&orders)).await,
    };
    let code = outcome.is_err().into();
    eprintln!("outcome: {}", outcome.unwrap_or_else(|error| error.to_string()));
    exit(code);
}

impl Consumer {
    async fn replay(&self) -> Result<String, HandlerError> {
        let letters = DeadLetters::new(&self.home);
        let left = letters.replay(STREAM, async |event| self.handle::<Document>(event, None).await);
        Ok(format!("{} left", left.await?))
    }

    async fn lead<T>(&'static self, follower: Follower<T>) -> Result<String, HandlerError>
    where
        T: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let mut terminate = signal(SignalKind::terminate())?;
        let locks = SqliteLockService::open(&env::var("LEASEWARDEN_STORE")?["local:".len()..])?;
        let mut elector = LeaderElector::new(locks).ttl(Ttl::from_secs(self.settings.ttl.unwrap_or(600))?);
        if let Some(seconds) = self.settings.watchdog {
            elector = elector.watchdog(Duration::from_secs(seconds))?;
        }
        eprintln!("competing");
        let leadership = elector
            .lead(self.settings.stream.as_deref().unwrap_or(STREAM))
            .await?;
        let clone = leadership.clone();
        let stopper = tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                () = clone.stop_requested() => {}
            }
            clone.release().await;
        });

        let follower = self.configure(follower);
        let result = if self.settings.transactions {
            let handler = async |event, session: &mut _| self.handle(event, Some(session)).await;
            follower.run_in_transactions(&leadership, handler).await
        } else {
            let handler = async |event: ChangeStreamEvent<T>| {
                let order = event
                    .document_key
                    .as_ref()
                    .and_then(|key| key.get_i32("_id").ok());
                self.handle(event, None).await?;
                if order.is_some() && order == self.settings.until_stop {
                    leadership.stop_requested().await;
                }
                Ok(())
            };
            follower.run_each(&leadership, handler).await
        };
        leadership.release().await;
        stopper.await?;
        Ok(result.map(|()| "stopped".to_owned())?)
    }

    fn configure<T: DeserializeOwned + Send + Sync + 'static>(
        &'static self,
        follower: Follower<T>,
    ) -> Follower<T> {
        let settings = &self.settings;
        let options = ChangeStreamOptions::builder()
            .start_at_operation_time(settings.since.map(|time| Timestamp { time, increment: 0 }))
            .full_document(settings.full_document.clone())
            .full_document_before_change(settings.full_document_before_change.clone());
        let mut follower = follower
            .pipeline(settings.pipeline.clone())
            .continues(&settings.continues)
            .options(options.build());
        if settings.checkpoint_url.is_some() {
            follower = follower.checkpoint_in(&self.home);
        }
        if !settings.hook.is_empty() {
            follower = follower.on_failure(async move |failure: Failure| self.decide(failure).await);
        }
        if settings.dead_letters {
            follower = follower.dead_letters(DeadLetters::new(&self.home));
        }
        if settings.rebuild.is_some() {
            follower = follower.rebuild(async move |leadership: Leadership| self.rebuild(&leadership).await);
        }
        if settings.rebuild_when_lost {
            follower = follower.rebuild_when_lost();
        }
        follower
    }

    async fn handle<T: Serialize + Send + Sync>(
        &self,
        event: ChangeStreamEvent<T>,
        mut session: Option<&mut ClientSession>,
    ) -> Result<(), HandlerError> {
        let order = event.document_key.map_or(Ok(0), |key| key.get_i32("_id"))?;
        let call = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        if self.settings.refuse == Some(order)
            || self.settings.fail_every.is_some_and(|n| call.is_multiple_of(n))
        {
            if let Some(order) = self.settings.deletes_letter {
                let letters = self.home.collection::<Document>("_leasewarden_dead_letters");
                letters.delete_one(doc! { "documentKey._id": order }).await?;
            }
            sleep(Duration::from_secs(self.settings.slow)).await;
            let refusal = format!("refused by process {}", std::process::id());
            assert!(!self.settings.panics, "{refusal}");
            return Err(refusal.into());
        }
        if self.settings.hang == Some(order) {
            pending::<()>().await;
        }
        if let Some(update) = event.update_description {
            let updates = self.records.collection::<Document>("updates");
            let insert = updates.insert_one(update.updated_fields);
            insert
                .optional(session.as_deref_mut(), |insert, session| insert.session(session))
                .await?;
        }
        let document = event.full_document;
        let records = self.records.collection::<Record<T>>("handler");
        let insert = records.insert_one(Record { order, document });
        let wrap = |error: mongodb::error::Error| -> HandlerError {
            if self.settings.as_text {
                error.to_string().into()
            } else {
                error.into()
            }
        };
        let inserted = insert
            .optional(session.as_deref_mut(), |insert, session| insert.session(session))
            .await
            .map_err(wrap)?;
        if self.settings.duplicate == Some(order) {
            let records = records.clone_with_type::<Document>();
            let again = records.insert_one(doc! { "_id": inserted.inserted_id });
            let session = session.unwrap();
            again.session(&mut *session).await.unwrap_err();
            if self.settings.writes_again {
                records.insert_one(doc! {}).session(session).await.map_err(wrap)?;
            }
        }
        Ok(())
    }

    async fn decide(&self, failure: Failure) -> Result<Decision, HandlerError> {
        sleep(Duration::from_secs(self.settings.slow)).await;
        let steps = &self.settings.hook;
        let decision = match steps[steps.len().min(failure.attempt() as usize) - 1] {
            Step::Retry => Decision::Retry(Duration::from_millis(100)),
            Step::Wait => Decision::Retry(Duration::from_secs(3600)),
            Step::Outwait => Decision::Retry(Duration::from_secs(self.settings.watchdog.unwrap() + 1)),
            Step::Panic => panic!("undecided"),
            Step::Skip => Decision::Skip,
            Step::Stop => Decision::Stop,
            Step::Store => {
                DeadLetters::new(&self.home).store(&failure).await?;
                return Ok(Decision::Skip);
            }
        };
        // A large event would not fit into its record.
        let start = Vec::from_iter(failure.event().as_bytes().iter().copied().take(10_000));
        let record = doc! {
            "stream": failure.stream().to_string(),
            "error": failure.error().to_string(),
            "attempt": failure.attempt(),
            "key": failure.key(),
            "position": failure.position(),
            "complete": failure.is_complete(),
            "event": Binary { subtype: BinarySubtype::Generic, bytes: start },
        };
        self.records.collection("hook").insert_one(record).await?;
        Ok(decision)
    }

    async fn rebuild(&self, leadership: &Leadership) -> Result<(), HandlerError> {
        let checkpoints = self.home.collection::<Document>("_leasewarden_checkpoints");
        let record = doc! { "checkpoint": checkpoints.find_one(doc! {}).await? };
        self.records.collection("rebuild").insert_one(record).await?;
        match self.settings.rebuild {
            Some(Rebuild::Hang) => pending().await,
            Some(Rebuild::Panic) => panic!("not rebuilt"),
            Some(Rebuild::GiveUp) => leadership.stop_requested().await,
            _ => {}
        }
        Ok(())
    }
}
