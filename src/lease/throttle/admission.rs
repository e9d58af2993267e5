//! Client-side admission control: the only place where a call waits before it is sent. [`Admission`] gives each call a [`Permit`], through
//! which the call reports its latency and its result.
//!
//! Each call first obeys a `Retry-After` for its Lease. Then renewals wait in the [`Window`], and acquisitions for the [`Detector`].

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::{Mutex as AsyncMutex, Notify, Semaphore},
    time::{Instant, sleep_until, timeout},
};

use super::{
    overload::Detector,
    window::{Slot, Window},
};
use crate::{
    lock::{LockError, StreamName, Ttl},
    support::{mutex::lock, request_log::log_wait, runtime::return_after},
};

/// The concurrency limit of [`Call::Acquisition`], and separately of [`Call::Job`]. More calls would only queue in the API server.
const MAX_IN_FLIGHT: usize = 32;
const FULL: &str = "this process has as many acquisitions under way as it sends at once";

/// A process with at most this many streams adds too little load to matter, so its timeouts never throttle its acquisitions.
const FEW_STREAMS: usize = 16;

/// How long a call keeps its slot after a reply with `Retry-After`, so that the other streams slow down too.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(1);

/// The priority class of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    /// A holder renews its lock.
    Renewal,
    /// A holder releases its lock. This needs no slot, because the stream has no leader until the release is done.
    Release,
    /// An acquisition whose caller has a deadline. The detector never holds it back, because the caller would then skip its job.
    Job,
    /// Any other call without a valid grant. This includes the release of a lost lock, because an overload causes thousands at once.
    Acquisition,
}

pub(crate) struct Admission {
    window: Window,
    pub(crate) detector: Mutex<Detector>,
    jobs: Arc<Semaphore>,
    acquisitions: Arc<Semaphore>,
    /// Held by the acquisition at the head of the queue, which alone polls the detector. Tokio's mutex is fair, so the queue is FIFO.
    queue_head: AsyncMutex<()>,
    changed: Notify,
}

impl Admission {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            window: Window::new(),
            detector: Mutex::default(),
            jobs: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
            acquisitions: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
            queue_head: AsyncMutex::default(),
            changed: Notify::new(),
        })
    }

    /// Waits until a call with the timeout `limit` may begin. `retry_at` is the end of a `Retry-After` for its Lease, and `streams` is the
    /// number of streams in this process.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        call: Call,
        stream: &StreamName,
        ttl: Ttl,
        retry_at: Option<Instant>,
        mut limit: Duration,
        streams: usize,
    ) -> Result<Permit, LockError> {
        if call == Call::Renewal {
            // At `end`, the elector cancels this call to make its last attempt.
            let end = Instant::now() + limit.saturating_sub(ttl.last_reply_margin());
            if let Some(retry_at) = retry_at {
                // Obey `Retry-After` only until `last_try` before `end`, because one refusal must not cost the leadership.
                let last_try = Duration::from_secs(1).clamp(ttl.as_duration() / 15, ttl.as_duration() / 4);
                sleep_until(retry_at.min(end.checked_sub(last_try).unwrap_or(end))).await;
            }
            limit = end.saturating_duration_since(Instant::now());
        } else {
            wait_for_retry_after(stream, retry_at, limit).await?;
        }
        let asked = Instant::now();
        // `due` is when the call's timeout starts. A renewal's timeout includes the wait for a slot, because its grant runs out meanwhile.
        // The timeout of a job or an acquisition starts after that wait.
        let (slot, due) = match call {
            Call::Renewal => (self.window.slot(limit).await, asked),
            Call::Release => (None, asked),
            Call::Job => {
                if self.jobs.available_permits() == 0 {
                    log_wait(stream, FULL);
                }
                (Arc::clone(&self.jobs).acquire_owned().await.ok(), Instant::now())
            }
            Call::Acquisition => (self.acquisition_slot(stream, limit).await?, Instant::now()),
        };
        Ok(Permit {
            admission: Arc::clone(self),
            call,
            ttl: ttl.as_duration(),
            due,
            waited: due.elapsed(),
            // Count a timeout from 9/10 of the limit on, because the caller's own timer may end the call a moment early.
            times_out: (streams > FEW_STREAMS).then(|| due + limit * 9 / 10),
            slot,
        })
    }

    /// Waits for a slot. Each time `limit` passes, this fails if the detector holds back acquisitions, so that the caller sees the cause.
    async fn acquisition_slot(&self, stream: &StreamName, limit: Duration) -> Result<Slot, LockError> {
        let holds_back =
            || lock(&self.detector).holds_back(MAX_IN_FLIGHT - self.acquisitions.available_permits());
        if let Some(cause) = holds_back() {
            log_wait(stream, cause);
        } else if self.acquisitions.available_permits() == 0 {
            log_wait(stream, FULL);
        }
        let mut slot = pin!(async {
            let _head = self.queue_head.lock().await;
            loop {
                let changed = self.changed.notified();
                if holds_back().is_none()
                    && let Ok(slot) = Arc::clone(&self.acquisitions).try_acquire_owned()
                {
                    return slot;
                }
                // Check again even without a notification, because the detector's answer also changes as time passes.
                let _ = timeout(Duration::from_millis(250), changed).await;
            }
        });
        loop {
            if let Ok(slot) = timeout(limit, &mut slot).await {
                return Ok(Some(slot));
            }
            if let Some(cause) = holds_back() {
                return Err(LockError::Unknown(format!("the request was not sent: {cause}")));
            }
        }
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        lock(&self.detector).is_overloaded()
    }

    /// The least latency to expect of a write while the API server seems to queue requests. `None` if there is no sign of a queue.
    pub(crate) fn queue_time(&self) -> Option<Duration> {
        self.window.queue_time(self.is_overloaded())
    }
}

