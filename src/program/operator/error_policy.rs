//! Decides when a reconcile that has failed is retried, and whether its error is logged and counted.

use std::sync::Arc;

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
    support::{last_logged::LOG_AGAIN, mutex::lock},
};

/// Looks the key up in the cache, reconciles it within a span, and turns an error into an [`Action`].
pub(super) async fn with_error_policy<K, F>(
    controller: &Controller,
    store: &Store<K>,
    key: Key,
    reconcile: impl FnOnce(Arc<K>) -> F,
) -> Action
where
    K: Resource<DynamicType = ()> + Clone + 'static,
    F: Future<Output = kube::Result<Action>>,
{
    let begun = Instant::now();
    let object = key.to_ref();
    let Some(stored) = store.get(&object) else {
        return Action::AwaitChange;
    };
    let span = tracing::debug_span!(target: targets::OPERATOR_RECONCILE, "reconcile", %object);
    let reconciled = reconcile(stored).instrument(span.clone()).await;
    let _entered = span.enter();
    tracing::debug!(
        target: targets::OPERATOR_RECONCILE,
        duration_ms = i64::try_from(begun.elapsed().as_millis()).ok(),
        error = reconciled.as_ref().err().map(|error| crate::lock::chain(error)),
        "reconciled"
    );
    let metrics = &controller.context.metrics;
    metrics.reconcile_seconds.observe(begun.elapsed().as_secs_f64());
    match reconciled {
        Ok(action) => action,
        // A deleted object, a terminating namespace and a write conflict are routine, so the metric counts no error.
        Err(kube::Error::Api(status)) if status.code == 404 || is_terminating(&status) => Action::AwaitChange,
        Err(kube::Error::Api(status)) if status.code == 409 => Action::RequeueWithBackoff,
        Err(error) => {
            metrics.reconcile_errors.inc();
            // Rate-limit the warning, because thousands of objects may fail for the same reason.
            if !is_logged(&error) && lock(&controller.error_logged).is_due((), LOG_AGAIN) {
                tracing::warn!(
                    target: targets::OPERATOR_RECONCILE, %object, error = crate::lock::chain(&error),
                    "could not reconcile this object, and maybe others. Trying again"
                );
            }
            Action::RequeueWithBackoff
        }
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
