//! [`Denial`]: how a store tells the election that the server has denied a request.
//!
//! [`LockError`](super::LockError) is public, and has no room for this. A field of the request would get lost in a user's wrapper that
//! implements only `release`. So the denial is a task-local value. If a wrapper spawns the call, the denial counts as an outage.

use std::cell::Cell;

/// The API server's 401 and 403.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Denial {
    Unauthorized,
    Forbidden,
}

tokio::task_local! {
    static DENIAL: Cell<Option<Denial>>;
}

impl Denial {
    /// Runs a call of a lock service. Returns its answer, and the last denial that the store has reported.
    pub(crate) async fn during<F: Future>(call: F) -> (F::Output, Option<Self>) {
        let call = async { (call.await, DENIAL.with(Cell::get)) };
        DENIAL.scope(Cell::new(None), call).await
    }

    /// Does nothing outside [`during`](Self::during).
    pub(crate) fn report(self) {
        let _ = DENIAL.try_with(|denial| denial.set(Some(self)));
    }
}
