//! [`Follower`]: passes events to a handler. It recovers from every passing fault in one way: it starts again from the checkpoint.

use std::{marker::PhantomData, time::Duration};

use mongodb::{
    ClientSession, Collection, Database, bson::Document, change_stream::event::ChangeStreamEvent,
    options::ChangeStreamOptions,
};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{
    cursor::{Cursor, Source},
    error::{FollowError, HandlerError},
};
use crate::{
    Leadership,
    support::{backoff::backoff, telemetry::CHANGE_STREAM},
};

/// Follows the changes of a collection or a database while this process leads. `T` is the type of the documents.
///
/// The checkpoint has the name of the leadership's stream, so give each follower a stream of its own.
///
/// ```no_run
/// # use leasewarden::{LeaderElector, change_stream::Follower, mongodb::Database};
/// # async fn example(elector: LeaderElector, shop: Database) -> Result<(), Box<dyn std::error::Error>> {
/// let leadership = elector.lead("orders").await?;
/// Follower::database(&shop)
///     .run(&leadership, |event| async move {
///         println!("{:?}", event.full_document);
///         Ok(())
///     })
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Follower<T = Document> {
    source: Source,
    documents: PhantomData<fn() -> T>,
}

impl Follower {
    /// Follows all collections of a database, except those with Leasewarden's checkpoints and locks.
    pub fn database(database: &Database) -> Self {
        Self::new(database.clone(), None)
    }
}

impl<T: DeserializeOwned + Send + Sync> Follower<T> {
    /// Follows one collection.
    pub fn collection(collection: &Collection<T>) -> Self {
        let namespace = collection.namespace();
        Self::new(collection.client().database(&namespace.db), Some(namespace.coll))
    }

    fn new(database: Database, collection: Option<String>) -> Self {
        let source = Source {
            checkpoints: database.clone(),
            database,
            collection,
            pipeline: Vec::new(),
            options: ChangeStreamOptions::default(),
        };
        Self {
            source,
            documents: PhantomData,
        }
    }

    /// Sets the stages, such as `$match`, through which the server passes the events. They must keep `_id` and `operationType`.
    pub fn pipeline(mut self, stages: impl IntoIterator<Item = Document>) -> Self {
        self.source.pipeline = stages.into_iter().collect();
        self
    }

    /// Sets the driver's options, such as `full_document`. A starting point in them applies only if the checkpoint has no position.
    pub fn options(mut self, options: ChangeStreamOptions) -> Self {
        self.source.options = options;
        self
    }

    /// Keeps the checkpoint in another database of the same client. Default: the database that you follow.
    pub fn checkpoint_database(mut self, name: &str) -> Self {
        self.source.checkpoints = self.source.database.client().database(name);
        self
    }

    /// Calls `handler` for each event, in order and **at least once**: after a crash, the events of about the last second come again.
    ///
    /// When a [stop is requested](Leadership::stop_requested), this lets the handler finish, saves the checkpoint and returns. The next
    /// leader then repeats nothing. If leadership is lost, the handler's future is dropped.
    ///
    /// # Errors
    /// [`FollowError`]. Passing faults of MongoDB, such as a new primary, are logged and retried.
    ///
    /// # Cancellation
    /// Dropping the future loses no event, but repeats some, as a crash does.
    pub async fn run<F>(
        &self,
        leadership: &Leadership,
        mut handler: impl FnMut(ChangeStreamEvent<T>) -> F,
    ) -> Result<(), FollowError>
    where
        F: Future<Output = Result<(), HandlerError>>,
    {
        let mut failures = 0;
        loop {
            let attempt = Box::pin(async {
                let mut cursor = Cursor::open(&self.source, leadership).await?;
                while let Some(event) = cursor.next(leadership).await? {
                    let position = event.id.clone();
                    if let Err(error) = handler(event).await {
                        return Err(cursor.fail(FollowError::Handler(error)).await);
                    }
                    cursor.mark_handled(position);
                    leadership.progress();
                    failures = 0;
                }
                Ok(())
            });
            match leadership.run(attempt).await? {
                Ok(()) => return Ok(()),
                Err(error) => wait_to_retry(error, &mut failures, leadership).await?,
            }
        }
    }

    /// Like [`run`](Self::run), but handles each event in a transaction that also saves the checkpoint. Writes that use the session
    /// take effect **exactly once**.
    ///
    /// Return every error of such a write, and do not commit or abort yourself. If MongoDB aborts the transaction, for example after a
    /// write conflict, the handler gets the event again.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn run_in_transactions(
        &self,
        leadership: &Leadership,
        mut handler: impl AsyncFnMut(ChangeStreamEvent<T>, &mut ClientSession) -> Result<(), HandlerError>,
    ) -> Result<(), FollowError> {
        let mut failures = 0;
        loop {
            let attempt = Box::pin(async {
                let mut cursor = Cursor::open(&self.source, leadership).await?;
                while let Some(event) = cursor.next(leadership).await? {
                    // After an error, dropping the cursor aborts the transaction.
                    let session = cursor.start_transaction(&event.id).await?;
                    handler(event, session)
                        .await
                        .map_err(FollowError::in_transaction)?;
                    session.commit_transaction().await?;
                    leadership.progress();
                    failures = 0;
                }
                Ok(())
            });
            match leadership.run(attempt).await? {
                Ok(()) => return Ok(()),
                Err(error) => wait_to_retry(error, &mut failures, leadership).await?,
            }
        }
    }
}

/// Returns `error` if there should be no retry.
async fn wait_to_retry(
    error: FollowError,
    failures: &mut u32,
    leadership: &Leadership,
) -> Result<(), FollowError> {
    if !error.is_transient() || leadership.is_stop_requested() {
        if let Some(kind) = error.kind().filter(|_| !error.is_transient()) {
            leadership.suspect_failure(kind);
        }
        return Err(error);
    }
    let stream = leadership.stream();
    tracing::warn!(target: CHANGE_STREAM, %stream, %error, "{stream} starts again from its checkpoint");
    *failures = failures.saturating_add(1);
    let pause = backoff(Duration::from_millis(10), Duration::from_secs(2), *failures);
    Ok(leadership.run(sleep(pause)).await?)
}
