//! A Lease as an observer sees it: who leads, or led last, and how that ended.

use std::{
    borrow::Cow,
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use k8s_openapi::{
    NamespaceResourceScope,
    api::coordination::v1::Lease,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
};
use kube::Resource;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{
    crd::{Ended, PastLeader},
    lease::{mark::MarkHash, wire},
    lock::{FencingToken, LockError, pause_reason},
    program::{
        admin::HIDDEN,
        text::{printable, shorten},
    },
};

/// Helm keeps an object with this annotation when its release is removed, and the operator does not delete such a Lease either. The
/// chart sets it on Leases for instances that have no permission to create them.
const KEEP: (&str, &str) = ("helm.sh/resource-policy", "keep");

/// How many bytes of a holder's id are shown. Other tools may write an id of any length.
const HOLDER_MAX: usize = 1024;

/// A longer TTL is reported as a problem. `run --min-hold` of a daily job stays within it.
pub(crate) const LONGEST_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// Whether a Lease has a holder, even if the lock has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holding {
    /// The lock was never held, or its holder released it.
    Free,
    Held,
    /// The spec has no holder, but nobody released the lock. Another tool removed the holder, which may still act.
    Wiped,
}

/// The parts of a Lease that the operator needs. Thousands of them are kept in memory.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "wire::Lease")]
pub(crate) struct ObservedLease {
    /// Only name, namespace, uid and resourceVersion.
    metadata: ObjectMeta,
    pub(crate) version: u64,
    /// The stream's name, if Leasewarden wrote the Lease.
    pub(crate) named_stream: Option<String>,
    /// The present leadership, or else the last one. `None` if the Lease does not tell.
    pub(crate) leadership: Option<PastLeader>,
    pub(crate) holding: Holding,
    /// The holder's container, if it has asked for crash takeover.
    pub(crate) container: Option<MarkHash>,
    pub(crate) transitions: Option<i32>,
    pub(crate) duration: Option<Duration>,
    /// The holder's exact TTL.
    pub(crate) ttl: Option<Duration>,
    /// The stored token, or the annotation's text if that is not a usable token.
    pub(crate) token: Result<Option<FencingToken>, String>,
    /// When the lock expires unless it is renewed.
    pub(crate) expiry: Option<Timestamp>,
    /// Until when standbys wait, if a holder makes them wait for more than [`LONGEST_TTL`].
    pub(crate) blocked_until: Option<Timestamp>,
    /// When the API server stored the last change of the spec.
    pub(crate) written: Option<Timestamp>,
    /// Whether the Lease has the labels by which the operator watches Leases.
    pub(crate) is_labelled: bool,
    pub(crate) is_hidden: bool,
    pub(crate) is_kept: bool,
    /// The leadership before the present one, if the operator saw how it ended.
    pub(crate) previous: Option<PastLeader>,
    /// The text of a replica's note. Such a Lease is no lock.
    pub(crate) note: Option<Box<str>>,
}

impl TryFrom<wire::Lease> for ObservedLease {
    type Error = LockError;

    fn try_from(lease: wire::Lease) -> Result<Self, LockError> {
        lease.check()?;
        let has = |map: &Map<String, Value>, (key, value): (&str, &str)| {
            map.get(key).is_some_and(|found| found == value)
        };
        let written = lease.metadata.written.or_else(|| lease.renew_time());
        let takeover = written
            .and_then(|at| at.checked_add(lease.contender_ttl()))
            .and_then(timestamp);
        let is_held = lease.holder_who_may_act().is_some();
        let blocks = is_held && lease.contender_ttl() > LONGEST_TTL && pause_reason(lease.holder()).is_none();
        Ok(Self {
            version: lease.version(),
            leadership: leadership(&lease),
            container: lease.container().map(Into::into),
            holding: match lease.holder_who_may_act() {
                None => Holding::Free,
                Some(holder) if holder == lease.holder() => Holding::Held,
                Some(_) => Holding::Wiped,
            },
            transitions: i32::try_from(lease.transitions()).ok(),
            duration: lease.duration(),
            ttl: lease.shown_ttl(),
            token: lease.token(),
            // If the holder wrote no TTL, standbys assume the default.
            expiry: lease
                .expires_at()
                .and_then(timestamp)
                .or(takeover.filter(|_| is_held)),
            blocked_until: blocks.then(|| takeover.unwrap_or(Timestamp::MAX)),
            written: lease.metadata.written.and_then(timestamp),
            is_labelled: lease.is_labelled(),
            is_hidden: has(&lease.metadata.labels.others, HIDDEN),
            is_kept: has(&lease.metadata.annotations.others, KEEP),
            previous: None,
            note: lease.note().map(Into::into),
            named_stream: lease.metadata.annotations.stream,
            metadata: ObjectMeta {
                name: Some(lease.metadata.name),
                namespace: lease.metadata.namespace,
                uid: lease.metadata.uid,
                resource_version: lease.metadata.resource_version,
                ..ObjectMeta::default()
            },
        })
    }
}

