//! What the program needs of each store, beyond locking: lists, checks and repairs.

mod hidden;
mod mongodb;
mod redis;
mod sqlite;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
    time::SystemTime,
};

pub(crate) use self::{
    hidden::{HIDDEN, create_hidden},
    redis::RedisAdmin,
    sqlite::LockFile,
};

use crate::{LockError, LockService, LockState, StreamName, stores::StoredLock};

/// A store that people can inspect and repair.
#[async_trait::async_trait]
pub(crate) trait Admin: Send + Sync {
    /// Returns the lock service, and creates the store if it is [`unused`](Self::unused). No other method creates it.
    fn locks(&self) -> Result<Arc<dyn LockService>, LockError>;

    /// A message for the user, if the first leader has yet to create the store. Until then, it reads as empty.
    fn unused(&self) -> Option<String> {
        None
    }

    /// The lock of `stream`, with what is known about its work. A store may also return a lock that has expired, or was released.
    async fn stored(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError>;

    /// Each lock that is held, or whose last leader has failed or died. Others may be included.
    ///
    /// It reads them in pages, each with its own time limit, so that a long list does not delay renewals.
    async fn records(&self) -> Result<BTreeMap<StreamName, StoredLock>, LockError>;

    /// The streams of which the store has any trace. This includes a job between two runs, which `records` may leave out.
    async fn names(&self) -> Result<BTreeSet<StreamName>, LockError>;

    /// The time on the clock that the records refer to.
    async fn now(&self) -> Result<SystemTime, LockError>;

    /// Releases the lock in one step, but only if its holder and its expiry are still those of `seen`. Returns whether it did.
    async fn release_unchanged(&self, stream: &StreamName, seen: &LockState) -> Result<bool, LockError>;

    /// Checks the settings and the rights that locks need in this store, and tries a write. It changes no lock.
    async fn check(&self) -> Vec<Finding>;
}

/// The result of a check: a line in the report of `doctor`.
#[derive(Debug)]
pub(crate) enum Finding {
    /// There is nothing to do.
    Fine(String),
    /// Locks work, but something could be better, or could not be checked.
    Hint(String),
    /// A problem, and how to solve it. It makes the command fail.
    Fix(String),
}

impl Finding {
    pub(crate) fn is_fix(&self) -> bool {
        matches!(self, Self::Fix(_))
    }

    /// The result of a harmless write. Only that shows whether a store which answers reads can also grant a lock.
    pub(crate) fn of_write(store: impl Display, written: Result<(), LockError>) -> Self {
        match written {
            Ok(()) => Self::Fine(format!("{store} accepts writes")),
            Err(error) => Self::Fix(format!("a test write has failed: {error}")),
        }
    }
}
