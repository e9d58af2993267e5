//! [`Follower`]: the settings of a follower, and the calls that run it.

use std::{marker::PhantomData, sync::Arc};

use mongodb::{
    ClientSession, Collection, Database, bson::Document, change_stream::event::ChangeStreamEvent,
    options::ChangeStreamOptions,
};
use serde::de::DeserializeOwned;

use super::{
    dead_letters::DeadLetters,
    delivery::Delivery,
    error::{FollowError, HandlerError},
    failure::{Decision, Failure},
    handler::{Batches, BatchesInTransaction, Each, EachInTransaction, Hook},
    source::{READ_DEADLINE, Source},
};
use crate::Leadership;

/// Follows the changes of a collection or a database while this process leads. `T` is the type of the documents.
///
/// The checkpoint has the name of the leadership's stream, and refuses a follower of another source. A new stream begins at the
/// current time, unless it [continues others](Self::continues), or has a [rebuild hook](Self::rebuild) or a starting point in its
/// [options](Self::options).
///
/// ```no_run
/// # use leasewarden::{Leadership, change_stream::{FollowError, Follower}, mongodb::Database};
/// /// Register this with your `LeaderElectionCoordinator`.
/// async fn follow(shop: Database, leadership: Leadership) -> Result<(), FollowError> {
///     Follower::database(&shop)
///         .run_each(&leadership, async move |event| {
///             println!("{:?}", event.full_document);
///             Ok(())
///         })
///         .await
/// }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Follower<T = Document> {
    settings: Settings,
    documents: PhantomData<fn() -> T>,
}

#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) source: Source,
    pub(super) checkpoints: Database,
    /// The streams that this one continues.
    pub(super) predecessors: Vec<String>,
    pub(super) on_failure: Option<Arc<Hook<Failure, Decision>>>,
    pub(super) rebuild: Option<Arc<Hook<Leadership, ()>>>,
    pub(super) rebuild_when_lost: bool,
}

