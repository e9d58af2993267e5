//! The locks that callers of this process hold, for probes, metrics and the Pod's label.

use std::{collections::BTreeSet, fmt, time::Duration};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use tokio::sync::watch;

use super::expiring::Expiring;
use crate::{
    FencingToken, StreamName,
    lock::{self, Clock, Moment, SystemClock},
};

/// You hold the lock.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
pub(super) struct Grant {
    /// The fencing token. It is higher for each new holder. Send it with each write, so that your store can reject late writes of a
    /// former holder.
    #[schemars(with = "i64")]
    pub(super) token: Option<FencingToken>,
    /// For how many milliseconds you may act as the holder. Count them from before you sent the request.
    #[serde(rename = "valid_ms", serialize_with = "from_now")]
    #[schemars(with = "u64")]
    pub(super) valid_until: Moment,
}

fn from_now<S: Serializer>(until: &Moment, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(millis(until.since(SystemClock.now())))
}

pub(super) fn until_now<S: Serializer>(from: &Moment, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(millis(SystemClock.now().since(*from)))
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl From<lock::Grant> for Grant {
    fn from(grant: lock::Grant) -> Self {
        Self {
            token: grant.token,
            valid_until: grant.valid_until,
        }
    }
}

/// The locks by stream and instance id. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Held(watch::Sender<Expiring<Holders>>);

/// A stream can have several, because the reply to a former holder may arrive late.
type Holders = Vec<(String, Grant)>;

/// The grant of the latest holder that may still act.
fn current(holders: &Holders, now: Moment) -> Option<Grant> {
    let grants = holders.iter().map(|(_, grant)| *grant);
    grants
        .filter(|grant| now < grant.valid_until)
        .max_by_key(|grant| grant.token)
}

impl Held {
    pub(super) fn insert(&self, stream: &StreamName, instance: &str, grant: Grant) {
        let now = SystemClock.now();
        self.0.send_if_modified(|held| {
            held.sweep(|holders| current(holders, now).is_some());
            let holders = held.entries.entry(stream.clone()).or_default();
            let is_new = current(holders, now).is_none();
            holders.retain(|(other, grant)| other != instance && now < grant.valid_until);
            holders.push((instance.to_owned(), grant));
            is_new
        });
    }

    pub(super) fn remove(&self, stream: &StreamName, instance: &str) {
        self.0.send_if_modified(|held| {
            let holders = held.entries.get_mut(stream);
            holders.is_some_and(|holders| holders.extract_if(.., |(other, _)| other == instance).count() > 0)
        });
    }

    /// The grant of the caller that leads `stream` now.
    pub(super) fn get(&self, stream: &StreamName) -> Option<Grant> {
        current(self.0.borrow().entries.get(stream)?, SystemClock.now())
    }

    /// The streams that callers lead now. This scans all locks.
    pub(super) fn now(&self) -> BTreeSet<StreamName> {
        let now = SystemClock.now();
        let held = self.0.borrow();
        let valid = held
            .entries
            .iter()
            .filter(|(_, holders)| current(holders, now).is_some());
        valid.map(|(stream, _)| stream.clone()).collect()
    }

    /// Notifies of acquisitions and releases, but not of renewals or expiries.
    pub(super) fn changes(&self) -> watch::Receiver<impl Sized> {
        self.0.subscribe()
    }

    pub(super) async fn all_released(&self) {
        while !self.now().is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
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
        let (held, stream) = (Held::default(), StreamName::new("orders").unwrap());
        let grant = |valid_until| Grant {
            token: None,
            valid_until,
        };
        held.insert(&stream, "former", grant(Moment::ORIGIN));
        assert!(held.get(&stream).is_none() && held.now().is_empty());
        held.insert(&stream, "a", grant(Moment::NEVER));
        let changes = held.changes();
        held.insert(&stream, "a", grant(Moment::NEVER));
        held.remove(&stream, "former");
        assert!(held.get(&stream).is_some() && !changes.has_changed().unwrap());
        held.remove(&stream, "a");
        assert!(held.get(&stream).is_none() && changes.has_changed().unwrap());
    }
}