fn leadership(lease: &wire::Lease) -> Option<PastLeader> {
    let released = lease.term().filter(|term| term.released);
    let crash_reason = released.and_then(|term| term.crash.as_deref());
    let released = released.map(|term| term.holder.as_str());
    let holder = lease.holder_who_may_act().or(released)?;
    // The leader's own clock may be ahead. Then the API server's time of the write is right.
    let acquired = lease.acquire_time().into_iter().chain(lease.metadata.written);
    Some(PastLeader {
        holder_identity: shorten(holder, HOLDER_MAX),
        lease_transitions: i32::try_from(lease.transitions()).ok(),
        fencing_token: lease.shown_token().map(FencingToken::get),
        from: acquired.min().and_then(timestamp).map(whole_seconds),
        to: None,
        ended: Ended::Unknown,
        crash_reason: crash_reason.map(|reason| shorten(&printable(reason), HOLDER_MAX)),
    })
}

impl ObservedLease {
    /// The stream that the Lease locks. If another tool wrote the Lease, this is the name of the Lease.
    pub(crate) fn stream(&self) -> &str {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        self.named_stream.as_deref().unwrap_or(name)
    }

    /// How and when the [`leadership`](Self::leadership) ended. `None` if the leader still leads at `now`.
    pub(crate) fn end(&self, now: Timestamp) -> Option<(Ended, Option<Timestamp>)> {
        match self.holding {
            Holding::Held if !self.has_expired(now) => None,
            // Nothing has gone wrong if a pause ends by itself.
            Holding::Held if self.is_pause() => Some((Ended::Released, self.expiry)),
            Holding::Held => Some((Ended::Expired, self.expiry)),
            Holding::Wiped => Some((Ended::Wiped, self.written)),
            Holding::Free => Some((Ended::Released, self.written)),
        }
    }

    /// Why the last leader's container ended, if the operator released the lock for it.
    pub(crate) fn crash_reason(&self) -> Option<&String> {
        self.leadership.as_ref()?.crash_reason.as_ref()
    }

    /// Whether the last holder is a pause, even if that has ended.
    pub(crate) fn is_pause(&self) -> bool {
        self.leadership
            .as_ref()
            .is_some_and(|last| pause_reason(&last.holder_identity).is_some())
    }

    /// Whether the lock was not renewed in time.
    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now)
    }

    /// Whether standbys wait for a TTL of more than [`LONGEST_TTL`].
    pub(crate) fn is_blocked(&self, now: Timestamp) -> bool {
        self.blocked_until > Some(now)
    }

    /// Learns how the leadership of an earlier version ended. `complete` says that no version was missed in between.
    pub(crate) fn follow(&mut self, earlier: &Self, complete: bool) {
        let now = self.leadership.as_ref();
        let is_over = |last: &&PastLeader| !now.is_some_and(|now| same_leadership(now, last));
        let Some(last) = earlier.leadership.as_ref().filter(is_over) else {
            self.previous.clone_from(&earlier.previous);
            return;
        };
        let written = self.written;
        let replaced = || {
            // Other tools release a lock by removing the holder.
            let ended = match self.holding {
                Holding::Held => Ended::TakenOver,
                Holding::Free | Holding::Wiped => Ended::Released,
            };
            complete.then_some((ended, written))
        };
        // The API server's times are rounded down to whole seconds.
        let latest = written.and_then(|written| written.checked_add(Duration::from_secs(1)).ok());
        let end = latest.and_then(|latest| earlier.end(latest)).or_else(replaced);
        self.previous = end.map(|(ended, to)| PastLeader {
            ended,
            to: to.map(whole_seconds),
            ..last.clone()
        });
    }

    /// Whether this is the same as an earlier version, except for a renewal.
    pub(crate) fn only_renews(&self, earlier: &Self) -> bool {
        let same_leader = match (&self.leadership, &earlier.leadership) {
            (Some(now), Some(before)) => same_leadership(now, before),
            (now, before) => now.is_none() && before.is_none(),
        };
        let lasts_longer = earlier.expiry.is_some() && self.expiry >= earlier.expiry;
        same_leader && lasts_longer && self.rest() == earlier.rest()
    }

    /// All fields that stay the same when the leader renews the lock, except the leadership itself.
    fn rest(&self) -> impl PartialEq {
        let flags = (self.is_labelled, self.is_hidden, self.is_kept);
        let times = (self.transitions, self.duration, self.ttl);
        let names = (&self.metadata.uid, &self.named_stream, &self.container);
        (names, self.holding, times, &self.token, flags)
    }
}

/// The operator watches and reads Leases as this type.
impl Resource for ObservedLease {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        Lease::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        Lease::group(&())
    }

    fn version((): &()) -> Cow<'_, str> {
        Lease::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        Lease::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Whether both are the same leadership. Their ends may differ.
