//! Decides when a process holds back acquisitions, so that it takes on no more locks than the API server can carry.
//!
//! Each lock adds renewals. If every lost lock were acquired again at once, an overloaded server would renew none in time. But a server
//! that is merely slow looks the same, and there, holding back only leaves streams without a leader. So latency alone changes nothing.
//! An overload begins when it has done harm, and ends by itself. `docs/dev/protocol.md` has the rules.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use crate::{
    lock::Ttl,
    support::{log::emit, telemetry::LEASE},
};

/// A stall or a spike makes writes late for a shorter time than this. A queue that does not drain makes them late for longer.
const SUSTAINED: Duration = Duration::from_secs(10);
/// With the default TTL, each lock is renewed once in this time.
const ROUND: Duration = Duration::from_secs(5);
/// A write that takes no longer has met no queue, so it is no sign of an overload, however short its TTL is.
const IDLE: Duration = Duration::from_millis(200);
/// An overload lasts for this long after its last sign.
const COOL_DOWN: Duration = Duration::from_secs(60);
/// If a server gets slow for another reason during an overload, only another try with all locks can show that.
const LONGEST: Duration = Duration::from_secs(600);
/// So many acquisitions at once make a queue show before the new locks are more than the server can carry.
const PROBES: usize = 8;

const NO_ANSWER: &str = "this process holds back acquisitions while the API server does not answer";
const OVERLOAD: &str = "this process holds back acquisitions, as the API server has been too busy to renew its locks in time. A longer TTL needs fewer renewals";

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Latency {
    #[default]
    Idle,
    /// Up to half a [`ROUND`], which leaves room for the renewals of new locks.
    Quick,
    Slow,
    /// A renewal that takes so long ends after the next one is due. A refused write counts as late too.
    Late,
}

#[derive(Default)]
pub(super) struct Detector {
    /// The TTLs of the locks that the last answers were for.
    ttls: VecDeque<Duration>,
    /// The last writes, the latest one first.
    recent: [Latency; 4],
    /// Since when at least half of those have been late.
    late_since: Option<Instant>,
    /// When the last write or late answer has arrived.
    last_write: Option<Instant>,
    /// Whether the latest call to end has timed out, and no answer has come since.
    awaits_answer: bool,
    overload: Option<Overload>,
}

struct Overload {
    began: Instant,
    /// The least latency of three writes in a row since the last timeout.
    best: Latency,
    best_since: Instant,
    /// Whether writes have got slower than that as the load has returned. After a mere slow spell of the server, they do not.
    is_confirmed: bool,
    /// When a call has last timed out. Once the overload is confirmed, a late write counts too.
    trouble: Instant,
    /// The latest trouble, or the latest delay in the minute after it. Later on, a delay is the server's own.
    sign: Instant,
}

impl Detector {
    pub(super) fn is_overloaded(&mut self) -> bool {
        self.overload().is_some()
    }

    /// Ends an overload that is over, so that it needs no timer.
    fn overload(&mut self) -> Option<&mut Overload> {
        let is_over = |it: &mut Overload| it.sign.elapsed() >= COOL_DOWN || it.began.elapsed() >= LONGEST;
        if self.overload.take_if(is_over).is_some() {
            emit(|| tracing::info!(target: LEASE, "this process no longer holds back acquisitions"));
        }
        self.overload.as_mut()
    }

