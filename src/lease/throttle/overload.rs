//! Decides when a process holds back acquisitions, so that it takes on no more locks than the API server can carry.
//!
//! Each lock adds renewals. If every lost lock were acquired again at once, an overloaded server would renew none in time. But if the server
//! is slow for another reason, holding back just leaves streams without a leader. A queue delays every write, whereas an erratic server
//! answers some quickly. So an overload begins only when a call times out after all writes have been slow for a while.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::window::TARGET;
use crate::{
    lock::Ttl,
    support::{log::log, telemetry::LEASE},
};

/// For how long all writes must have seemed to queue, before a timeout begins an overload. A latency spike is over sooner.
const SUSTAINED: Duration = Duration::from_secs(10);
/// With the default TTL, each lock is renewed once in this time.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// A write within this latency has not queued, so it never counts as late, however short its TTL is.
const IDLE: Duration = Duration::from_millis(200);
/// An overload ends after this long without a delayed write, or after twice as long without congestion. It lasts at most ten times as
/// long, because the server may by then be slow for another reason, and only the full load can show that.
const COOL_DOWN: Duration = Duration::from_secs(60);
/// The concurrency of acquisitions while the server seems to recover. It is high enough to reveal a queue before the new locks overload the
/// server again.
const PROBES: usize = 8;

const NO_ANSWER: &str = "this process holds back acquisitions while the API server does not answer";
const OVERLOAD: &str = "this process holds back acquisitions, as the API server has been too busy to renew its locks in time. A longer TTL needs fewer renewals";

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Latency {
    #[default]
    Idle,
    /// Up to half a [`RENEWAL_INTERVAL`], which leaves room for the renewals of new locks.
    Quick,
    Slow,
    /// Over 3/10 of the usual TTL, so that a renewal ends about when the next one is due. A wait in the window makes a write late too.
    Late,
}

/// Detects an overload of the API server from the latencies and timeouts of this process's calls.
#[derive(Default)]
pub(crate) struct Detector {
    /// The TTLs of the locks that the last answers were for.
    ttls: VecDeque<Duration>,
    /// The last samples, the latest one first. A sample is a write, or any slow reply.
    recent: [Latency; 4],
    last_sample: Option<Instant>,
    /// Since when each sample has looked as if it had queued, without a stall in between.
    queued_since: Option<Instant>,
    /// Whether the latest call to end has timed out, and no answer has come since.
    awaits_answer: bool,
    overload: Option<Overload>,
}

struct Overload {
    began: Instant,
    /// The best latency class that three writes in a row have reached since the last timeout.
    best: Latency,
    best_since: Instant,
    /// Whether latency rose above `best` again as acquisitions resumed. That shows that our load causes the delay.
    is_confirmed: bool,
    /// When a call has last timed out among late writes. Once the overload is confirmed, a run of late writes counts too.
    last_congestion: Instant,
    /// The later of `last_congestion` and the last delayed write.
    last_delay: Instant,
}

impl Detector {
    pub(crate) fn is_overloaded(&mut self) -> bool {
        self.overload().is_some()
    }

    /// Returns the current overload. An expired one is cleared here, so that the detector needs no timer.
    fn overload(&mut self) -> Option<&mut Overload> {
        let is_over = |it: &mut Overload| {
            it.last_delay.elapsed() >= COOL_DOWN
                || it.last_congestion.elapsed() >= COOL_DOWN * 2
                || it.began.elapsed() >= COOL_DOWN * 10
        };
        if self.overload.take_if(is_over).is_some() {
            log!(info, target: LEASE, "this process no longer holds back acquisitions");
        }
        self.overload.as_mut()
    }

