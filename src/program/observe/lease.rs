//! A Lease as an observer sees it: the [`Observation`] of its lock, and what else the operator needs.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::{api::coordination::v1::Lease, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::Resource;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    foreign::Foreign,
    observation::{HOLDER_MAX, Holding, Observation, Term, timestamp, whole_seconds},
};
use crate::{
    lease::protocol::wire::{self, Component, MarkHash},
    lock::{FencingToken, Holder, LockError, Skips, WorkRecord},
    program::{
        admin::HIDDEN,
        text::{printable, shorten},
    },
};

/// Helm keeps an object with this annotation when its release is removed, and the operator does not delete such a Lease either. The
/// chart sets it on Leases for instances that have no permission to create them.
const KEEP: (&str, &str) = ("helm.sh/resource-policy", "keep");

/// A longer TTL is reported as a problem. A minimum hold may be longer.
pub(crate) const LONGEST_TTL: Duration = Duration::from_hours(24);

/// How many bytes of a stream's name are kept. A name that is cut here is still too long to be valid.
const STREAM_KEPT: usize = 1100;

/// The parts of a Lease that its observers need. Thousands of them are kept in memory, so each text has a limit.
#[derive(Debug, Clone, Deserialize, Resource)]
#[resource(inherit = "Lease")]
#[serde(try_from = "wire::Lease")]
pub(crate) struct ObservedLease {
    /// Only name, namespace, uid and resourceVersion.
    metadata: ObjectMeta,
    pub(crate) version: u64,
    /// The stream's name, if Leasewarden wrote the Lease.
    pub(crate) named_stream: Option<String>,
    pub(crate) lock: Observation,
    /// The holder's container, if it has asked for crash takeover.
    pub(crate) container: Option<MarkHash>,
    pub(crate) transitions: Option<i32>,
    pub(crate) duration: Option<Duration>,
    /// The stored token, or the annotation's text if that is not a usable token.
    pub(crate) token: Result<Option<FencingToken>, String>,
    /// The time until which standbys must wait, if the TTL is above [`LONGEST_TTL`]. `None` for a pause or a minimum hold.
    pub(crate) blocked_until: Option<Timestamp>,
    /// When a standby could take the lock, if it first saw this version at the same time as we did. This depends on no wall clock.
    pub(crate) certainly_free_at: Option<Instant>,
    pub(crate) component: Component,
    pub(crate) foreign: Option<Foreign>,
    pub(crate) is_hidden: bool,
    /// Whether the operator must never delete the Lease.
    pub(crate) is_kept: bool,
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
        let lock = observation(&lease, takeover);
        // `leaseDurationSeconds` is the holder's TTL rounded up, unless somebody else has raised it.
        let is_own_ttl = |ttl| lease.contender_ttl().saturating_sub(ttl) < Duration::from_secs(1);
        let is_intended = Holder::of(lease.holder()).is_pause()
            || (lock.may_be_minimum_hold() && lease.holder_ttl().is_some_and(is_own_ttl));
        let blocks = is_held && lease.contender_ttl() > LONGEST_TTL && !is_intended;
        Ok(Self {
            version: lease.version(),
            lock,
            container: lease.container().map(|hash| shorten(hash, HOLDER_MAX).into()),
            transitions: i32::try_from(lease.transitions()).ok(),
            duration: lease.duration(),
            token: lease.token(),
            blocked_until: blocks.then(|| takeover.unwrap_or(Timestamp::MAX)),
            certainly_free_at: Instant::now().checked_add(if is_held {
                lease.contender_ttl()
            } else {
                Duration::ZERO
            }),
            component: lease.component(),
            foreign: Foreign::of(&lease),
            is_hidden: has(&lease.metadata.labels.others, HIDDEN),
            is_kept: !lease.is_managed_by_us() || has(&lease.metadata.annotations.others, KEEP),
            note: lease.note().map(Into::into),
            named_stream: lease
                .metadata
                .annotations
                .stream
                .map(|stream| shorten(&stream, STREAM_KEPT)),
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

fn observation(lease: &wire::Lease, takeover: Option<Timestamp>) -> Observation {
    let released = lease.term().filter(|term| term.released);
    let acting = lease.holder_who_may_act();
    let holder = acting.or(released.map(|term| term.holder.as_str()));
    // Take the earlier of `acquireTime` and the API server's time of the write, because the leader's clock may be ahead.
    let acquired = lease
        .acquire_time()
        .into_iter()
        .chain(lease.metadata.written)
        .min();
    let crash_reason = released.and_then(|term| term.crash.as_deref());
    Observation {
        is_over: false,
        term: holder.map(|holder| Term {
            holder: shorten(holder, HOLDER_MAX),
            transitions: i32::try_from(lease.transitions()).ok(),
            token: lease.shown_token().map(FencingToken::get),
            from: acquired.and_then(timestamp).map(whole_seconds),
            end: None,
        }),
        holding: match acting {
            None => Holding::Free,
            Some(holder) if holder == lease.holder() => Holding::Held,
            Some(_) => Holding::Wiped,
        },
        // If the holder wrote no TTL, standbys assume the default.
        expiry: lease
            .expires_at()
            .and_then(timestamp)
            .or(takeover.filter(|_| acting.is_some())),
        // Ignore the TTL of other tools. Some renew only just before the expiry, and would seem overdue before each renewal.
        ttl: lease.shown_ttl().filter(|_| Foreign::of(lease).is_none()),
        written: lease.metadata.written.and_then(timestamp),
        crash_reason: crash_reason.map(|reason| shorten(&printable(reason), HOLDER_MAX)),
        work: lease.work().map(|work| {
            Box::new(WorkRecord {
                finished_at: lease.finished_at(),
                ..work.clone()
            })
        }),
        previous: None,
    }
}

impl ObservedLease {
    /// The stream that the Lease locks. If another tool wrote the Lease, this is the name of the Lease.
    pub(crate) fn stream(&self) -> &str {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        self.named_stream.as_deref().unwrap_or(name)
    }

    /// Whether the Lease has the label by which the operator watches Leases.
    pub(crate) fn is_labelled(&self) -> bool {
        self.component == Component::Ours
    }

    /// Whether a list of all Leases shows this one.
    pub(crate) fn is_election(&self) -> bool {
        match self.foreign {
            Some(foreign) => foreign == Foreign::Election,
            None => self.is_labelled() || (self.note.is_none() && self.lock.term.is_some()),
        }
    }

    /// False if the Lease belongs to another stream.
    pub(crate) fn may_lock(&self, stream: &str) -> bool {
        self.named_stream.as_ref().is_none_or(|named| named == stream)
    }

    /// Whether standbys wait for a TTL of more than [`LONGEST_TTL`].
    pub(crate) fn is_blocked(&self, now: Timestamp) -> bool {
        self.blocked_until > Some(now)
    }

    /// Whether this is the same as an earlier version, except for a renewal.
    pub(crate) fn only_renews(&self, earlier: &Self) -> bool {
        let same_leader = match (&self.lock.term, &earlier.lock.term) {
            (Some(now), Some(before)) => now.is_same(before),
            (now, before) => now.is_none() && before.is_none(),
        };
        let lasts_longer = earlier.lock.expiry.is_some() && self.lock.expiry >= earlier.lock.expiry;
        same_leader && lasts_longer && self.rest() == earlier.rest()
    }

    /// All fields that stay the same when the leader renews the lock, except the leadership itself.
    fn rest(&self) -> impl PartialEq {
        let flags = (self.component, self.foreign, self.is_hidden, self.is_kept);
        let transitions = self.transitions.filter(|_| self.lock.term.is_none());
        let times = (transitions, self.duration, self.lock.ttl);
        let names = (&self.metadata.uid, &self.named_stream, &self.container);
        // Ignore the values of the lag and the skips, because they may change with each renewal.
        let work = self.lock.work.as_deref().map(|work| WorkRecord {
            lag_s: work.lag_s.map(|_| 0),
            skips: work.skips.map(|_| Skips::default()),
            ..work.clone()
        });
        (names, self.lock.holding, times, &self.token, flags, work)
    }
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

    /// Like [`lease`], after another tool removed the holder `a`.
    pub(crate) fn wiped(transitions: i64, written: i64) -> ObservedLease {
        with(&annotations("a", transitions, false), "", transitions, written)
    }

    pub(crate) fn reporting(mut lease: ObservedLease, work: Value) -> ObservedLease {
        lease.lock.work = serde_json::from_value(work).unwrap();
        lease
    }

    fn annotations(leader: &str, transitions: i64, released: bool) -> Value {
        let term = json!({"id": "t", "holder": leader, "transitions": transitions, "released": released});
        json!({
            "leasewarden.dev/term": term.to_string(), "leasewarden.dev/ttl-ms": "15000",
            "leasewarden.dev/fencing-token": (transitions * 10).to_string(),
        })
    }

    /// Like [`lease`], as another tool writes it.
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

    /// A Lease that `a` wrote at second 100, with this TTL and report.
    pub(crate) fn lasting(ttl_ms: u64, duration: u64, work: &Value) -> ObservedLease {
        let term = json!({"id": "t", "holder": "a", "transitions": 1, "work": work});
        let annotations =
            json!({"leasewarden.dev/term": term.to_string(), "leasewarden.dev/ttl-ms": ttl_ms.to_string()});
        serde_json::from_value(json!({
            "metadata": {"name": "orders", "namespace": "shop", "uid": "u", "resourceVersion": "1", "annotations": annotations},
            "spec": {
                "holderIdentity": "a", "leaseDurationSeconds": duration, "leaseTransitions": 1,
                "acquireTime": format!("{:.6}", second(90)), "renewTime": format!("{:.6}", second(100)),
            },
        }))
        .unwrap()
    }

    #[test]
    fn a_minimum_hold_of_days_is_no_long_ttl() {
        let hold = |outcome: &str| json!({"outcome": outcome, "minimum_hold": true});
        for (ttl_ms, duration, work, blocks) in [
            (302_399_975, 302_400, hold("finished"), false),
            (302_400_000, 302_400, hold("failed"), false),
            (302_399_975, 302_400, hold("stalled"), false),
            // A minimum hold in the format of commit 4f28e4cf.
            (302_399_975, 302_400, Value::Null, false),
            (302_400_000, 302_400, Value::Null, true),
            (302_400_000, 302_400, json!({}), true),
            (302_399_975, 302_400, json!({"never_renews": true}), true),
            (302_400_000, 302_400, json!({"outcome": "failed"}), true),
            (59_975, 302_400, hold("finished"), true),
        ] {
            let lease = lasting(ttl_ms, duration, &work);
            assert_eq!(
                lease.blocked_until.is_some(),
                blocks,
                "{ttl_ms} {duration} {work}"
            );
        }
    }

    #[test]
    fn little_is_kept_of_a_huge_lease() {
        let huge = "x".repeat(100_000);
        for (holder, released) in [(huge.as_str(), false), ("", false), ("", true)] {
            let term = json!({
                "id": huge, "holder": huge, "transitions": 1, "released": released, "container": huge, "crash": huge,
                "work": {"failure": huge, "problem": huge},
            });
            let annotations = json!({
                "leasewarden.dev/term": term.to_string(), "leasewarden.dev/stream": huge, "leasewarden.dev/fencing-token": huge,
                "leasewarden.dev/ttl-ms": huge, "leasewarden.dev/replica": huge, "other": huge,
            });
            let lease = with(&annotations, holder, 1, 5);
            assert!(lease.lock.work.is_some() && crate::StreamName::new(lease.stream()).is_err());
            let kept = format!("{lease:?}").len();
            assert!(kept < 6000, "{kept}");
        }
    }

    #[test]
    fn a_renewal_is_told_from_other_changes() {
        let now = lease("a", 1, 9);
        assert!(now.only_renews(&lease("a", 1, 5)));
        for earlier in [lease("", 1, 5), lease("a", 2, 5), foreign("a", 1, 5)] {
            assert!(!now.only_renews(&earlier));
        }
        let earlier = reporting(lease("a", 1, 5), json!({"lag_s": 1}));
        for (work, is_renewal) in [
            (json!({"lag_s": 900}), true),
            (json!({"lag_s": 1, "problem": "x"}), false),
            (json!({"lag_s": 1, "failures": 1}), false),
            (json!({"outcome": "finished"}), false),
        ] {
            assert_eq!(reporting(now.clone(), work).only_renews(&earlier), is_renewal);
        }
    }
}