    /// Says why no acquisition may begin now, while so many others are `under_way`.
    pub(super) fn holds_back(&mut self, under_way: usize) -> Option<&'static str> {
        let is_idle = self.recent[0] == Latency::Idle;
        let limit = match self.overload() {
            Some(overload) if overload.is_confirmed && overload.sign.elapsed() < ROUND && !is_idle => 0,
            Some(overload) if !overload.is_confirmed && overload.best == Latency::Quick => PROBES,
            Some(_) => 1,
            None => return (under_way > 0 && self.awaits_answer).then_some(NO_ANSWER),
        };
        (under_way >= limit).then_some(OVERLOAD)
    }

    /// Learns that a request for a lock with this `ttl` has an answer. It was `due` before it was `sent` if it has waited in the window.
    pub(super) fn answered(&mut self, due: Instant, sent: Instant, ttl: Duration, has_written: bool) {
        self.awaits_answer = false;
        self.ttls.truncate(255);
        self.ttls.push_front(ttl);
        let latency = match sent.elapsed() {
            _ if due.elapsed() > IDLE && due.elapsed() > self.usual_ttl() * 3 / 10 => Latency::Late,
            // A quick read or conflict may have passed the queue of the writes.
            _ if !has_written => return,
            took if took > ROUND / 2 => Latency::Slow,
            took if took > IDLE => Latency::Quick,
            _ => Latency::Idle,
        };
        if !self.has_written_within(SUSTAINED) {
            self.recent = [Latency::Slow; 4];
        }
        self.last_write = Some(Instant::now());
        self.record(latency);
        self.learn(due);
    }

    /// Learns that the server has asked for a pause. Returns whether it accepts other writes, because otherwise it may just be restarting.
    pub(super) fn refused(&mut self) -> bool {
        let is_load = self.has_written_within(Duration::from_secs(1));
        if is_load && self.record(Latency::Late) >= 3 {
            self.learn(Instant::now());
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
        if self.late_since.is_some_and(|since| now - since > SUSTAINED * 2) {
            self.late_since = Some(now);
        }
        // If a queue keeps growing, the answers cease. But the few late ones before a stall are no queue.
        let late = self.late_since.zip(self.last_write);
        let is_sustained =
            late.is_some_and(|(since, last)| now - since >= SUSTAINED && last >= since + ROUND / 2);
        if let Some(overload) = self.overload() {
            // Silence confirms nothing, because it may be another stall.
            if due >= overload.best_since {
                overload.best = Latency::Late;
            }
            if late.is_some() {
                (overload.trouble, overload.sign) = (now, now);
            }
        } else if is_sustained {
            self.overload = Some(Overload {
                began: now,
                best: Latency::Late,
                best_since: now,
                is_confirmed: false,
                trouble: now,
                sign: now,
            });
            emit(|| tracing::warn!(target: LEASE, "{OVERLOAD}"));
        }
    }

    /// Applies the latest write, which was `due` at this time, to an overload.
    fn learn(&mut self, due: Instant) {
        let [latest, second, third, _] = self.recent;
        let Some(overload) = self.overload() else { return };
        let now = Instant::now();
        overload.is_confirmed |= latest > overload.best && due >= overload.best_since;
        let reached = latest.max(second).max(third).max(Latency::Quick);
        if reached < overload.best {
            (overload.best, overload.best_since) = (reached, now);
        }
        if overload.is_confirmed && latest == Latency::Late {
            overload.trouble = now;
        }
        let is_delayed = latest == Latency::Late || overload.is_confirmed && latest == Latency::Slow;
        if is_delayed && now - overload.trouble < COOL_DOWN {
            overload.sign = now;
        }
    }

    /// One TTL decides for all locks what is late, so that those with too short a TTL cannot hold back the others.
    /// It is the shortest that is at least the default, or else the longest. Skipping a tenth leaves out the odd job or migration.
    fn usual_ttl(&self) -> Duration {
        let (mut ttls, default) = (Vec::from(self.ttls.clone()), Ttl::DEFAULT.as_duration());
        ttls.sort_unstable_by_key(|ttl| (*ttl < default, ttl.abs_diff(default)));
        ttls.get(ttls.len() / 10).copied().unwrap_or(default)
    }

    fn has_written_within(&self, time: Duration) -> bool {
        self.last_write.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns how many of the last writes were late. One can be chance.
    fn record(&mut self, latency: Latency) -> usize {
        self.recent.rotate_right(1);
        self.recent[0] = latency;
        let late = self.recent.iter().filter(|it| **it == Latency::Late).count();
        self.late_since = (late >= 2).then(|| self.late_since.unwrap_or_else(Instant::now));
        late
    }
}