impl Follower {
    /// Follows all collections of a database, except those with Leasewarden's checkpoints, dead letters and locks.
    pub fn database(database: &Database) -> Self {
        Self::new(database.clone(), None)
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> Follower<T> {
    /// Follows one collection, and decodes its documents as `T`. Only `Document` and `RawDocumentBuf` keep keys such as `$date` as they
    /// are stored.
    pub fn collection(collection: &Collection<T>) -> Self {
        let database = collection.client().database(&collection.namespace().db);
        Self::new(database, Some(collection.clone_with_type()))
    }

    fn new(database: Database, collection: Option<Collection<Document>>) -> Self {
        let settings = Settings {
            checkpoints: database.clone(),
            predecessors: Vec::new(),
            source: Source {
                database,
                collection,
                pipeline: Vec::new(),
                options: ChangeStreamOptions::default(),
                deadline: READ_DEADLINE,
            },
            on_failure: None,
            rebuild: None,
            rebuild_when_lost: false,
        };
        Self {
            settings,
            documents: PhantomData,
        }
    }

    /// Sets the stages, such as `$match`, through which the server passes the events. They must keep `_id` and `operationType`.
    ///
    /// If the last is `$changeStreamSplitLargeEvent`, the follower joins the fragments, and your handler gets whole events.
    pub fn pipeline(mut self, stages: impl IntoIterator<Item = Document>) -> Self {
        self.settings.source.pipeline = stages.into_iter().collect();
        self
    }

    /// Sets the driver's options, such as `full_document`. A starting point in them applies only if the checkpoint has no position.
    pub fn options(mut self, options: ChangeStreamOptions) -> Self {
        self.settings.source.options = options;
        self
    }

    /// Keeps the checkpoint in a database of any client, so that you only need read access to the source. The session of a transaction then
    /// belongs to that client. Default: the database that you follow.
    pub fn checkpoint_in(mut self, database: &Database) -> Self {
        self.settings.checkpoints = database.clone();
        self
    }

    /// Names the streams whose work this one takes over, after you have renamed a stream or
    /// [changed its parts](https://github.com/leasewarden/leasewarden/blob/main/docs/change-stream-parts.md).
    ///
    /// If this stream has no position yet, it begins at the oldest position of `streams`, and runs no rebuild hook. Their checkpoints must
    /// be in the same database as its own, and are only read. The follower [fails](FollowError::CannotContinue) unless each has a usable
    /// position. Only if none of them has a checkpoint does a rebuild hook or a starting point apply instead.
    ///
    /// Stop the followers of `streams` first. Events that only some of them have handled come again, even with transactions.
    pub fn continues(mut self, streams: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.settings.predecessors = streams.into_iter().map(|name| name.as_ref().to_owned()).collect();
        self
    }

    /// Sets the hook that decides what happens after a [`Failure`]. If the hook itself fails or panics, the follower stops.
    ///
    /// The default tries an event five times within three seconds, and then stops. It never skips.
    /// [Transient transaction errors](Self::run_in_transactions) do not reach the hook. Nor do errors with the label
    /// `SystemOverloadedError`, which are also retried if a hook returns them. A watchdog limits each call of the handler and of the
    /// hook, but not the number of attempts or the backoff between them.
    ///
    /// Each call gets a clone of the closure, so keep state that changes in an `Arc`.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use leasewarden::change_stream::{Decision, Follower};
    /// # fn example(follower: Follower) -> Follower {
    /// follower.on_failure(async |failure| {
    ///     let is_outage = failure.error().is::<std::io::Error>();
    ///     Ok(if is_outage { Decision::Retry(Duration::from_secs(5)) } else { Decision::Stop })
    /// })
    /// # }
    /// ```
    pub fn on_failure<F>(mut self, hook: impl FnOnce(Failure) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Decision, HandlerError>> + Send + 'static,
    {
        self.settings.on_failure = Some(Arc::new(Hook::new(hook)));
        self
    }

    /// Sets a failure hook that retries as the default does, but then stores the event in `letters` and goes on.
    pub fn dead_letters(self, letters: DeadLetters) -> Self {
        self.on_failure(async move |failure: Failure| match failure.retry_or_stop() {
            Decision::Stop => Ok(letters.store(&failure).await.map(|()| Decision::Skip)?),
            retry => Ok(retry),
        })
    }

    /// Sets the hook that brings your results up to date with the documents that exist. It runs if the stream has no position of its
    /// own or to [continue](Self::continues), and after `leasewarden checkpoint STREAM --rebuild`. Then the handler gets all events since
    /// the hook first began, so it may see a change that the hook has seen too.
    ///
    /// A request to stop drops the hook's future. Each new leader runs the hook again until one completes it. With a watchdog, call
    /// [`Leadership::progress`] in it. Each call gets a clone of the closure.
    pub fn rebuild<F>(mut self, hook: impl FnOnce(Leadership) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.settings.rebuild = Some(Arc::new(Hook::new(hook)));
        self
    }

    /// Runs the [`rebuild`](Self::rebuild) hook also in place of the errors [`HistoryLost`](FollowError::HistoryLost) and
    /// [`ForeignCheckpoint`](FollowError::ForeignCheckpoint). Without such a hook, they stay errors.
    pub fn rebuild_when_lost(mut self) -> Self {
        self.settings.rebuild_when_lost = true;
        self
    }

    /// Calls `handler` for each event, in order and **at least once**: after a crash, the events of about the last second come again.
    ///
    /// When a [stop is requested](Leadership::stop_requested), this lets the handler finish, saves the checkpoint and returns. The next
    /// leader then repeats nothing. If leadership is lost, the handler's future is dropped.
    ///
    /// In a spawned task or a coordinator's work, write `async move |event|`. If the closure holds a reference, the compiler says
    /// that `Send` is not general enough. Give it a clone or an `Arc` instead.
    ///
    /// # Errors
    /// [`FollowError`]. Transient MongoDB errors, such as a new primary, are logged and retried. An error or a panic of the handler goes
    /// to the [failure hook](Self::on_failure) first.
    ///
    /// # Cancellation
    /// Dropping the future loses no event, but repeats some, as a crash does.
    pub async fn run_each(
        &self,
        leadership: &Leadership,
        handler: impl AsyncFnMut(ChangeStreamEvent<T>) -> Result<(), HandlerError>,
    ) -> Result<(), FollowError> {
        Delivery::run(&self.settings, leadership, Each(handler)).await
    }

    /// Like [`run_each`](Self::run_each), but handles each event in a transaction that also saves the checkpoint. Writes that use the
    /// session take effect **exactly once**.
    ///
    /// Return every error of such a write, and do not commit or abort yourself. MongoDB aborts the transaction after any failed write,
    /// also after a duplicate key. The resulting `NoSuchTransaction` goes to the failure hook.
    ///
    /// Other errors with the label `TransientTransactionError`, such as a write conflict, are retried without a limit and without the
    /// hook. For that, return the driver's error itself, or as the `source` of your own, as `anyhow` and `thiserror` do. If you
    /// replace it with a message of your own, it counts as a failure.
    ///
    /// # Errors
    /// As for [`run_each`](Self::run_each).
    pub async fn run_in_transactions(
        &self,
        leadership: &Leadership,
        handler: impl AsyncFnMut(ChangeStreamEvent<T>, &mut ClientSession) -> Result<(), HandlerError>,
    ) -> Result<(), FollowError> {
        Delivery::run(&self.settings, leadership, EachInTransaction(handler)).await
    }

    /// Like [`run_each`](Self::run_each), but passes the events that have already arrived together, and then saves the checkpoint. A
    /// batch has at most 1,000 events, or the `batch_size` of the options, from one reply of at most 16 MiB. It is never empty.
    ///
    /// If a batch fails, its events come again one by one, unless MongoDB is overloaded. Only a single event goes to the failure hook.
    /// Your handler keeps its state, so discard whatever it has buffered from the failed batch.
    ///
    /// # Errors
    /// As for [`run_each`](Self::run_each).
    pub async fn run_batches(
        &self,
        leadership: &Leadership,
        handler: impl AsyncFnMut(Vec<ChangeStreamEvent<T>>) -> Result<(), HandlerError>,
    ) -> Result<(), FollowError> {
        Delivery::run(&self.settings, leadership, Batches(handler)).await
    }

    /// Handles [batches](Self::run_batches) in [transactions](Self::run_in_transactions): exactly once, with one commit for many events.
    /// It is fastest if the handler writes each batch with one `insert_many` or `bulk_write`.
    ///
    /// # Errors
    /// As for [`run_each`](Self::run_each).
    pub async fn run_batches_in_transactions(
        &self,
        leadership: &Leadership,
        handler: impl AsyncFnMut(Vec<ChangeStreamEvent<T>>, &mut ClientSession) -> Result<(), HandlerError>,
    ) -> Result<(), FollowError> {
        Delivery::run(&self.settings, leadership, BatchesInTransaction(handler)).await
    }
}
