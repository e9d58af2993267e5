//! Connects at the first call, and limits the time of each call. The driver finds the primary, and connects again.

use std::{
    sync::{Arc, Once},
    time::{Duration, SystemTime},
};

use futures_util::StreamExt;
use mongodb::{
    Client, Collection, Database, IndexModel,
    bson::{Document, doc},
    error::{Error, ErrorKind},
    event::{
        EventHandler,
        sdam::{SdamEvent, TopologyDescription},
    },
    options::{ClientOptions, ConnectionString, IndexOptions, ReadConcern, ReturnDocument, WriteConcern},
};
use tokio::{
    sync::{OnceCell, watch},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    admission::{Admission, Permit},
    error::{DUPLICATE_KEY, code, explain, is_unauthorized, without_primary},
    record::{Claim, LOCKS, TOKENS},
    standbys::Standbys,
    work::is_latest,
};
use crate::{
    LockError,
    stores::millis,
    support::{log::log, runtime::runtime, telemetry::LOCK},
};

/// The timeout of a call.
pub(super) const LIMIT: Duration = Duration::from_secs(5);
/// The driver and the server give up a little earlier, so that the caller learns why.
const REQUEST_LIMIT: Duration = Duration::from_millis(4500);
/// The backoff before opening the change stream again. Only replica sets have change streams.
const WATCH_AGAIN: Duration = Duration::from_secs(30);
/// How long the server keeps a change stream poll open. By default, even a leader that was once a standby would poll each second.
const WATCH_WAIT: Duration = Duration::from_secs(30);
/// How long the last token of a stream is kept. After that, the clock alone gives a higher one.
const TOKEN_RETENTION: Duration = Duration::from_hours(7 * 24);

/// Our defaults for `maxPoolSize`, `maxConnecting` and `maxIdleTimeMS`. The driver's are 10 connections, opened two at a time, which is too
/// slow for jobs that are due at once on a distant server. `pool.rs` decides how much of this is used.
const POOL_SIZE: u32 = 100;
const CONNECTING: u32 = 50;
const IDLE: Duration = Duration::from_secs(60);
/// The change stream keeps one connection, and so does the creation of the index while a member is down. Calls need a third.
const POOL_SIZE_MIN: u32 = 3;

pub(crate) struct Connection {
    pub(crate) url: ConnectionString,
    /// A random id of this process. It tells two processes apart if they use the same instance id.
    pub(super) process: String,
    pub(super) standbys: Arc<Standbys>,
    /// The driver's view of the servers.
    pub(crate) topology: watch::Sender<Option<TopologyDescription>>,
    pub(super) admission: Arc<Admission>,
    /// The acquisitions that a release must wait for, even if their callers have given up.
    pub(super) acquisitions: watch::Sender<Vec<Claim>>,
    store: OnceCell<Store>,
    first_login: OnceCell<()>,
}

pub(crate) struct Store {
    pub(crate) database: Database,
    pub(crate) locks: Collection<Document>,
    pub(crate) tokens: Collection<Document>,
    token_index: Once,
    _watch: AbortOnDropHandle<()>,
}

impl Connection {
    pub(super) fn new(mut url: ConnectionString) -> Self {
        let max_connecting = *url.max_connecting.get_or_insert(CONNECTING);
        let pool_size = match url.max_pool_size {
            // In other drivers, 0 means no limit.
            None | Some(0) => POOL_SIZE.max(url.min_pool_size.unwrap_or(0)),
            Some(size) => size.max(POOL_SIZE_MIN),
        };
        url.max_pool_size = Some(pool_size);
        // Raise the interval to this driver's minimum. The Java driver allows shorter ones.
        url.heartbeat_frequency = url
            .heartbeat_frequency
            .map(|it| it.max(Duration::from_millis(500)));
        url.max_idle_time.get_or_insert(IDLE);
        Self {
            admission: Arc::new(Admission::new(pool_size, max_connecting)),
            url,
            process: uuid::Uuid::new_v4().simple().to_string(),
            standbys: Arc::default(),
            topology: watch::Sender::new(None),
            acquisitions: watch::Sender::default(),
            store: OnceCell::new(),
            first_login: OnceCell::new(),
        }
    }

