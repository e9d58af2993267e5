//! The kinds of faults, and those to processes and their work. [`Cluster`] has the others.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use leasewarden_harness::{happens_within, is_stopped, now};
use rustix::process::{Signal, kill_process};

use crate::{
    Error,
    cluster::Cluster,
    process::{Node, Output},
    store::Store,
    work::Stall,
};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Pause,
    LongPause,
    Kill,
    Stall(Stall),
    CutOff,
    CutConnections,
    HoldRequests,
    HoldPastTakeover,
    DelayRequests,
    DropReplies,
    DelayReplies,
    Refuse429,
    Refuse500,
    Refuse503,
    KillServer,
    RemoveLabels,
    ShortenTtl,
    WipeHolder,
    DeleteLease,
}

impl Kind {
    /// The faults that a run on any store has.
    pub(crate) const OF_PROCESSES: [Self; 5] = [
        Self::Pause,
        Self::LongPause,
        Self::Kill,
        Self::Stall(Stall::Future),
        Self::Stall(Stall::Thread),
    ];

    pub(crate) const OF_CLUSTER: [Self; 15] = [
        Self::CutOff,
        Self::CutConnections,
        Self::HoldRequests,
        Self::HoldPastTakeover,
        Self::DelayRequests,
        Self::DropReplies,
        Self::DelayReplies,
        Self::Refuse429,
        Self::Refuse500,
        Self::Refuse503,
        Self::KillServer,
        Self::RemoveLabels,
        Self::ShortenTtl,
        Self::WipeHolder,
        Self::DeleteLease,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pause => "process paused (SIGSTOP) for less than a TTL",
            Self::LongPause => "process paused (SIGSTOP) for longer than a TTL",
            Self::Kill => "process killed",
            Self::Stall(Stall::Future) => "work stalled in a future that never wakes",
            Self::Stall(Stall::Thread) => "work stalled in a thread that wakes late",
            Self::CutOff => "process cut off from the API server",
            Self::CutConnections => "connections cut",
            Self::HoldRequests => "writes held, and delivered later",
            Self::HoldPastTakeover => "writes held, and delivered after a takeover",
            Self::DelayRequests => "writes delayed",
            Self::DropReplies => "replies dropped after the write was applied",
            Self::DelayReplies => "replies delayed",
            Self::Refuse429 => "writes refused with 429 and Retry-After",
            Self::Refuse500 => "writes refused with 500",
            Self::Refuse503 => "writes refused with 503",
            Self::KillServer => "kube-apiserver killed and started again",
            Self::RemoveLabels => "labels of a Lease removed",
            Self::ShortenTtl => "TTL of a Lease shortened",
            Self::WipeHolder => "holder removed from a Lease",
            Self::DeleteLease => "Lease deleted",
        }
    }
}

/// A process was paused, with times of the boot clock.
#[derive(Debug, Clone)]
pub(crate) struct Paused {
    pub(crate) name: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// Everything that the faults need.
pub(crate) struct Target<'a> {
    /// `None` on other stores than Leases.
    pub(crate) cluster: Option<&'a Cluster>,
    pub(crate) store: &'a Store,
    pub(crate) ttl: Duration,
    pub(crate) output: &'a Output,
    /// A Lease is deleted while there are no other faults.
    pub(crate) others: tokio::sync::RwLock<()>,
    /// The pauses of more than a TTL.
    pub(crate) long_pauses: Mutex<Vec<Paused>>,
}

/// How long a fault may take to have an effect. Processes renew within a TTL, and the API server starts within seconds.
pub(crate) const EFFECT_WITHIN: Duration = Duration::from_secs(20);

/// A random time between these multiples of the TTL.
pub(crate) fn part_of(ttl: Duration, random: &mut fastrand::Rng, from: f64, to: f64) -> Duration {
    ttl.mul_f64(from + random.f64() * (to - from))
}

impl Target<'_> {
    /// Injects a fault into `node`, until it is over. Returns whether its effect was seen.
    pub(crate) async fn inject(
        &self,
        kind: Kind,
        node: &mut Node,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let (_alone, _beside_others) = match kind {
            Kind::DeleteLease => (Some(self.others.write().await), None),
            _ => (None, Some(self.others.read().await)),
        };
        self.output
            .log(format_args!("begins on process {}: {}", node.id(), kind.name()));
        match kind {
            Kind::Pause => self.pause(node, part_of(self.ttl, random, 0.1, 0.9)).await,
            Kind::LongPause => self.pause(node, part_of(self.ttl, random, 1.1, 2.0)).await,
            Kind::Kill => {
                let died = node.kill().await?;
                tokio::time::sleep(part_of(self.ttl, random, 0.0, 0.5)).await;
                // Under the same name, it starts in backoff, and claims no streams for a long time.
                if random.bool() {
                    node.rename();
                }
                node.start()?;
                Ok(died)
            }
            Kind::Stall(stall) => self.stall(node, stall).await,
            _ => match self.cluster {
                Some(cluster) => cluster.inject(kind, node.id(), random).await,
                None => Ok(false),
            },
        }
    }

    async fn pause(&self, node: &Node, lasts: Duration) -> Result<bool, Error> {
        let pid = node.pid()?;
        kill_process(pid, Signal::STOP)?;
        let paused = happens_within(Duration::from_secs(1), async || is_stopped(pid.as_raw_nonzero())).await;
        let from = now();
        tokio::time::sleep(lasts).await;
        if lasts > self.ttl {
            self.wait_for_successors(node).await;
        }
        let to = now();
        kill_process(pid, Signal::CONT)?;
        if paused && lasts > self.ttl {
            let mut long = self.long_pauses.lock().unwrap_or_else(PoisonError::into_inner);
            long.push(Paused {
                name: node.name().to_owned(),
                from,
                to,
            });
        }
        Ok(paused)
    }

    /// On a busy machine, a takeover can take longer than the pause. The late writes of the process would then do no damage.
    async fn wait_for_successors(&self, node: &Node) {
        let is_replaced = async || {
            self.output
                .checker(|checker| checker.led_by(node.id()).is_empty())
        };
        happens_within(2 * self.ttl, is_replaced).await;
    }

    /// Lets the next work of the process hang. Returns whether the watchdog ended that leadership, and another one followed. For a
    /// thread, the store must also have refused its late write.
    async fn stall(&self, node: &mut Node, stall: Stall) -> Result<bool, Error> {
        let (me, since) = (node.id(), now());
        node.stall(stall).await?;
        let is_over = async || {
            let replaced = self
                .output
                .checker(|checker| checker.replaced_after_stall(me, stall, since));
            replaced.is_some_and(|(stream, token)| {
                stall == Stall::Future || self.store.has_refused_after_stall(&stream, token)
            })
        };
        Ok(happens_within(EFFECT_WITHIN + 4 * self.ttl, is_over).await)
    }
}
