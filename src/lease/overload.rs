//! Decides when a process holds back acquisitions, so that it takes on no more locks than the API server can carry.
//!
//! Each lock adds renewals. If every lost lock were acquired again at once, an overloaded server would renew none in time. But a server
//! that is merely slow looks the same, and there, holding back only leaves streams without a leader. So latency alone changes nothing.
//! An overload begins when it has done harm, is confirmed by a probe, and ends by itself. `docs/dev/protocol.md` has the rules.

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
/// So many acquisitions at once make a queue show before the new locks are more than the server can carry.
const PROBES: usize = 8;
const QUICK: Duration = Duration::from_millis(2500);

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
    /// When the overload or its latest probe began.
    began: Instant,
    timed_out: Instant,
    phase: Phase,
}

enum Phase {
    /// The server's queue gets time to drain. Behind a very slow admission webhook, it never seems to.
    Draining { was_quick: bool },
    /// Two writes in a row were [`QUICK`]. If the server has only had a slow spell, they stay so while the load returns.
    Probing,
    /// Writes got slow again. These are the times when a write was last late, and when one has last waited in a queue.
    Confirmed { late: Instant, queued: Instant },
}

impl Overload {
    fn is_over(&self) -> bool {
        let end = match self.phase {
            Phase::Confirmed { queued, .. } => (queued + COOL_DOWN).min(self.began + LONGEST),
            _ => (self.timed_out + COOL_DOWN).min(self.began + COOL_DOWN * 2),
        };
        Instant::now() >= end
    }

    /// Learns of a slow or failed call that was `due` at this time. Silence confirms nothing, because it may be another stall.
    fn trouble(&mut self, due: Instant, has_answer: bool) {
        let (late, queued) = (Instant::now(), Instant::now());
        self.phase = match (&self.phase, has_answer) {
            (Phase::Probing, _) if due < self.began => return,
            (Phase::Probing, true) | (Phase::Confirmed { .. }, _) => Phase::Confirmed { late, queued },
            _ => Phase::Draining { was_quick: false },
        };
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

    /// Says why no acquisition may begin now, while so many others are `under_way`.
    pub(super) fn holds_back(&mut self, under_way: usize) -> Option<&'static str> {
        let limit = match self.overload().map(|overload| &overload.phase) {
            Some(Phase::Probing) => PROBES,
            Some(Phase::Confirmed { queued, .. }) if queued.elapsed() < ROUND => 0,
            Some(_) => 1,
            None => return (under_way > 0 && self.awaits_answer).then_some(NO_ANSWER),
        };
        (under_way >= limit).then_some(OVERLOAD)
    }

    /// Learns that a request for a lock with this `ttl` has an answer. It was `due` before it was `sent` if it has waited in the window.
    pub(super) fn answered(&mut self, due: Instant, sent: Instant, ttl: Duration, has_written: bool) {
        self.awaits_answer = false;
        let now = Instant::now();
        // A renewal that takes longer ends after the next one is due.
        let is_late = now - due > ttl * 3 / 10;
        // A quick read or conflict may have passed the queue of the writes.
        if !is_late && !has_written {
            return;
        }
        if !self.has_written_within(SUSTAINED) {
            self.recent = Default::default();
        }
        self.last_write = Some(now);
        self.record(is_late);
        let Some(overload) = self.overload() else { return };
        match &mut overload.phase {
            _ if is_late => overload.trouble(due, true),
            // A queue must be noticed early, because the renewals of the latest locks have yet to come. But if no write has been late for
            // a long time, the delay is the server's own.
            Phase::Confirmed { late, queued } => {
                if now - due > ttl / 10 && now - *late < COOL_DOWN {
                    *queued = now;
                }
            }
            _ if now - sent > QUICK => overload.trouble(due, true),
            Phase::Draining { was_quick: true } => (overload.phase, overload.began) = (Phase::Probing, now),
            Phase::Draining { was_quick } => *was_quick = true,
            Phase::Probing => {}
        }
    }

    /// Learns that the server has asked for a pause. Returns whether it accepts other writes, because otherwise it may just be restarting.
    pub(super) fn refused(&mut self) -> bool {
        let is_load = self.has_written_within(Duration::from_secs(1));
        if is_load
            && self.record(true) >= 3
            && let Some(overload) = self.overload()
        {
            overload.trouble(Instant::now(), true);
        }
        is_load
    }

    /// Learns that a call is over. A renewal that `has_timed_out` usually costs its lock.
    pub(super) fn ended(&mut self, due: Instant, has_timed_out: bool) {
        self.awaits_answer = has_timed_out;
        if !has_timed_out {
            return;
        }
        let now = Instant::now();
        // A server that has long been slow without harm has had another problem, such as a stall. An overload will do harm again.
        if self.slow_since.is_some_and(|since| now - since > SUSTAINED * 2) {
            self.slow_since = Some(now);
        }
        // If a queue keeps growing, the answers cease. But the few late ones before a stall are no queue.
        let slow = self.slow_since.zip(self.last_write);
        let is_slow = slow.is_some_and(|(since, last)| now - since >= SUSTAINED && last >= since + ROUND / 2);
        if let Some(overload) = self.overload() {
            overload.trouble(due, false);
            overload.timed_out = now;
        } else if is_slow {
            self.overload = Some(Overload {
                began: now,
                timed_out: now,
                phase: Phase::Draining { was_quick: false },
            });
            emit(|| tracing::warn!(target: LEASE, "{OVERLOAD}"));
        }
    }

    fn has_written_within(&self, time: Duration) -> bool {
        self.last_write.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns how many of the last writes were late or refused. One can be chance.
    fn record(&mut self, is_late: bool) -> usize {
        self.recent.rotate_right(1);
        self.recent[0] = is_late;
        let late = self.recent.iter().filter(|is_late| **is_late).count();
        self.slow_since = (late >= 2).then(|| self.slow_since.unwrap_or_else(Instant::now));
        late
    }
}