    /// Waits for a permit, and sends some requests, with one time limit for all of them.
    pub(crate) async fn call<'a, T, F>(
        self: &'a Arc<Self>,
        requests: impl FnOnce(&'a Store) -> F,
    ) -> Result<T, LockError>
    where
        F: IntoFuture<Output = Result<T, Error>>,
    {
        self.call_with(&self.permit().await?, requests).await
    }

    pub(super) async fn permit(&self) -> Result<Permit, LockError> {
        self.admission.admit_call().await.ok_or_else(|| self.silence())
    }

    /// Like [`call`](Self::call), for a caller that has its permit.
    pub(super) async fn call_with<'a, T, F>(
        self: &'a Arc<Self>,
        _permit: &Permit,
        requests: impl FnOnce(&'a Store) -> F,
    ) -> Result<T, LockError>
    where
        F: IntoFuture<Output = Result<T, Error>>,
    {
        let answer = async {
            let store = self.store.get_or_try_init(|| self.connect()).await?;
            self.log_in(store).await.map_err(|error| self.explain(&error))?;
            requests(store).await.map_err(|error| self.explain(&error))
        };
        let answer = timeout(LIMIT, answer).await.map_err(|_| self.silence())??;
        self.admission.count_answer();
        Ok(answer)
    }

    /// Logs in on one connection first. Until a login succeeds, the driver hashes the password for each new connection, and several hashes
    /// at once could block our thread for a long time.
    async fn log_in(&self, store: &Store) -> Result<(), Error> {
        if self.url.credential.is_some() {
            let ping = async || store.database.run_command(doc! { "ping": 1 }).await.map(drop);
            self.first_login.get_or_try_init(ping).await?;
        }
        Ok(())
    }

    fn explain(&self, error: &Error) -> LockError {
        match *error.kind {
            ErrorKind::ServerSelection { .. } => self.without_primary().unwrap_or_else(|| explain(error)),
            _ => explain(error),
        }
    }

    /// The error of a call that has timed out.
    pub(super) fn silence(&self) -> LockError {
        self.without_primary()
            .unwrap_or_else(|| LockError::Unknown(format!("MongoDB did not answer within {LIMIT:?}")))
    }

    fn without_primary(&self) -> Option<LockError> {
        self.topology.borrow().as_ref().and_then(without_primary)
    }

    async fn connect(self: &Arc<Self>) -> Result<Store, LockError> {
        let store = Store::connect(Arc::clone(self));
        // Connect on our own runtime, because connections end with their runtime, and the caller's may end first.
        let connected = AbortOnDropHandle::new(runtime().spawn(store)).await;
        connected.map_err(|error| LockError::Unknown(error.to_string()))?
    }
}

impl Store {
    async fn connect(connection: Arc<Connection>) -> Result<Self, LockError> {
        let (url, topology) = (connection.url.clone(), connection.topology.clone());
        let standbys = Arc::clone(&connection.standbys);
        let mut options = ClientOptions::parse(url).await.map_err(|error| explain(&error))?;
        // Wait for a majority, because a failover loses a write that only one server has.
        let mut majority = WriteConcern::majority();
        majority.w_timeout = Some(REQUEST_LIMIT);
        options.write_concern = Some(majority);
        options.read_concern = Some(ReadConcern::majority());
        options.server_selection_timeout = Some(REQUEST_LIMIT);
        options.sdam_event_handler = Some(EventHandler::callback(move |event| {
            if let SdamEvent::TopologyDescriptionChanged(change) = event {
                topology.send_replace(Some(change.new_description));
            }
        }));
        let admission = Arc::clone(&connection.admission);
        options.cmap_event_handler = Some(EventHandler::callback(move |event| admission.observe(event)));
        let client = Client::with_options(options).map_err(|error| match &*error.kind {
            ErrorKind::Io(error) => LockError::ActionRequired(format!(
                "cannot use MongoDB: cannot read the file of tlsCertificateKeyFile: {error}"
            )),
            _ => explain(&error),
        })?;
        let database = client
            .default_database()
            .unwrap_or_else(|| client.database("test"));
        let locks = database.collection(LOCKS);
        Ok(Self {
            _watch: AbortOnDropHandle::new(tokio::spawn(watch_releases(locks.clone(), standbys))),
            token_index: Once::new(),
            tokens: database.collection(TOKENS),
            database,
            locks,
        })
    }

