//! Logs why writes are slow.
//!
//! If the backend of an admission webhook does not answer, every write of a Lease takes as long as the webhook's time-out.
//! Nothing else in the cluster reports that. But webhooks do not delay reads. So if a read is quick, a webhook is the likely
//! cause.

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{api::Api, window::Window};
use crate::support::{log::emit, mutex::lock, telemetry::LEASE};

/// A write that takes longer than this is slow.
const SLOW: Duration = Duration::from_secs(2);
/// How often to log it.
const EVERY: Duration = Duration::from_secs(300);

/// Waits for the reply to a write. If it is slow, this logs a warning, and how long a read takes.
pub(super) async fn warn_if_slow<T>(
    api: &Arc<Api>,
    window: &Window,
    lease: &str,
    reply: impl Future<Output = T>,
) -> T {
    let begin = Instant::now();
    let mut reply = pin!(reply);
    tokio::select! {
        biased;
        reply = &mut reply => return reply,
        () = sleep(SLOW) => {}
    }
    // An overload has a warning of its own.
    if !window.is_overloaded(EVERY) && lock(&api.warned).is_due((), EVERY) {
        tokio::spawn(compare(Arc::clone(api), lease.to_owned(), begin));
    }
    reply.await
}

async fn compare(api: Arc<Api>, lease: String, write_began: Instant) {
    let read_began = Instant::now();
    let read = api.get(&lease, SLOW).await;
    let (write, read_took) = (write_began.elapsed(), read_began.elapsed());
    let read_is_quick = read.is_ok() && read_took < SLOW / 2;
    emit(move || {
        if read_is_quick {
            tracing::warn!(
                target: LEASE, lease,
                "a write of this Lease has had no reply for {write:.1?}, but a read took only {read_took:.0?}. The usual cause \
                 is an admission webhook that does not answer. List them with: kubectl get \
                 validatingwebhookconfigurations,mutatingwebhookconfigurations"
            );
        } else {
            tracing::warn!(target: LEASE, lease, "the API server has not answered for {write:.1?}");
        }
    });
}
