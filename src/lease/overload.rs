//! Decides when a process holds back acquisitions, so that it takes on no more locks than the API server can carry.
//!
//! Each lock adds renewals. If every lost lock were acquired again at once, an overloaded server would renew none in time. But a server
//! that is merely slow looks the same, and there, holding back only leaves streams without a leader. So latency alone changes nothing.
//! An overload begins when it has done harm, and ends by itself. `docs/dev/protocol.md` has the rules.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::{log::emit, telemetry::LEASE};

/// A stall or a spike makes writes late for a shorter time than this. A queue that does not drain makes them late for longer.
const SUSTAINED: Duration = Duration::from_secs(10);
/// With the default TTL, each lock is renewed once in this time.
const ROUND: Duration = Duration::from_secs(5);
/// An overload lasts for this long after its last sign.
const COOL_DOWN: Duration = Duration::from_secs(60);
/// If a server gets slow for another reason during an overload, only another try with all locks can show that.
const LONGEST: Duration = Duration::from_secs(600);

const NO_ANSWER: &str = "this process holds back acquisitions while the API server does not answer";
const OVERLOAD: &str = "this process holds back acquisitions, as the API server has been too busy to renew its locks in time. A longer TTL needs fewer renewals";

#[derive(Default)]
pub(super) struct Detector {
    /// Whether each of the last writes was late or refused.
    recent: [bool; 4],
    /// Since when at least half of those have been.
    slow_since: Option<Instant>,
    /// When the last write or late answer has arrived.
    last_write: Option<Instant>,
    /// Whether the latest call to end has timed out, and no answer has come since.
    awaits_answer: bool,
    overload: Option<Overload>,
}

struct Overload {
    began: Instant,
    until: Instant,
    /// When a write was last late, or a call has timed out.
    last_trouble: Instant,
    /// When a write has last waited in a queue.
    last_queue: Instant,
    /// Since when writes have been on time, and how many.
    on_time: Option<(Instant, u32)>,
    /// Whether that has lasted for more than a moment. Behind a very slow admission webhook, it never does.
    holding_back_helps: bool,
}

impl Overload {
    fn is_over(&self) -> bool {
        let longest = if self.holding_back_helps {
            LONGEST
        } else {
            COOL_DOWN * 2
        };
        Instant::now() >= self.until.min(self.began + longest)
    }

    fn queued(&mut self, is_trouble: bool) {
        self.last_queue = Instant::now();
        if is_trouble {
            (self.last_trouble, self.on_time) = (self.last_queue, None);
        }
        if self.holding_back_helps {
            self.until = self.last_queue + COOL_DOWN;
        }
    }
}

impl Detector {
    pub(super) fn is_overloaded(&mut self) -> bool {
        self.overload().is_some()
    }

    /// Ends an overload that is over, so that it needs no timer.
    fn overload(&mut self) -> Option<&mut Overload> {
        if self.overload.take_if(|overload| overload.is_over()).is_some() {
            emit(|| tracing::info!(target: LEASE, "this process no longer holds back acquisitions"));
        }
        self.overload.as_mut()
    }

    /// Says why no acquisition may begin now. `is_alone` is true if no other one is under way.
    pub(super) fn holds_back(&mut self, is_alone: bool) -> Option<&'static str> {
        match self.overload() {
            Some(overload) => (!is_alone || overload.last_queue.elapsed() < ROUND).then_some(OVERLOAD),
            None => (!is_alone && self.awaits_answer).then_some(NO_ANSWER),
        }
    }

    /// Learns that a request for a lock with this `ttl` has an answer.
    pub(super) fn answered(&mut self, latency: Duration, ttl: Duration, has_written: bool) {
        self.awaits_answer = false;
        // A renewal that takes longer ends after the next one is due.
        let is_late = latency > ttl * 3 / 10;
        // A quick read or conflict may have passed the queue of the writes.
        if !is_late && !has_written {
            return;
        }
        if !self.has_written_within(SUSTAINED) {
            self.recent = Default::default();
        }
        self.last_write = Some(Instant::now());
        self.record(is_late);
        let Some(overload) = self.overload() else { return };
        // A queue must be noticed early, because the renewals of the latest locks have yet to come. But if no write has been late for a
        // long time, the delay is the server's own.
        if is_late || (latency > ttl / 10 && overload.last_trouble.elapsed() < COOL_DOWN) {
            overload.queued(is_late);
        }
        if !is_late {
            let (since, writes) = overload.on_time.get_or_insert((Instant::now(), 0));
            *writes = writes.saturating_add(1);
            overload.holding_back_helps |= *writes >= 16 && since.elapsed() >= ROUND;
        }
    }

    /// Learns that the server has asked for a pause. Returns whether it accepts other writes, because otherwise it may just be restarting.
    pub(super) fn refused(&mut self) -> bool {
        let is_load = self.has_written_within(Duration::from_secs(1));
        if is_load
            && self.record(true)
            && let Some(overload) = self.overload()
        {
            overload.queued(true);
        }
        is_load
    }

    /// Learns that a call is over. A renewal that `has_timed_out` usually costs its lock.
    pub(super) fn ended(&mut self, has_timed_out: bool) {
        self.awaits_answer = has_timed_out;
        if !has_timed_out {
            return;
        }
        let now = Instant::now();
        // A server that has long been slow without harm has had another problem, such as a stall. An overload will do harm again.
        if let Some(since) = self
            .slow_since
            .as_mut()
            .filter(|since| now - **since > SUSTAINED * 2)
        {
            *since = now;
        }
        // If a queue keeps growing, the answers cease. But the few late ones before a stall are no queue.
        let slow = self.slow_since.zip(self.last_write);
        let is_slow = slow.is_some_and(|(since, last)| now - since >= SUSTAINED && last >= since + ROUND / 2);
        if let Some(overload) = self.overload() {
            overload.queued(true);
            overload.until = now + COOL_DOWN;
        } else if is_slow {
            self.overload = Some(Overload {
                began: now,
                until: now + COOL_DOWN,
                last_trouble: now,
                last_queue: now,
                on_time: None,
                holding_back_helps: false,
            });
            emit(|| tracing::warn!(target: LEASE, "{OVERLOAD}"));
        }
    }

    fn has_written_within(&self, time: Duration) -> bool {
        self.last_write.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns whether the server is slow. One late write or refusal can be chance.
    fn record(&mut self, is_late: bool) -> bool {
        self.recent.rotate_right(1);
        self.recent[0] = is_late;
        let is_slow = self.recent.iter().filter(|is_late| **is_late).count() >= 2;
        self.slow_since = is_slow.then(|| self.slow_since.unwrap_or_else(Instant::now));
        is_slow
    }
}