/// A call's permission to send. If it is dropped without [`end`](Self::end), the call got no answer.
pub(crate) struct Permit {
    admission: Arc<Admission>,
    call: Call,
    ttl: Duration,
    due: Instant,
    /// How long a renewal has waited in the window.
    waited: Duration,
    /// A call that ends without an answer at or after this time counts as timed out. `None` if this call never counts as timed out.
    times_out: Option<Instant>,
    slot: Slot,
}

impl Permit {
    /// Reports the latency of one answered request to the window and the detector.
    pub(crate) fn answered(&mut self, sent: Instant, has_written: bool) {
        let admission = &self.admission;
        let latency = sent.elapsed();
        if has_written && self.call == Call::Renewal {
            admission.window.written(&mut self.slot, latency);
        } else if has_written && self.call != Call::Release {
            admission.window.written(&mut None, latency);
        }
        lock(&admission.detector).answered(sent - self.waited, sent, self.ttl, has_written);
        admission.changed.notify_waiters();
    }

    /// Records the result of the call. `has_retry_after` says whether a `Retry-After` is in force for its Lease.
    pub(crate) fn end(mut self, error: Option<&LockError>, has_retry_after: bool) {
        if !matches!(error, Some(LockError::Unknown(_))) {
            self.times_out = None;
        } else if has_retry_after {
            return_after(self.slot.take(), REFUSAL_BACKOFF);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        lock(&self.admission.detector).ended(self.due, self.times_out.is_some_and(|at| Instant::now() >= at));
        self.slot = None;
        self.admission.changed.notify_waiters();
    }
}

/// Sleeps until `retry_at`. Fails at once if that would take more than half of the call's timeout `limit`.
pub(crate) async fn wait_for_retry_after(
    stream: &StreamName,
    retry_at: Option<Instant>,
    limit: Duration,
) -> Result<(), LockError> {
    let Some(end) = retry_at else { return Ok(()) };
    let rest = end.saturating_duration_since(Instant::now());
    if rest > limit / 2 {
        return Err(LockError::Unknown(format!(
            "the API server is busy, and has asked to wait for another {rest:.0?} (Retry-After)"
        )));
    }
    log_wait(stream, "the API server has asked for a pause (Retry-After)");
    sleep_until(end).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_paused_renewal_has_a_second_before_the_elector_cuts_it_off() {
        let begun = Instant::now();
        let left = Duration::from_secs(8);
        let stream = StreamName::new("orders").unwrap();
        Admission::new()
            .admit(Call::Renewal, &stream, Ttl::DEFAULT, Some(begun + left), left, 1)
            .await
            .unwrap();
        assert_eq!(begun.elapsed(), Duration::from_millis(6500));
    }

    #[tokio::test(start_paused = true)]
    async fn the_earlier_requests_of_a_renewal_do_not_make_its_write_late() {
        let admission = Admission::new();
        let left = Duration::from_secs(8);
        let stream = StreamName::new("orders").unwrap();
        let renewal = || admission.admit(Call::Renewal, &stream, Ttl::DEFAULT, None, left, 100);
        for _ in 0..6 {
            let mut permit = renewal().await.unwrap();
            // A conflict and a read take this long.
            tokio::time::sleep(left / 4).await;
            permit.answered(Instant::now(), true);
            permit.end(None, false);
        }
        let unanswered = renewal().await.unwrap();
        tokio::time::sleep(left).await;
        drop(unanswered);
        assert!(!admission.is_overloaded());
    }
}
