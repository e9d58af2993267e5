//! A stream as its observers see it, in the same form for all stores.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use kube::Resource as _;

use super::{
    conditions::{Condition, Conditions},
    lease::ObservedLease,
    observation::{Observation, Term, whole_seconds},
    timeline::Timeline,
};
use crate::{
    StreamName,
    crd::Ended,
    lock::{Phase, Vacancy, WorkRecord},
};

/// How far the time of another replica of the operator may be ahead of ours. The clocks of API servers differ too.
const CLOCK_SKEW: Duration = Duration::from_secs(5);

/// Which streams to read. The default is all of the store, or of the namespace. The options of the command line are only for Leases.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Selection {
    #[arg(skip)]
    pub(crate) stream: Option<StreamName>,
    /// Show the streams of all namespaces.
    #[arg(long, short = 'A')]
    pub(crate) all_namespaces: bool,
    /// Also show the elections of other tools, such as the scheduler and most operators. Node heartbeats are left out.
    #[arg(long)]
    pub(crate) all_leases: bool,
    /// Show only streams whose Leases have these labels, such as team=shop.
    #[arg(long = "selector", short = 'l', value_name = "LABELS")]
    pub(crate) labels: Option<String>,
    /// Whether a watch also reports renewals.
    #[arg(skip)]
    pub(crate) renewals: bool,
}

impl Selection {
    /// Whether to show this Lease. The client must check that, because no selector excludes all Leases that are not elections.
    pub(super) fn shows(&self, lease: &ObservedLease) -> bool {
        self.stream.is_some() || lease.is_election()
    }
}

/// A stream and its leaders. Names are as others wrote them, so escape them for your output.
#[derive(Clone, Default)]
pub(crate) struct ObservedStream {
    pub(crate) name: String,
    pub(crate) timeline: Timeline,
    /// When the lock of the present leader expires, on the store's clock.
    pub(crate) expires_at: Option<Timestamp>,
    /// The time at which the present leader becomes overdue. `None` if no renewal is expected. Once the leader was found overdue, this is
    /// [`Timestamp::MIN`], because the store's time is only known to a second, and may step back.
    pub(crate) overdue_at: Option<Timestamp>,
    /// The report of the present or the last holder. `None` if it reports nothing, as with other tools.
    pub(crate) work: Option<Box<WorkRecord>>,
    /// When work last finished. It outlasts a holder that reports nothing, and the deletion of the Lease.
    pub(crate) last_finished: Option<Timestamp>,
    /// The phase of the present leader, or the reason why there is none.
    pub(crate) phase: Phase,
    /// Whether a person has written a `ChangeStreamLeader` for it, so that it should have a leader.
    pub(crate) is_declared: bool,
    /// The standbys' names. `None` if no replica of the stream spreads, and until [`Reader::standbys`](super::Reader::standbys) is called.
    pub(crate) standbys: Option<Vec<String>>,
    /// `None` outside Kubernetes.
    pub(crate) details: Option<Box<LeaseDetails>>,
}

/// The details of a stream that only Kubernetes has.
#[derive(Clone, Default)]
pub(crate) struct LeaseDetails {
    pub(crate) namespace: String,
    pub(crate) lease_name: String,
    /// `None` if there is no Lease.
    pub(crate) lease: Option<Arc<ObservedLease>>,
    /// The resourceVersion that the conditions are about.
    pub(super) version: Option<u64>,
    pub(super) conditions: Conditions,
    pub(super) observed_at: Timestamp,
    /// The stream's `ChangeStreamLeader` without its status. It is kept as JSON, because parsed it needs more memory than all other fields.
    pub(super) object: Option<Box<str>>,
}

impl ObservedStream {
    pub(super) fn of_record(name: &str, seen: &Observation) -> Self {
        let mut stream = Self {
            name: name.to_owned(),
            ..Self::default()
        };
        stream.observe_record(seen);
        stream
    }

    pub(crate) fn of_lease(
        name: &str,
        namespace: &str,
        lease_name: &str,
        lease: Option<Arc<ObservedLease>>,
        now: Timestamp,
    ) -> Self {
        let details = LeaseDetails {
            namespace: namespace.to_owned(),
            lease_name: lease_name.to_owned(),
            ..LeaseDetails::default()
        };
        let mut stream = Self {
            name: name.to_owned(),
            details: Some(Box::new(details)),
            ..Self::default()
        };
        stream.observe_lease(lease, now);
        stream
    }

    pub(super) fn observe_record(&mut self, seen: &Observation) {
        // The store has already judged by its own clock whether the lock has expired.
        let now = if seen.is_over {
            Timestamp::MAX
        } else {
            Timestamp::MIN
        };
        self.observe(None, seen, now);
        if seen.term.is_none() {
            // The record is gone, so take the reason from the timeline. The timeline has one only if a watch saw the leadership end.
            let end = self.timeline.past.first().and_then(|term| term.end.as_ref());
            self.phase = Phase::Free(match end.map(|end| (end.how, end.is_freed)) {
                Some((Ended::Released, _) | (_, true)) => Vacancy::Released,
                Some((Ended::Expired, _)) => Vacancy::Expired,
                _ => Vacancy::NoRecord,
            });
        }
    }

