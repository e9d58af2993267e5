//! A random bad minute of an API server that has no limit of capacity, and what the replicas do meanwhile.

use std::time::Duration;

use fastrand::Rng;

use super::process::{Fault, SECOND};

/// Times count from the start of the replicas.
#[derive(Debug, Clone, Default)]
pub(super) struct Story {
    pub(super) streams: usize,
    pub(super) replicas: usize,
    /// The streams take these in turn.
    pub(super) ttls: Vec<Duration>,
    pub(super) outages: Vec<Outage>,
    /// Whether every tenth request gets 429 after an outage.
    pub(super) refuses: bool,
    /// After the last outage, a job with this minimum hold is due on all replicas every five seconds. Each run has a free lock.
    pub(super) job_hold: Option<Duration>,
    /// Whether jobs and limited waits are also due during each outage. Their Leases exist, and their locks are free.
    pub(super) has_callers_in_outages: bool,
    /// Switches off the overload detector, for a comparison.
    pub(super) lacks_detector: bool,
    /// So many threads of the first replica take one short lock after another.
    pub(super) plain_locks: usize,
    /// This long after the last outage, the replicas are replaced one by one.
    pub(super) rolling_update: Option<Duration>,
    /// The length of a latency spike, and the latency during it. The spike begins once all streams are led again.
    pub(super) spike: Option<(Duration, Duration)>,
    /// A leader that cannot renew stops and releases this long before its grant ends, as `run` and the clients of `serve` do.
    pub(super) grace_period: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    pub(super) kind: Kind,
    pub(super) begin: Duration,
    pub(super) end: Duration,
    /// For how long requests are quick after the outage.
    pub(super) quick: Duration,
    /// The range of latencies once `quick` has passed.
    pub(super) latency: (Duration, Duration),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// Requests wait, and are then handled even if their clients have gone.
    Stall,
    /// Requests fail with this status code, and a `Retry-After` of so many seconds.
    Restart(u16, u64),
    /// Requests take between 5 and 10 s, as with a slow disk. Some succeed and some are too late, just as in an overload.
    SlowDisk,
    /// The latency of writes is log-normal, with this median and this sigma, whatever the load. Reads are quick.
    Erratic(Duration, f64),
    /// Each write waits 10 s for an admission webhook that does not answer, and then succeeds. Reads are quick.
    DeadWebhook,
}

const QUICK: Duration = Duration::from_millis(5);

fn between(rng: &mut Rng, least: Duration, most: Duration) -> Duration {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap();
    Duration::from_millis(rng.u64(millis(least)..=millis(most)))
}

fn log_normal(median: Duration, sigma: f64) -> Duration {
    let normal = (0..12).map(|_| fastrand::f64()).sum::<f64>() - 6.0;
    median.mul_f64((normal * sigma).exp())
}

impl Story {
    /// After each outage, requests take up to `longest`.
    pub(super) fn random(seed: u64, longest: Duration) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let mut end = SECOND * 5;
        let outages = (0..rng.usize(1..=3))
            .map(|_| {
                let begin = end + between(rng, SECOND, SECOND * 40);
                end = begin + between(rng, SECOND * 3, SECOND * 60);
                let most = between(rng, QUICK, longest);
                let least = if rng.bool() {
                    most
                } else {
                    between(rng, QUICK, most)
                };
                let restart = [Kind::Restart(502, 0), Kind::Restart(429, 1)][usize::from(rng.u8(..3) == 0)];
                Outage {
                    kind: if rng.bool() { Kind::Stall } else { restart },
                    begin,
                    end,
                    quick: SECOND * u32::from(rng.bool()),
                    latency: (least, most),
                }
            })
            .collect();
        let [is_mixed, refuses, has_jobs, has_locks, is_updated, has_spike] =
            [(); 6].map(|()| rng.u8(..3) == 0);
        // With a shorter TTL, one refused renewal would cost the lock.
        let ttls = [SECOND * 15, longest * 4, SECOND * 60];
        Self {
            streams: rng.usize(1..=100),
            replicas: rng.usize(1..=3),
            ttls: ttls[..if is_mixed { 3 } else { 1 }].to_vec(),
            outages,
            refuses,
            // A job waits for half its hold, which is the time of five requests. A new lock needs three.
            job_hold: has_jobs.then_some(longest * 10),
            plain_locks: if has_locks { rng.usize(1..=8) } else { 0 },
            rolling_update: is_updated.then(|| between(rng, Duration::ZERO, SECOND * 20)),
            spike: has_spike.then(|| {
                let length = between(rng, SECOND * 2, SECOND * 8);
                (length, between(rng, SECOND * 3, SECOND * 10))
            }),
            grace_period: SECOND / 2 * u32::from(rng.bool()),
            ..Self::default()
        }
    }

    /// Like [`random`](Self::random), but one of the outages is a slow disk.
    pub(super) fn with_slow_disk(seed: u64, longest: Duration) -> Self {
        let mut story = Self::random(seed, longest);
        let nth = usize::try_from(seed).unwrap() % story.outages.len();
        story.outages[nth].kind = Kind::SlowDisk;
        story
    }

    /// Like [`random`](Self::random), but with one fault of one to three minutes, during which jobs and limited waits are due.
    pub(super) fn with_long_fault(seed: u64, kind: Kind) -> Self {
        let mut story = Self::random(seed, SECOND * 2);
        story.outages.truncate(1);
        let outage = &mut story.outages[0];
        outage.kind = kind;
        outage.end = outage.begin + between(&mut Rng::with_seed(!seed), SECOND * 60, SECOND * 180);
        story.has_callers_in_outages = true;
        story
    }

    pub(super) fn with_erratic_writes(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed + (1 << 32));
        let median = between(rng, SECOND * 2, SECOND * 6);
        Self::with_long_fault(seed, Kind::Erratic(median, 0.4 + rng.f64() * 0.8))
    }

    /// When the last outage ends.
    pub(super) fn end(&self) -> Duration {
        self.outages.last().map_or(Duration::ZERO, |outage| outage.end)
    }

    /// Decides how the server treats the `nth` request, which is `sent` at this time.
    pub(super) fn fault(&self, nth: u64, sent: Duration, is_write: bool) -> Fault {
        let latest = |at: Duration| self.outages.iter().rfind(|outage| outage.begin <= at);
        let latency = |at: Duration| match latest(at) {
            Some(outage) if at >= outage.end + outage.quick => {
                between(&mut Rng::new(), outage.latency.0, outage.latency.1)
            }
            _ => QUICK,
        };
        let done = sent + latency(sent);
        match latest(done) {
            Some(outage) if sent < outage.end => match outage.kind {
                Kind::Stall => Fault::Queued((outage.end + latency(outage.end)).saturating_sub(sent)),
                Kind::Restart(code, pause) => Fault::Refuse(code, pause),
                Kind::SlowDisk => Fault::Queued(between(&mut Rng::new(), SECOND * 5, SECOND * 10)),
                Kind::Erratic(median, sigma) if is_write => Fault::Queued(log_normal(median, sigma)),
                Kind::DeadWebhook if is_write => Fault::Queued(SECOND * 10),
                Kind::Erratic(..) | Kind::DeadWebhook => Fault::Queued(QUICK),
            },
            Some(_) if self.refuses && nth.is_multiple_of(10) => Fault::Refuse(429, 1),
            _ => Fault::Queued(done.saturating_sub(sent)),
        }
    }
}