    /// Returns why no acquisition may begin beside the `in_flight` ones, or `None` if one may.
    pub(crate) fn holds_back(&mut self, in_flight: usize) -> Option<&'static str> {
        let is_idle = self.recent[0] == Latency::Idle;
        let limit = match self.overload() {
            // Let the queue drain, but only for a while after the last congestion. Later delays may come from a webhook.
            Some(overload)
                if overload.is_confirmed
                    && !is_idle
                    && overload.last_delay.elapsed() < RENEWAL_INTERVAL
                    && overload.last_congestion.elapsed() < COOL_DOWN =>
            {
                0
            }
            Some(overload) if !overload.is_confirmed && overload.best < Latency::Late => PROBES,
            Some(_) => 1,
            // After a timeout, allow only one acquisition at a time until the server answers. Many unanswered requests would use up the
            // hedges, and would still hang after the outage.
            None => return (in_flight > 0 && self.awaits_answer).then_some(NO_ANSWER),
        };
        (in_flight >= limit).then_some(OVERLOAD)
    }

    /// Records an answered request for a lock with this `ttl`. `due` is earlier than `sent` if a renewal has waited in the window.
    pub(crate) fn answered(&mut self, due: Instant, sent: Instant, ttl: Duration, has_written: bool) {
        self.awaits_answer = false;
        self.ttls.truncate(255);
        self.ttls.push_front(ttl);
        let latency = match sent.elapsed() {
            // A long wait in the window counts as late. With hundreds of locks, the window keeps writes quick until the server is full, so
            // only that wait shows the queue.
            _ if sent - due > TARGET => Latency::Late,
            took if took > IDLE && took > self.usual_ttl() * 3 / 10 => Latency::Late,
            took if took > RENEWAL_INTERVAL / 2 => Latency::Slow,
            // A quick read or conflict says nothing about the latency of writes, which may have their own queue.
            _ if !has_written => return,
            took if took > IDLE => Latency::Quick,
            _ => Latency::Idle,
        };
        // After a long time without a sample, forget what was learned about the overload. The server has probably stalled, because a
        // queue seldom silences it for so long.
        if !self.has_sample_within(SUSTAINED * 2)
            && let Some(overload) = &mut self.overload
        {
            overload.is_confirmed = false;
            overload.best = Latency::Late;
        }
        // Count only a late or very slow reply as queued. An erratic server is often merely slow for ten seconds, but a queue gets slower.
        let may_be_queued = latency == Latency::Late || sent.elapsed() > RENEWAL_INTERVAL * 7 / 10;
        let since = self.queued_since.filter(|_| self.has_sample_within(SUSTAINED));
        self.queued_since = may_be_queued.then(|| since.unwrap_or_else(Instant::now));
        self.last_sample = Some(Instant::now());
        self.recent.rotate_right(1);
        self.recent[0] = latency;
        self.learn(due);
    }

    /// Records the end of a call. A timeout may begin an overload, because a renewal that times out usually loses its lock.
    pub(crate) fn ended(&mut self, due: Instant, has_timed_out: bool) {
        self.awaits_answer = has_timed_out;
        if !has_timed_out {
            return;
        }
        let now = Instant::now();
        let is_late = self.late_samples() >= 2;
        let is_sustained = match self.queued_since.zip(self.last_sample) {
            // Writes have long been slow without a timeout, so this timeout probably has another cause, such as a stall. Restart the
            // count: a real overload will cause another timeout.
            Some((first, last)) if last - first > SUSTAINED + RENEWAL_INTERVAL => {
                self.queued_since = Some(now);
                false
            }
            // Slow replies need not continue until now, because a growing queue ends all replies. But they must span some time, so that a
            // few just before a stall do not count.
            Some((first, last)) => now - first >= SUSTAINED && last - first >= RENEWAL_INTERVAL / 2,
            None => false,
        };
        if let Some(overload) = self.overload() {
            // A timeout resets the recovery. It does not confirm the overload, because the cause may be another stall.
            if due >= overload.best_since {
                overload.best = Latency::Late;
            }
            if is_late {
                overload.last_congestion = now;
                overload.last_delay = now;
            }
        } else if is_late && is_sustained && self.has_sample_within(SUSTAINED * 2) {
            self.overload = Some(Overload {
                began: now,
                best: Latency::Late,
                best_since: now,
                is_confirmed: false,
                last_congestion: now,
                last_delay: now,
            });
            log!(warn, target: LEASE, "{OVERLOAD}");
        }
    }

    /// Updates the current overload, if any, with the latest write, which was `due` at this time.
    fn learn(&mut self, due: Instant) {
        let [latest, second, third, _] = self.recent;
        let late = self.late_samples();
        let Some(overload) = self.overload() else { return };
        let now = Instant::now();
        overload.is_confirmed |= latest > overload.best && due >= overload.best_since;
        let reached = latest.max(second).max(third).max(Latency::Quick);
        if reached < overload.best {
            overload.best = reached;
            overload.best_since = now;
        }
        // Record congestion only if most recent writes were late, because a queue delays every write. Single late writes would keep an
        // overload alive on a server that is merely slow and uneven.
        if overload.is_confirmed && late >= 3 {
            overload.last_congestion = now;
        }
        if latest == Latency::Late || overload.is_confirmed && latest == Latency::Slow {
            overload.last_delay = now;
        }
    }

    /// The TTL against which all writes are judged late, so that locks with too short a TTL cannot hold back the others. It is the shortest
    /// recent TTL that is at least the default, or else the longest. The first tenth is skipped, to ignore a rare job or migration.
    fn usual_ttl(&self) -> Duration {
        let mut ttls = Vec::from(self.ttls.clone());
        let default = Ttl::DEFAULT.as_duration();
        ttls.sort_unstable_by_key(|ttl| (*ttl < default, ttl.abs_diff(default)));
        ttls.get(ttls.len() / 10).copied().unwrap_or(default)
    }

    fn has_sample_within(&self, time: Duration) -> bool {
        self.last_sample.is_some_and(|at| at.elapsed() < time)
    }

    fn late_samples(&self) -> usize {
        self.recent.iter().filter(|it| **it == Latency::Late).count()
    }
}