    /// The highest fencing token that the stream may have had, unless the server has lost data.
    pub(super) async fn last_token(&self, stream: &str) -> Result<i64, Error> {
        let Some(token) = self.tokens.find_one(doc! { "_id": stream }).await? else {
            // The token may have expired during a long leadership. Tokens are times, and we allow a day for a wrong clock.
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            return Ok(millis(
                (now + Duration::from_hours(24)).saturating_sub(TOKEN_RETENTION),
            ));
        };
        // A token that somebody has set in the shell is no integer.
        Ok(token.get_i64("token").unwrap_or(i64::MAX))
    }

    /// Creates a fencing token that is higher than all earlier ones of the stream, and returns its document.
    pub(super) async fn next_token(&self, stream: &str) -> Result<Option<Document>, Error> {
        self.token_index
            .call_once(|| drop(runtime().spawn(expire_tokens(self.tokens.clone()))));
        // Convert with `$toLong`, because a token that somebody has set in the shell is a floating-point number.
        let next = doc! { "$max": [{ "$add": [{ "$toLong": "$token" }, 1_i64] }, { "$toLong": "$$NOW" }] };
        // Use the token as the time for the TTL index, so that a token that is ahead of the clock does not expire too early.
        let time = doc! { "$toDate": &next };
        let released = doc! { "$cond": [is_latest(), "$released", "$$REMOVE"] };
        let change = doc! { "$set": { "token": next, "time": time, "released": released } };
        update(&self.tokens, doc! { "_id": stream }, change, true).await
    }
}

/// Creates the TTL index that deletes old tokens. Nobody awaits this, because building an index waits for all replica set members.
async fn expire_tokens(tokens: Collection<Document>) {
    let options = IndexOptions::builder().expire_after(TOKEN_RETENTION).build();
    let index = IndexModel::builder()
        .keys(doc! { "time": 1 })
        .options(options)
        .build();
    // Log a refusal only as info: an administrator may have created the index, and withheld the right on purpose.
    if tokens
        .create_index(index)
        .await
        .is_err_and(|error| is_unauthorized(&error))
    {
        log!(info, target: LOCK, "the MongoDB user lacks the right createIndex on the collection {TOKENS}, so the tokens of unused streams may never expire");
    }
}

/// Tells the standbys of each release, if the server has change streams.
async fn watch_releases(locks: Collection<Document>, standbys: Arc<Standbys>) {
    standbys.exist.cancelled().await;
    let mut has_logged = false;
    loop {
        let deletions = doc! { "$match": { "operationType": "delete" } };
        match locks
            .watch()
            .pipeline([deletions])
            .max_await_time(WATCH_WAIT)
            .await
        {
            Ok(mut events) => {
                while let Some(Ok(event)) = events.next().await {
                    if let Ok(stream) = event.document_key.unwrap_or_default().get_str("_id") {
                        standbys.sightings.forget(stream);
                        standbys.tell(stream, None);
                    }
                }
            }
            Err(error) if is_unauthorized(&error) && !std::mem::replace(&mut has_logged, true) => {
                log!(
                    info, target: LOCK,
                    "the MongoDB user lacks the right changeStream on the collection {LOCKS}, so a standby needs up to a second \
                     to notice a release"
                );
            }
            Err(_) => {}
        }
        sleep(WATCH_AGAIN).await;
    }
}

/// Changes a record in one step, and returns it.
pub(super) async fn update(
    collection: &Collection<Document>,
    record: Document,
    change: Document,
    creates: bool,
) -> Result<Option<Document>, Error> {
    loop {
        let update = collection.find_one_and_update(record.clone(), vec![change.clone()]);
        match update
            // A busy server must not apply this after the caller has given up, and has released the lock.
            .max_time(REQUEST_LIMIT)
            .upsert(creates)
            .return_document(ReturnDocument::After)
            .await
        {
            // Retry, because another process has just created the record.
            Err(error) if code(&error) == Some(DUPLICATE_KEY) => {}
            answer => return answer,
        }
    }
}
