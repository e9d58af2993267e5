//! Caches a result that many requests need, such as a connection. Concurrent requests share one attempt to get it.

use std::sync::Mutex;

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};

use crate::{
    LockError,
    support::{mutex::lock, runtime::runtime},
};

type Attempt<T> = Shared<BoxFuture<'static, Result<T, LockError>>>;

pub(super) struct Cached<T>(Mutex<Option<Attempt<T>>>);

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone + Send + Sync + 'static> Cached<T> {
    /// Calls `start`, unless an attempt has succeeded or is under way. The attempt runs on our own runtime, because a connection ends with
    /// its runtime, and the caller's may end first.
    pub(super) fn get<F>(&self, start: impl FnOnce() -> F) -> Attempt<T>
    where
        F: Future<Output = Result<T, LockError>> + Send + 'static,
    {
        let mut last = lock(&self.0);
        last.take_if(|attempt| matches!(attempt.peek(), Some(Err(_))));
        let attempt = last.get_or_insert_with(|| {
            let task = runtime().spawn(start());
            let result = task.map(|done| done.map_err(|error| LockError::Unknown(error.to_string()))?);
            let attempt = result.boxed().shared();
            // Poll the attempt to its end, so that `peek` sees the result even if all callers have given up.
            runtime().spawn(attempt.clone());
            attempt
        });
        attempt.clone()
    }

    pub(super) fn has_succeeded(&self) -> bool {
        lock(&self.0).as_ref().and_then(success).is_some()
    }

    /// Forgets a success, so that the next caller starts again.
    pub(super) fn forget_if(&self, is_stale: impl FnOnce(&T) -> bool) {
        lock(&self.0).take_if(|attempt| success(attempt).is_some_and(is_stale));
    }
}

fn success<T>(attempt: &Attempt<T>) -> Option<&T> {
    attempt.peek()?.as_ref().ok()
}