pub(crate) fn same_leadership(a: &PastLeader, b: &PastLeader) -> bool {
    let same_acquisition = match (a.lease_transitions, b.lease_transitions) {
        // Older operators wrote no `leaseTransitions` into the history.
        (None, Some(_)) | (Some(_), None) => a.fencing_token.is_some() || a.from == b.from,
        (a, b) => a == b,
    };
    // One may come from a Lease, and the other from a status.
    let same_holder = a.holder_identity == b.holder_identity
        || escaped_holder(&a.holder_identity) == escaped_holder(&b.holder_identity);
    same_holder && a.fencing_token == b.fencing_token && same_acquisition
}

/// A holder's id as the operator writes it. Applying this twice changes nothing more.
pub(super) fn escaped_holder(holder: &str) -> String {
    shorten(&printable(holder), HOLDER_MAX)
}

/// The API server stores times in statuses without fractions of a second.
pub(crate) fn whole_seconds(at: Timestamp) -> Time {
    let seconds = at.as_second() - i64::from(at.subsec_nanosecond() < 0);
    Time(Timestamp::from_second(seconds).unwrap_or(at))
}

fn timestamp(at: SystemTime) -> Option<Timestamp> {
    Timestamp::try_from(at).ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    pub(crate) fn second(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// A Lease with a TTL of 15 s that was written at this second. An empty holder means that it was released by `a`.
    pub(crate) fn lease(holder: &str, transitions: i64, written: i64) -> ObservedLease {
        let released = holder.is_empty();
        let leader = if released { "a" } else { holder };
        with(
            &annotations(leader, transitions, released),
            holder,
            transitions,
            written,
        )
    }

    /// The same after another tool removed the holder `a`.
    pub(crate) fn wiped(transitions: i64, written: i64) -> ObservedLease {
        with(&annotations("a", transitions, false), "", transitions, written)
    }

    fn annotations(leader: &str, transitions: i64, released: bool) -> Value {
        let term = json!({"id": "t", "holder": leader, "transitions": transitions, "released": released});
        json!({
            "leasewarden.dev/term": term.to_string(), "leasewarden.dev/ttl-ms": "15000",
            "leasewarden.dev/fencing-token": (transitions * 10).to_string(),
        })
    }

    /// The same, as another tool writes it.
    pub(crate) fn foreign(holder: &str, transitions: i64, written: i64) -> ObservedLease {
        with(&json!({}), holder, transitions, written)
    }

    fn with(annotations: &Value, holder: &str, transitions: i64, written: i64) -> ObservedLease {
        let labels: Value = wire::LABELS
            .iter()
            .map(|(k, v)| ((*k).to_owned(), json!(v)))
            .collect();
        let at = second(written);
        serde_json::from_value(json!({
            "metadata": {
                "name": "orders", "namespace": "shop", "uid": "u", "resourceVersion": written.to_string(), "labels": labels,
                "annotations": annotations,
                "managedFields": [{"time": format!("{at:.0}"), "fieldsV1": {"f:spec": {"f:renewTime": {}}}}],
            },
            "spec": {
                "holderIdentity": holder, "leaseDurationSeconds": 15, "leaseTransitions": transitions,
                "acquireTime": "2026-01-01T00:00:00.000000Z", "renewTime": format!("{at:.6}"),
            },
        }))
        .unwrap()
    }

    #[test]
    fn the_watch_tells_how_a_leadership_ended() {
        let table = [
            ("released", lease("", 1, 5), lease("b", 2, 6), Ended::Released),
            ("expired", lease("a", 1, 5), lease("b", 2, 20), Ended::Expired),
            (
                "overwritten",
                lease("a", 1, 5),
                lease("b", 2, 6),
                Ended::TakenOver,
            ),
            (
                "released by another tool",
                foreign("a", 1, 5),
                foreign("", 1, 6),
                Ended::Released,
            ),
        ];
        for (what, earlier, mut later, ended) in table {
            later.follow(&earlier, true);
            let previous = later.previous.unwrap();
            assert_eq!(
                (previous.holder_identity.as_str(), previous.ended),
                ("a", ended),
                "{what}"
            );
        }
        // The same leadership goes on, and nothing is forgotten.
        let (mut second, mut third) = (lease("b", 2, 6), lease("b", 2, 9));
        second.follow(&lease("", 1, 5), true);
        third.follow(&second, true);
        assert_eq!(third.previous, second.previous);
    }

    #[test]
    fn after_a_missed_version_the_end_is_unknown() {
        let mut later = lease("b", 2, 6);
        later.follow(&lease("a", 1, 5), false);
        assert_eq!(later.previous, None);
    }

    #[test]
    fn a_renewal_is_told_from_other_changes() {
        let now = lease("a", 1, 9);
        assert!(now.only_renews(&lease("a", 1, 5)));
        for earlier in [lease("", 1, 5), lease("a", 2, 5), foreign("a", 1, 5)] {
            assert!(!now.only_renews(&earlier));
        }
    }
}
