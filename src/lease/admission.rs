//! The only place where a call waits before it is sent. [`Admission`] gives it a [`Permit`], through which it learns the result.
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

/// How many acquisitions may be under way, and how many of jobs. More would only wait in the API server.
const AT_ONCE: usize = 32;
const FULL: &str = "this process has as many acquisitions under way as it sends at once";

/// A process with up to so many streams could not relieve the server, so its timeouts hold nothing back.
const FEW: usize = 16;

/// How long a call keeps its slot after the API server has asked for a pause. So refusals slow down the other streams too.
const REFUSED: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    /// A holder renews its lock.
    Renewal,
    /// A holder releases its lock. That saves its renewals, and a stream has no leader until it is done.
    Handover,
    /// An acquisition whose caller does not wait for long. It is never held back, because it would be skipped.
    Job,
    /// Also a release without a grant, because after an overload, thousands of lost locks are released at once.
    Acquisition,
}

pub(super) struct Admission {
    window: Window,
    detector: Mutex<Detector>,
    jobs: Arc<Semaphore>,
    acquisitions: Arc<Semaphore>,
    /// Only the first acquisition asks the detector. Tokio's mutex serves in the order of arrival.
    first: AsyncMutex<()>,
    changed: Notify,
}

impl Admission {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            window: Window::new(),
            detector: Mutex::default(),
            jobs: Arc::new(Semaphore::new(AT_ONCE)),
            acquisitions: Arc::new(Semaphore::new(AT_ONCE)),
            first: AsyncMutex::default(),
            changed: Notify::new(),
        })
    }

    /// Waits until a call with this time `limit` may begin. `pause` is when the server wants the next request for its Lease.
    pub(super) async fn admit(
        self: &Arc<Self>,
        call: Call,
        stream: &StreamName,
        ttl: Ttl,
        pause: Option<Instant>,
        mut limit: Duration,
        streams: usize,
    ) -> Result<Permit, LockError> {
        if pause.is_some() {
            log_wait(stream, "the API server has asked for a pause (Retry-After)");
        }
        if call == Call::Renewal {
            // At that point, an elector cuts off the call for its last try.
            let end = Instant::now() + limit.saturating_sub(ttl.last_reply_margin());
            if let Some(pause) = pause {
                // This long before its deadline, a renewal is sent even during a pause.
                let last_try = Duration::from_secs(1).clamp(ttl.as_duration() / 15, ttl.as_duration() / 4);
                sleep_until(pause.min(end.checked_sub(last_try).unwrap_or(end))).await;
            }
            limit = end.saturating_duration_since(Instant::now());
        } else {
            wait_out(pause, limit).await?;
        }
        let asked = Instant::now();
        // Only the time of a renewal runs while it waits.
        let (slot, due) = match call {
            Call::Renewal => (self.window.slot(limit).await, asked),
            Call::Handover => (None, asked),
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
            // The caller's own timer may end the call a moment before its limit.
            times_out: (streams > FEW).then(|| due + limit * 9 / 10),
            slot,
        })
    }

    /// Waits for as long as the queue moves. Fails if acquisitions are held back after `limit`, so that the caller learns why.
    async fn acquisition_slot(&self, stream: &StreamName, limit: Duration) -> Result<Slot, LockError> {
        let holds_back = || lock(&self.detector).holds_back(AT_ONCE - self.acquisitions.available_permits());
        if let Some(cause) = holds_back().or((self.acquisitions.available_permits() == 0).then_some(FULL)) {
            log_wait(stream, cause);
        }
        let mut slot = pin!(async {
            let _first = self.first.lock().await;
            loop {
                let changed = self.changed.notified();
                if holds_back().is_none()
                    && let Ok(slot) = Arc::clone(&self.acquisitions).try_acquire_owned()
                {
                    return slot;
                }
                // The detector also changes its answer as time passes.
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

    pub(super) fn is_overloaded(&self) -> bool {
        lock(&self.detector).is_overloaded()
    }

    /// If a missing reply probably waits in the server's queue, this is the least time that another request would take.
    pub(super) fn queue_time(&self) -> Option<Duration> {
        self.window.queue_time(self.is_overloaded())
    }
}

/// A call's permission to send. If it is dropped without [`end`](Self::end), the call got no answer.
pub(super) struct Permit {
    admission: Arc<Admission>,
    call: Call,
    ttl: Duration,
    due: Instant,
    /// From then on, a call that ends without an answer has used up its time.
    times_out: Option<Instant>,
    slot: Slot,
}

impl Permit {
    /// Learns that one request of the call has an answer.
    pub(super) fn answered(&mut self, sent: Instant, has_written: bool) {
        let admission = &self.admission;
        let (mut due, latency) = (sent, sent.elapsed());
        if has_written && self.call == Call::Renewal {
            admission.window.written(&mut self.slot, latency);
            // The window turns the server's queue into our own.
            due = self.due;
        } else if has_written && self.call != Call::Handover {
            admission.window.written(&mut None, latency);
        }
        lock(&admission.detector).answered(due, sent, self.ttl, has_written);
        admission.changed.notify_waiters();
    }

    /// Learns how the call has ended. `is_paused` says that the API server has asked for a pause.
    pub(super) fn end<T>(mut self, result: &Result<T, LockError>, is_paused: bool) {
        if !matches!(result, Err(LockError::Unknown(_))) {
            self.times_out = None;
        } else if is_paused {
            if !lock(&self.admission.detector).refused() {
                self.times_out = None;
            }
            return_after(self.slot.take(), REFUSED);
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

/// Waits until a pause has ended. Fails at once if that would take more than half of a call's time `limit`.
pub(super) async fn wait_out(pause: Option<Instant>, limit: Duration) -> Result<(), LockError> {
    let Some(end) = pause else { return Ok(()) };
    let rest = end.saturating_duration_since(Instant::now());
    if rest > limit / 2 {
        return Err(LockError::Unknown(format!(
            "the API server is busy, and has asked to wait for another {rest:.0?} (Retry-After)"
        )));
    }
    sleep_until(end).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_paused_renewal_has_a_second_before_the_elector_cuts_it_off() {
        let (begun, left) = (Instant::now(), Duration::from_secs(8));
        let stream = StreamName::new("orders").unwrap();
        Admission::new()
            .admit(Call::Renewal, &stream, Ttl::DEFAULT, Some(begun + left), left, 1)
            .await
            .unwrap();
        assert_eq!(begun.elapsed(), Duration::from_millis(6500));
    }
}