    /// Updates the stream from `seen`, the latest version of the lock. `record` is the id of the record that holds it.
    fn observe(&mut self, record: Option<&str>, seen: &Observation, now: Timestamp) {
        let before = self
            .work
            .take()
            .filter(|_| self.timeline.record.as_deref() == record);
        let last = self.timeline.terms().next();
        let last = last.filter(|last| before.is_some() && last.pause().is_none() && !seen.shows(last));
        let last = last.cloned();
        self.timeline.observe(record, seen, now);
        if let Some((last, before)) = last.zip(before) {
            self.timeline.infer_outcome(&last, &before, seen);
        }
        let is_held = self.leader().is_some();
        self.expires_at = seen.expiry.filter(|_| is_held);
        self.overdue_at = seen.overdue_at().filter(|_| is_held);
        self.work.clone_from(&seen.work);
        let finished_at = seen.work.as_ref().and_then(|work| work.finished_at);
        self.last_finished = finished_at
            .and_then(|at| Timestamp::from_second(at).ok())
            .or(self.last_finished);
        // Clear the problem and the lag. They describe running work, but stay in the record after the leader has died.
        if let Some(work) = self.work.as_mut().filter(|_| !is_held) {
            (work.problem, work.lag_s) = (None, None);
        }
        self.phase = match seen.phase(now) {
            Phase::Free(Vacancy::Unused) if record.is_none() => Phase::Free(Vacancy::NoRecord),
            phase => phase,
        };
    }

    pub(crate) fn lose_track(&mut self, why: Vacancy) {
        self.timeline.lose_track();
        (self.expires_at, self.overdue_at, self.work) = (None, None, None);
        self.phase = Phase::Free(why);
    }

    /// Updates the stream from its current Lease. `lease` is `None` if there is none.
    pub(crate) fn observe_lease(&mut self, lease: Option<Arc<ObservedLease>>, now: Timestamp) {
        let Some(details) = &mut self.details else { return };
        let version = lease.as_ref().map(|lease| lease.version);
        let is_same_version = details.version == version;
        (details.lease, details.version, details.observed_at) = (lease.clone(), version, now);
        let earlier = std::mem::take(&mut details.conditions);
        // Another operator replica may have found this version expired or overdue. If so, allow for clock skew, so that our clock does
        // not revive it.
        let was_free = earlier
            .held
            .as_ref()
            .is_some_and(|held| held.is_true == Some(false));
        let was_overdue = self.overdue_at == Some(Timestamp::MIN);
        let skewed = now.checked_add(CLOCK_SKEW).unwrap_or(now);
        let [judged_at, overdue_by] =
            [was_free, was_overdue].map(|was| if was && is_same_version { skewed } else { now });
        match lease {
            None => self.observe(None, &Observation::default(), now),
            Some(lease) if lease.may_lock(&self.name) => {
                self.observe(lease.meta().uid.as_deref(), &lease.lock, judged_at);
            }
            Some(_) => self.lose_track(Vacancy::Conflict),
        }
        // Round to whole seconds, so that an end has the same time whether it was observed here or read back from a status.
        for end in self.timeline.past.iter_mut().filter_map(|term| term.end.as_mut()) {
            end.at = end.at.map(whole_seconds);
        }
        if self.overdue_at.is_some_and(|at| at <= overdue_by) {
            self.overdue_at = Some(Timestamp::MIN);
        }
        let conditions = earlier.next(self, judged_at, now);
        if let Some(details) = &mut self.details {
            details.conditions = conditions;
        }
    }

    /// The present term, which may be a [`pause`](Self::pause).
    pub(crate) fn leader(&self) -> Option<&Term> {
        self.timeline.leader.as_ref()
    }

    /// The instance that leads, or the pause.
    pub(crate) fn holder(&self) -> Option<&str> {
        Some(&self.leader()?.holder)
    }

    /// The instance that leads. `None` during a pause.
    pub(crate) fn working_holder(&self) -> Option<&str> {
        self.holder().filter(|_| self.pause().is_none())
    }

    /// Why the stream is paused, and by whom.
    pub(crate) fn pause(&self) -> Option<&str> {
        self.leader()?.pause()
    }

    /// The condition `Held`. `None` outside Kubernetes.
    pub(crate) fn held(&self) -> Option<&Condition> {
        self.details.as_ref()?.conditions.held.as_ref()
    }

    /// The Pod or host of the leader.
    pub(crate) fn pod(&self) -> Option<&str> {
        self.leader()?.replica()
    }

    pub(crate) fn token(&self) -> Option<i64> {
        self.leader()?.token
    }

    pub(crate) fn namespace(&self) -> Option<&str> {
        Some(&self.details.as_ref()?.namespace)
    }

    pub(crate) fn lease_name(&self) -> Option<&str> {
        Some(&self.details.as_ref()?.lease_name)
    }

    pub(crate) fn lease(&self) -> Option<&ObservedLease> {
        self.details.as_ref()?.lease.as_deref()
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.lease().is_some_and(|lease| lease.foreign.is_some())
    }

    /// Whether the store has a record of the stream. A Lease outlives a release, but the records of other stores only do so
    /// after a failure.
    pub(crate) fn exists(&self) -> bool {
        self.leader().is_some() || self.lease().is_some() || self.work.is_some()
    }

    /// Says in a sentence who leads, or why nobody does.
    pub(crate) fn summary(&self) -> String {
        if let Some(reason) = self.pause() {
            return format!("The stream is paused: {reason}.");
        }
        match (self.holder(), self.held()) {
            (Some(holder), _) => format!("{holder} leads."),
            (None, Some(held)) => held.message.to_string(),
            (None, None) => "Nobody leads.".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::observe::lease::tests::{lease, second};

    #[test]
    fn on_kubernetes_an_end_has_whole_seconds() {
        let mut lease = lease("a", 1, 100);
        lease.lock.expiry = Some(second(115) + Duration::from_millis(258));
        let stream = ObservedStream::of_lease("orders", "shop", "orders", Some(Arc::new(lease)), second(120));
        assert_eq!(stream.timeline.since(), Some(second(115)));
    }
}
