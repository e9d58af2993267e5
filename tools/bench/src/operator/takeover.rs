//! How long statuses are out of date when the replica that writes them goes away. Leases get another leader while the other replica
//! takes over, and the longest time from such a change to its status counts.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt, future::try_join};
use http::Request;
use kube::{
    Api,
    api::{ListParams, WatchEvent, WatchParams},
};
use leasewarden::crd::ChangeStreamLeader;
use leasewarden_harness::Signal;
use serde::Serialize;
use serde_json::json;

use super::{
    Error,
    footprint::{NAMESPACE, path, send},
    stage::Stage,
};
use crate::progress;

/// How many Leases get another leader in each of the two measurements.
pub(crate) const CHANGES: usize = 200;
const LEADS: &str = "this replica writes the statuses";
const STANDS_BY: &str = "standing by";

/// The longest time from a change to its status, in seconds.
#[derive(Debug, Serialize)]
pub(crate) struct Takeover {
    /// After SIGTERM, as in a rollout.
    pub(crate) ended: f64,
    /// After SIGKILL, at the default TTL of 15 s.
    pub(crate) killed: f64,
}

/// Call it while the Leases of the [`footprint`](super::footprint) are renewed.
pub(crate) async fn measure(stage: &Stage) -> Result<Takeover, Error> {
    let first = stage.replica(NAMESPACE);
    first.says(LEADS).await;
    let second = stage.replica(NAMESPACE);
    second.says(STANDS_BY).await;
    progress("stopping a replica");
    first.process.signal(Signal::TERM);
    let ended = longest(stage, 0, Duration::from_millis(20)).await?;
    second.says(LEADS).await;
    let third = stage.replica(NAMESPACE);
    third.says(STANDS_BY).await;
    progress("killing a replica");
    second.process.signal(Signal::KILL);
    let killed = longest(stage, CHANGES, Duration::from_millis(100)).await?;
    Ok(Takeover { ended, killed })
}

/// Gives many Leases another leader, beginning with number `first`. Returns the longest time until a change shows.
async fn longest(stage: &Stage, first: usize, every: Duration) -> Result<f64, Error> {
    let objects = Api::<ChangeStreamLeader>::namespaced(stage.client.clone(), NAMESPACE);
    let listed = objects.list_metadata(&ListParams::default().limit(1)).await?;
    let version = listed.metadata.resource_version.unwrap_or_default();
    let params = WatchParams::default().timeout(290);
    let mut events = objects.watch(&params, &version).await?.boxed();
    let sent = Mutex::new(HashMap::new());
    let sent = || sent.lock().unwrap_or_else(PoisonError::into_inner);
    let changing = async {
        let mut ticks = tokio::time::interval(every);
        for nth in first..first + CHANGES {
            ticks.tick().await;
            let name = format!("stream-{nth}");
            sent().insert(name.clone(), Instant::now());
            let next = json!({"spec": {"holderIdentity": "next", "leaseTransitions": 2}});
            let request = Request::patch(path(&format!("/{name}")));
            send(&stage.client, request, "application/merge-patch+json", &next).await?;
        }
        Ok(())
    };
    let seeing = async {
        let mut longest = Duration::ZERO;
        for _ in 0..CHANGES {
            let took = loop {
                let event = events.try_next().await?;
                let event =
                    event.ok_or_else(|| Error::Failed("the watch of the statuses ended".to_owned()))?;
                let WatchEvent::Modified(object) = event else {
                    continue;
                };
                let shows = object.status.and_then(|status| status.holder_identity);
                if shows.as_deref() == Some("next")
                    && let Some(at) = sent().remove(&object.spec.stream_name)
                {
                    break at.elapsed();
                }
            };
            longest = longest.max(took);
        }
        Ok(longest.as_secs_f64())
    };
    try_join(changing, seeing).await.map(|((), longest)| longest)
}
