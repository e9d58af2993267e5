//! [`Observer`]: how the layers above an elector learn what its instances do. So an instance knows none of its callers.

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{leadership::Leadership, settings::Settings};
use crate::lock::{LockError, Operation, StreamName};

/// The methods run on the thread that renews all locks, so they must not block.
pub(super) trait Observer: Send + Sync {
    /// Runs while an instance stands by for `stream`, and is dropped when it stops doing so.
    fn standing_by<'a>(&'a self, _: &'a Settings, _stream: &'a StreamName) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// An instance has acquired its lock, and the caller is about to get this leadership.
    fn elected(&self, _: &Leadership) {}

    /// A request to the store has ended.
    fn requested(&self, _: Operation, _began: Instant, _: Option<&LockError>) {}
}
