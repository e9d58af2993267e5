//! Decides when a reconcile that has failed is retried, and whether its error is logged and counted.

use std::sync::Mutex;

use kube::{Resource, runtime::reflector::Store};
use tokio::time::Instant;
use tracing::Instrument;

use super::{
    controller::Controller,
    work_queue::{Action, Key},
};
use crate::{
    LockError,
    lease::is_terminating,
    program::targets,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        mutex::lock,
    },
};

/// Wraps a reconciler for a [`WorkQueue`](super::work_queue::WorkQueue): looks the key up in the cache, reconciles within a span, and turns an error into an [`Action`].
pub(super) fn with_error_policy<K: Resource<DynamicType = ()> + Clone + 'static>(
    controller: &Controller,
    store: &Store<K>,
    reconcile: impl AsyncFn(&Controller, &K) -> kube::Result<Action>,
) -> impl AsyncFn(&Key) -> Action {
    let logged = Mutex::new(LastLogged::default());
    async move |key| {
        let begun = Instant::now();
        let object = key.to_ref();
        let Some(stored) = store.get(&object) else {
            return Action::AwaitChange;
        };
        let span = tracing::debug_span!(target: targets::OPERATOR_RECONCILE, "reconcile", %object);
        let reconciled = reconcile(controller, &stored).instrument(span.clone()).await;
        let _entered = span.enter();
        tracing::debug!(
            target: targets::OPERATOR_RECONCILE,
            duration_ms = i64::try_from(begun.elapsed().as_millis()).ok(),
            error = reconciled.as_ref().err().map(|error| crate::lock::chain(error)),
            "reconciled"
        );
        let (action, is_ok) = match reconciled {
            Ok(action) => (action, true),
            // A deleted object, a terminating namespace and a write conflict are routine, so the metric counts no error.
            Err(kube::Error::Api(status)) if status.code == 404 || is_terminating(&status) => {
                (Action::AwaitChange, true)
            }
            Err(kube::Error::Api(status)) if status.code == 409 => (Action::RequeueWithBackoff, true),
            Err(error) => {
                // Rate-limit the warning, because thousands of objects may fail for the same reason.
                if !is_logged(&error) && lock(&logged).is_due((), LOG_AGAIN) {
                    tracing::warn!(
                        target: targets::OPERATOR_RECONCILE, %object, error = crate::lock::chain(&error),
                        "could not reconcile this object, and maybe others. Trying again"
                    );
                }
                (Action::RequeueWithBackoff, false)
            }
        };
        controller.context.metrics.reconciled(begun.elapsed(), is_ok);
        action
    }
}

/// Whether [`requests`](super::requests) has logged this error.
fn is_logged(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(_) => true,
        kube::Error::Service(error) => matches!(error.downcast_ref(), Some(LockError::ActionRequired(_))),
        _ => false,
    }
}
