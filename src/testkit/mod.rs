//! Tests for your own [`LockService`].
//!
//! Call this in a test. Pass two instances of your service on the same store, which stand for two processes:
//!
//! ```
//! use leasewarden::{lock::InMemoryLockService, testkit::Contract};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! # let clock = leasewarden::lock::ManualClock::new();
//! # stringify!(
//! let locks = InMemoryLockService::new(); // stands for your service
//! # );
//! # let locks = InMemoryLockService::with_clock(clock.clone());
//! let report = Contract::new(locks.peer(), locks.peer())
//! #   .clock(clock)
//!     .run().await;
//! report.assert_passed();
//! # }
//! ```
//!
//! Each case tests one rule, and is named after it. The rules come from FlowWarden's `LockService`, from Flamingock's
//! `CommunityLockService`, and from faults that once caused two leaders.
//!
//! [Write your own lock service](https://github.com/leasewarden/leasewarden/blob/main/docs/testkit.md) explains a report, and has advice
//! for the service.

// This is test code. A case fails if one of its assertions fails.
#![allow(clippy::expect_used, clippy::missing_panics_doc)]

mod cases;
mod contender;
mod report;

use std::{fmt, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream};
use tokio::time::timeout;

use crate::lock::{LockService, ManualClock, StreamName};

use contender::Contender;
pub use report::{CaseResult, Report, Verdict};

/// How many cases run at once. Most of them wait for a lock to expire. More would slow down a small API server.
const AT_ONCE: usize = 12;

/// Longer than any case takes, unless the service's clock stands still.
const CASE_LIMIT: Duration = Duration::from_secs(600);

/// Test cases for the rules that every [`LockService`] must follow. The [module](self) has an example.
pub struct Contract {
    services: [Arc<dyn LockService>; 2],
    clock: Option<ManualClock>,
    delete: Option<Box<Delete>>,
    only: String,
}

type Delete = dyn Fn(StreamName) -> BoxFuture<'static, ()> + Send + Sync;

/// One rule: A and B compete for the same lock.
struct Case {
    name: &'static str,
    origin: &'static str,
    test: fn(Contender, Contender) -> BoxFuture<'static, ()>,
}

impl fmt::Debug for Contract {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Contract")
            .field("only", &self.only)
            .finish_non_exhaustive()
    }
}

impl Contract {
    /// Takes two lock services on the same store. They stand for two processes.
    ///
    /// The store may have other users: all streams have random names.
    pub fn new(one: impl LockService + 'static, another: impl LockService + 'static) -> Self {
        Self {
            services: [Arc::new(one), Arc::new(another)],
            clock: None,
            delete: None,
            only: String::new(),
        }
    }

    /// Advances this clock instead of waiting. Both services must use it.
    #[must_use]
    pub fn clock(mut self, clock: ManualClock) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Sets a function that deletes a lock's record without the services, as `kubectl delete lease` does. Without it, the case
    /// about deletions is skipped.
    #[must_use]
    pub fn delete<F>(mut self, delete: impl Fn(StreamName) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.delete = Some(Box::new(move |stream| Box::pin(delete(stream))));
        self
    }

    /// Runs only the cases whose name contains `text`.
    #[must_use]
    pub fn only(mut self, text: &str) -> Self {
        text.clone_into(&mut self.only);
        self
    }

    /// Runs the cases. That takes about 10 seconds, mostly because it waits for locks to expire. With a [`clock`](Self::clock), it takes
    /// less than a second.
    pub async fn run(self) -> Report {
        let contract = Arc::new(self);
        // All cases share the manual clock, so they must run one after another.
        let at_once = if contract.clock.is_some() { 1 } else { AT_ONCE };
        let chosen: Vec<_> = cases::ALL.iter().copied().flatten().collect();
        let results = stream::iter(chosen)
            .filter(|case| std::future::ready(case.name.contains(&contract.only)))
            .map(|case| case.run(&contract))
            .buffered(at_once);
        Report {
            results: results.collect().await,
        }
    }
}

impl Case {
    async fn run(&self, contract: &Arc<Contract>) -> CaseResult {
        let a = Contender::new(Arc::clone(contract));
        let test = (self.test)(a.clone(), a.another("B"));
        // Runs in a task of its own, so that a failed assertion ends only this case.
        let verdict = match tokio::spawn(timeout(CASE_LIMIT, test)).await {
            Ok(Ok(())) => a
                .skipped
                .get()
                .map_or(Verdict::Passed, |why| Verdict::Skipped(why)),
            Ok(Err(_)) => Verdict::Failed(format!(
                "it did not end within {CASE_LIMIT:?}. If the service uses a manual clock, pass it to `Contract::clock`"
            )),
            Err(error) => Verdict::Failed(panic_message(error)),
        };
        CaseResult {
            name: self.name,
            origin: self.origin,
            verdict,
        }
    }
}

fn panic_message(error: tokio::task::JoinError) -> String {
    let Ok(panic) = error.try_into_panic() else {
        return "it was cancelled".to_owned();
    };
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "it panicked without a message".to_owned())
}
