//! Logs why writes are slow.
//!
//! If the backend of an admission webhook does not answer, every write of a Lease takes as long as the webhook's time-out.
//! Nothing else in the cluster reports that. But webhooks do not delay reads. A quick read alone proves nothing, because it may have
//! reached another API server than the write. So a webhook is the likely cause only if the write after that read is slow too.

use std::{pin::pin, time::Duration};

use tokio::time::{Instant, timeout};

use super::api::{Api, Reply};
use crate::support::{last_logged::LastLogged, log::log, mutex::lock, telemetry::LEASE};

/// A write that takes longer than this is slow.
const SLOW: Duration = Duration::from_secs(2);
/// The least time between two warnings.
const EVERY: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct SlowWrites {
    warned: LastLogged,
    /// A Lease that was read quickly during a slow write, and how long that took.
    quick_read: Option<(String, Duration)>,
}

/// Waits for the reply to a write, and logs a warning if the reply is slow.
pub(super) async fn warn_if_slow(api: &Api, lease: &str, reply: impl Future<Output = Reply>) -> Reply {
    let take_quick_read = || lock(&api.slow).quick_read.take_if(|(read, _)| read == lease);
    let mut reply = pin!(reply);
    if let Ok(reply) = timeout(SLOW, &mut reply).await {
        // Only a quick answer clears the suspicion of a webhook. A quick error may just be the short timeout of a renewal's last attempt.
        if reply.is_ok() {
            take_quick_read();
        }
        return reply;
    }
    if let Some((lease, took)) = take_quick_read() {
        log!(
            warn, target: LEASE, lease,
            "another write of this Lease has had no reply for {SLOW:?}, but a read took only {took:.0?}. The usual cause \
             is an admission webhook that does not answer. List them with: kubectl get \
             validatingwebhookconfigurations,mutatingwebhookconfigurations"
        );
    // Do not warn during an overload, which has a warning of its own.
    } else if !api.admission.is_overloaded() && lock(&api.slow).warned.is_due((), EVERY) {
        let began = Instant::now();
        log!(warn, target: LEASE, lease = lease.to_owned(), "the API server has not answered for {SLOW:?}");
        // Time a read while the write is pending. Drop the read if the write ends first: its reply would show only that a stall is over.
        tokio::select! {
            biased;
            reply = &mut reply => return reply,
            read = timeout(SLOW / 2, api.get_once(lease)) => {
                if let Ok(Ok(_)) = read {
                    lock(&api.slow).quick_read = Some((lease.to_owned(), began.elapsed()));
                }
            }
        }
    }
    reply.await
}
