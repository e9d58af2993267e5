//! The requests to MongoDB. They use the connection of the lock store, which has time limits, reads and writes with a majority, and keeps
//! passwords out of its errors.

use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::TryStreamExt;
use jiff::Timestamp;
use mongodb::{
    Collection,
    bson::{Document, doc, serialize_to_document},
    error as driver,
    options::ReturnDocument,
};

use super::{change::Change, letters::Letters, stored::Checkpoint};
use crate::{
    LockError, StreamName,
    change_stream::{CHECKPOINTS, DEAD_LETTERS, abort_transaction, origin},
    program::admin::Admin,
    stores::{
        MongoLockService,
        mongodb::error::{MAX_TIME_EXPIRED, UNAUTHORIZED, code},
    },
};

/// A write that waits for this long is taken to be blocked by a transaction.
const WRITE_LIMIT: Duration = Duration::from_secs(2);
/// How often a blocked write is tried. After an abort, the follower may begin another transaction before the write gets its turn.
const WRITE_ATTEMPTS: usize = 5;
/// How many streams an error names.
const NAMES_MAX: u8 = 20;

const NO_REPLICA_SET: i32 = 40573;

/// The checkpoints in one database.
pub(crate) struct Checkpoints {
    server: MongoLockService,
    database: String,
}

impl Checkpoints {
    /// Sets up the connection, but sends no request yet.
    pub(crate) fn new(url: &str) -> anyhow::Result<Self> {
        // Discard the warnings about the URL's options for reads and writes. The URL is usually the follower's, so they are not for us.
        let server = MongoLockService::with_warnings(url, |_| {})?;
        let database = server
            .database()
            .context("the URL names no database. Write mongodb://HOST/DATABASE")?
            .to_owned();
        Ok(Self { server, database })
    }

    async fn call<T>(
        &self,
        requests: impl AsyncFnOnce(Collection<Document>) -> Result<T, driver::Error>,
    ) -> Result<T, LockError> {
        let connection = &self.server.connection;
        connection
            .call(|store| requests(store.database.collection(CHECKPOINTS)))
            .await
    }

    /// The server's time.
    pub(crate) async fn now(&self) -> anyhow::Result<Timestamp> {
        Ok(self.server.now().await?.try_into()?)
    }

    pub(crate) async fn read(&self, stream: &StreamName) -> Result<Option<Checkpoint>, LockError> {
        let find = self.call(async |all| all.find_one(doc! { "_id": stream.as_str() }).await);
        let Some(document) = find.await? else {
            return Ok(None);
        };
        let origin = self.call(async |all| origin(&all).await).await?;
        Ok(Some(Checkpoint { document, origin }))
    }

    /// The dead letters of `stream`, or why they cannot be counted. Such an error must not keep anybody from repairing the checkpoint.
    pub(crate) async fn letters(&self, stream: &StreamName) -> Result<Letters, String> {
        let sum_up = self.server.connection.call(|store| async {
            let letters = store.database.collection::<Document>(DEAD_LETTERS);
            match letters.aggregate(Letters::pipeline(stream)).await {
                Ok(mut sums) => Ok(Ok(sums.try_next().await?.unwrap_or_default())),
                Err(error) if code(&error) == Some(UNAUTHORIZED) => {
                    Ok(Err(format!("this user lacks `find` on {DEAD_LETTERS}")))
                }
                Err(error) => Err(error),
            }
        });
        let sums = sum_up.await.map_err(|error| error.to_string())??;
        Ok(Letters::new(&self.database, stream, &sums))
    }

    /// Says that `stream` has no checkpoint here, and which streams have one.
    pub(crate) async fn explain_missing(&self, stream: &StreamName) -> Result<String, LockError> {
        let find = self.call(async |all| {
            let first = all.find(doc! {}).sort(doc! { "_id": 1 });
            first.limit(i64::from(NAMES_MAX) + 1).await?.try_collect().await
        });
        let found: Vec<Document> = find.await?;
        let mut names: Vec<_> = found.iter().flat_map(|found| found.get_str("_id")).collect();
        if let Some(beyond) = names.get_mut(usize::from(NAMES_MAX)) {
            *beyond = "and more";
        }
        let others = if names.is_empty() {
            "It has none at all. If the follower keeps its checkpoint in another database, name that in the URL".to_owned()
        } else {
            format!("These streams have one: {}", names.join(", "))
        };
        let database = &self.database;
        Ok(format!(
            "the database {database} has no checkpoint of {stream}. {others}"
        ))
    }

    /// The position of a change stream that begins now.
    pub(crate) async fn current_position(&self) -> anyhow::Result<Document> {
        let watch = self.server.connection.call(|store| async {
            // Ask for an empty batch, because only then does the server tell the position before the first event.
            match store.database.watch().batch_size(0).await {
                Ok(events) => Ok(events.resume_token().ok_or("this server does not tell its position")),
                Err(error) if code(&error) == Some(NO_REPLICA_SET) => Ok(Err(
                    "this server has no change streams, so it cannot tell the current position. Name the followed database with --source",
                )),
                Err(error) if code(&error) == Some(UNAUTHORIZED) => Ok(Err(
                    "this user may not watch the whole database, so it cannot tell the current position. Give --source a URL whose user \
                     has `find` and `changeStream` on that database",
                )),
                Err(error) => Err(error),
            }
        });
        Ok(serialize_to_document(&watch.await?.map_err(anyhow::Error::msg)?)?)
    }

    /// Writes the change, unless it no longer fits the checkpoint. Returns the new checkpoint.
    pub(crate) async fn write(&self, read: Checkpoint, change: &Change) -> anyhow::Result<Checkpoint> {
        for (filter, update) in change.writes(&read) {
            if let Some(document) = self.update(&filter, &update).await? {
                return Ok(Checkpoint { document, ..read });
            }
        }
        bail!(
            "nothing was changed, because the position has moved since it was shown. The stream may work again, so look at it again"
        )
    }

    /// Returns the new document, or `None` if the filter does not match.
    async fn update(&self, filter: &Document, update: &Document) -> anyhow::Result<Option<Document>> {
        for _ in 0..WRITE_ATTEMPTS {
            let write = self.call(async |all| {
                let update = all.find_one_and_update(filter.clone(), update.clone());
                let update = update.return_document(ReturnDocument::After);
                match update.max_time(WRITE_LIMIT).await {
                    Err(error) if code(&error) == Some(MAX_TIME_EXPIRED) => Ok(Written::Blocked),
                    answer => Ok(Written::Done(answer?)),
                }
            });
            match write.await {
                Ok(Written::Done(document)) => return Ok(document),
                Ok(Written::Blocked) => {
                    self.call(async |all| abort_transaction(&all, filter.clone()).await)
                        .await?;
                }
                Err(LockError::Unknown(why)) => {
                    bail!("{why}. The change may have been written, so look at the checkpoint again");
                }
                Err(error) => bail!(error),
            }
        }
        bail!(
            "nothing was changed, because an open transaction blocks the checkpoint. To end it, log in as the same user as the follower. \
             Or stop the follower, and try again after a minute"
        )
    }
}

enum Written {
    Done(Option<Document>),
    Blocked,
}
