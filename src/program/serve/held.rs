//! The locks that clients of this process hold: for their later requests, probes, metrics and the Pod's label.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::watch;

use super::{expiring::Expiring, work::Reports};
use crate::{FencingToken, LockService, StreamName, lock::Moment, program::label::Lead};

/// You hold the lock.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
pub(super) struct Grant {
    /// The fencing token. It is higher for each new holder. Send it with each write, so that your store can reject late writes of a
    /// former holder.
    #[schemars(with = "i64")]
    pub(super) token: Option<FencingToken>,
    /// For how many milliseconds you may act as the holder. Count them from before you sent the request.
    pub(super) valid_ms: u64,
}

impl Grant {
    pub(super) fn new(token: Option<FencingToken>, left: Duration) -> Self {
        Self {
            token,
            valid_ms: millis(left),
        }
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// One leadership of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClientTerm {
    pub(super) token: Option<FencingToken>,
    pub(super) began: Moment,
    pub(super) reports: Reports,
    /// Whether the work is a service, as opposed to a job or a plain lock.
    pub(super) is_service: bool,
}

/// Whether a client works, or only keeps its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Works(ClientTerm),
    /// The client has ended its work, and may have left a minimum hold.
    Holds,
}

#[derive(Debug)]
struct Holder {
    instance: String,
    activity: Activity,
    until: Moment,
}

/// The holders of each stream. A stream can have several, because the reply to a former holder may arrive late. Cheap to clone.
#[derive(Clone)]
pub(super) struct Held {
    streams: watch::Sender<Expiring<Vec<Holder>>>,
    /// Used only to read the store's clock.
    locks: Arc<dyn LockService>,
}

/// The term of the working holder with the highest token, and the time that the term has left. Expired holders are ignored.
fn current(holders: &[Holder], now: Moment) -> Option<(ClientTerm, Duration)> {
    let working = holders.iter().filter_map(|holder| match holder.activity {
        Activity::Works(client_term) if now < holder.until => Some((client_term, holder.until.since(now))),
        _ => None,
    });
    working.max_by_key(|(client_term, _)| client_term.token)
}

impl Holder {
    fn is(&self, instance: &str, is_hold: bool) -> bool {
        self.instance == instance && (self.activity == Activity::Holds) == is_hold
    }
}

impl Held {
    pub(super) fn new(locks: Arc<dyn LockService>) -> Self {
        let streams = watch::Sender::default();
        Self { streams, locks }
    }

    /// Records a grant or a minimum hold. Subscribers are notified only if the stream had no working holder before.
    pub(super) fn insert(&self, stream: &StreamName, instance: &str, activity: Activity, until: Moment) {
        let now = self.locks.clock().now();
        let is_hold = activity == Activity::Holds;
        self.streams.send_if_modified(|held| {
            held.sweep(|holders| holders.iter().any(|holder| now < holder.until));
            let holders = held.entries.entry(stream.clone()).or_default();
            let is_new = current(holders, now).is_none();
            holders.retain(|other| !other.is(instance, is_hold) && now < other.until);
            holders.push(Holder {
                instance: instance.to_owned(),
                activity,
                until,
            });
            is_new
        });
    }

    /// Records that `instance` no longer works. The record of its minimum hold stays.
    pub(super) fn end_work(&self, stream: &StreamName, instance: &str) {
        self.remove(stream, |holder| holder.is(instance, false));
    }

    pub(super) fn end_hold(&self, stream: &StreamName, instance: &str) {
        self.remove(stream, |holder| holder.is(instance, true));
    }

    fn remove(&self, stream: &StreamName, is_meant: impl Fn(&Holder) -> bool) {
        self.streams.send_if_modified(|held| {
            let holders = held.entries.get_mut(stream);
            holders.is_some_and(|holders| holders.extract_if(.., |holder| is_meant(holder)).count() > 0)
        });
    }

    /// The current activity of `instance`, or `None` if it does not hold the lock. A minimum hold takes precedence over work.
    pub(super) fn activity(&self, stream: &StreamName, instance: &str) -> Option<Activity> {
        let held = self.streams.borrow();
        let now = self.locks.clock().now();
        let own = held
            .entries
            .get(stream)?
            .iter()
            .filter(|holder| holder.instance == instance && now < holder.until);
        own.map(|holder| holder.activity)
            .max_by_key(|activity| *activity == Activity::Holds)
    }

    /// The grant of the client that leads `stream` now.
    pub(super) fn get(&self, stream: &StreamName) -> Option<Grant> {
        let (client_term, left) = current(
            self.streams.borrow().entries.get(stream)?,
            self.locks.clock().now(),
        )?;
        Some(Grant::new(client_term.token, left))
    }

    /// The current leaderships of all clients. This scans all locks.
    pub(super) fn leads(&self) -> Vec<Lead> {
        let held = self.streams.borrow();
        let now = self.locks.clock().now();
        let leads = held.entries.iter().filter_map(|(stream, holders)| {
            let (client_term, _) = current(holders, now)?;
            Some(Lead {
                stream: stream.clone(),
                token: client_term.token,
                is_service: client_term.is_service,
                is_ready: true,
            })
        });
        leads.collect()
    }

    /// The streams that clients lead now.
    pub(super) fn now(&self) -> BTreeSet<StreamName> {
        self.leads().into_iter().map(|lead| lead.stream).collect()
    }

    /// Notifies of acquisitions and releases, but not of renewals or expiries.
    pub(super) fn changes(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.streams.subscribe()
    }

    pub(super) async fn all_released(&self) {
        while !self.now().is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held").finish_non_exhaustive()
    }
}

impl Collector for Held {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 if a client of this server leads the stream";
        let mut family = encoder.encode_descriptor("stream_leader", help, None, MetricType::Gauge)?;
        for stream in self.now() {
            let labels = [("stream", stream.as_str())];
            ConstGauge::new(1i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_wakes_nobody_and_a_former_holder_changes_nothing() {
        let held = Held::new(Arc::new(crate::lock::NoopLockService));
        let stream = StreamName::new("orders").unwrap();
        let client_term = ClientTerm {
            token: None,
            began: Moment::ORIGIN,
            reports: Reports::Nothing,
            is_service: true,
        };
        let insert = |instance, until| held.insert(&stream, instance, Activity::Works(client_term), until);
        insert("former", Moment::ORIGIN);
        assert!(held.get(&stream).is_none() && held.now().is_empty());
        insert("a", Moment::NEVER);
        let changes = held.changes();
        insert("a", Moment::NEVER);
        held.end_work(&stream, "former");
        assert!(held.get(&stream).is_some() && !changes.has_changed().unwrap());
        held.end_work(&stream, "a");
        assert!(held.get(&stream).is_none() && changes.has_changed().unwrap());
    }
}
