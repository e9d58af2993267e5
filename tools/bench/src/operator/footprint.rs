//! Measures memory, CPU and status writes of the operator while thousands of Leases are held and renewed. There are no real
//! leaders. This program sends their requests, and the operator cannot tell the difference.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use http::Request;
use kube::{
    Api, Client,
    api::{ListParams, WatchEvent, WatchParams},
};
use leasewarden::crd::ChangeStreamLeader;
use leasewarden_harness::eventually_within;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{
    Error, Options,
    stage::{LIMIT, Stage},
    takeover::{self, CHANGES, Takeover},
};
use crate::{
    process::{Cpu, memory},
    progress,
};

pub(crate) const NAMESPACE: &str = "footprint";
/// How many requests are sent at once. More would only wait in the server.
pub(crate) const AT_ONCE: usize = 24;

/// The CPU and memory of a process during a measurement.
#[derive(Debug, Serialize)]
pub(crate) struct Footprint {
    pub(crate) leases: usize,
    /// Resident memory at the end.
    rss_mib: f64,
    /// The most resident memory since the process started.
    peak_mib: f64,
    /// Seconds of CPU per second.
    cpu: f64,
    renewals_per_second: Option<f64>,
    status_writes_per_second: Option<f64>,
    /// How many statuses show an expirationTime.
    with_expiration: Option<usize>,
}

impl fmt::Display for Footprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = format!(
            "| memory, CPU | {} | {:.0} MiB (at most {:.0} MiB), {:.2} cores |",
            self.leases, self.rss_mib, self.peak_mib, self.cpu
        );
        f.write_str(&row)?;
        if let (Some(renewals), Some(writes), Some(with)) = (
            self.renewals_per_second,
            self.status_writes_per_second,
            self.with_expiration,
        ) {
            write!(
                f,
                "\n| renewals seen, statuses written | {} | {renewals:.0} per second, {writes:.1} per second; {with} show an expirationTime |",
                self.leases
            )?;
        }
        Ok(())
    }
}

impl Footprint {
    pub(crate) fn new(pid: u32, cpu: &Cpu, leases: usize) -> Result<Self, Error> {
        let (rss_mib, peak_mib) = memory(pid)?;
        Ok(Self {
            leases,
            rss_mib,
            peak_mib,
            cpu: cpu.cores()?,
            renewals_per_second: None,
            status_writes_per_second: None,
            with_expiration: None,
        })
    }
}

#[allow(clippy::cast_precision_loss)]
pub(crate) async fn measure(stage: &Stage, options: &Options) -> Result<(Footprint, Takeover), Error> {
    if options.leases < 2 * CHANGES {
        return Err(Error::Failed(format!(
            "--leases must be at least {}, or 0",
            2 * CHANGES
        )));
    }
    stage.namespace(NAMESPACE).await?;
    progress(&format!("creating {} Leases", options.leases));
    let created = AtomicUsize::new(0);
    stream::iter(0..options.leases)
        .map(|n| {
            let created = &created;
            async move {
                create(&stage.client, n, options).await?;
                let so_far = created.fetch_add(1, Ordering::SeqCst) + 1;
                if so_far.is_multiple_of(2000) {
                    progress(&format!("created {so_far}"));
                }
                Ok::<_, Error>(())
            }
        })
        .buffer_unordered(AT_ONCE)
        .try_collect::<()>()
        .await?;
    let renewals = Arc::new(AtomicU64::new(0));
    // Unlike a handle, the set also ends the task if the measurement fails.
    let mut renewing = JoinSet::new();
    renewing.spawn(renew(
        stage.client.clone(),
        options.clone(),
        Arc::clone(&renewals),
    ));
    let operator = stage.operator(NAMESPACE, &[]);
    let objects = Api::<ChangeStreamLeader>::namespaced(stage.client.clone(), NAMESPACE);
    progress("waiting until the operator shows all of them");
    let started = Instant::now();
    eventually_within(LIMIT, "every leader is shown", async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        statuses(&objects).await.is_ok_and(|(shown, _)| {
            let (seconds, renewed) = (started.elapsed().as_secs(), renewals.load(Ordering::SeqCst));
            progress(&format!(
                "{shown} are shown after {seconds} s and {renewed} renewals"
            ));
            shown == options.leases
        })
    })
    .await;
    // The operator found all Leases at once. After a TTL, its writes for them are spread evenly.
    tokio::time::sleep(options.ttl()).await;
    progress(&format!("measuring for {} s", options.seconds));
    let writes = Arc::new(AtomicU64::new(0));
    let counting = tokio::spawn(count(objects.clone(), Arc::clone(&writes)));
    let cpu = Cpu::start(operator.id())?;
    let (renewed, begun) = (renewals.load(Ordering::SeqCst), Instant::now());
    tokio::time::sleep(options.window()).await;
    let mut footprint = Footprint::new(operator.id(), &cpu, options.leases)?;
    let seconds = begun.elapsed().as_secs_f64();
    footprint.renewals_per_second = Some((renewals.load(Ordering::SeqCst) - renewed) as f64 / seconds);
    footprint.status_writes_per_second = Some(writes.load(Ordering::SeqCst) as f64 / seconds);
    counting.abort();
    footprint.with_expiration = Some(statuses(&objects).await?.1);
    drop(operator);
    let takeover = takeover::measure(stage).await?;
    Ok((footprint, takeover))
}

pub(crate) fn path(name: &str) -> String {
    format!("/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases{name}")
}

pub(crate) fn micro_time() -> String {
    let now = jiff::Timestamp::now();
    format!("{now:.6}")
}

fn holder(n: usize) -> String {
    format!("host-{n}:app:8080")
}

/// The annotation `term`. Its work has a watchdog, and a lag of a few seconds that differs with each renewal.
fn term(n: usize, renewals: usize, options: &Options) -> String {
    let mut term = json!({"id": format!("term-{n}"), "holder": holder(n), "transitions": 1});
    if !options.without_reports {
        term["work"] = json!({"watchdog_ms": 15_000, "lag_s": (n + renewals) % 4});
    }
    term.to_string()
}

/// Creates a Lease with the fields that the operator reads, as the library writes them.
pub(crate) async fn create(client: &Client, n: usize, options: &Options) -> Result<(), Error> {
    let labels =
        json!({"app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock"});
    let (name, holder, now) = (format!("stream-{n}"), holder(n), micro_time());
    let (ttl, term) = (options.ttl, term(n, 0, options));
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "labels": labels, "annotations": {
            "leasewarden.dev/stream": name, "leasewarden.dev/ttl-ms": (ttl * 1000).to_string(),
            "leasewarden.dev/fencing-token": "1", "leasewarden.dev/term": term,
        }},
        "spec": {
            "holderIdentity": holder, "leaseDurationSeconds": ttl, "leaseTransitions": 1,
            "acquireTime": now, "renewTime": now,
        },
    });
    send(client, Request::post(path("")), "application/json", &lease).await
}

pub(crate) async fn send(
    client: &Client,
    request: http::request::Builder,
    kind: &str,
    body: &Value,
) -> Result<(), Error> {
    let request = request
        .header("content-type", kind)
        .body(body.to_string().into_bytes())
        .map_err(|e| Error::Failed(e.to_string()))?;
    client.request::<Value>(request).await?;
    Ok(())
}

/// Renews each Lease three times per TTL, as far as the server keeps up.
pub(crate) async fn renew(client: Client, options: Options, renewals: Arc<AtomicU64>) {
    let pause = options.ttl() / 3 / u32::try_from(options.leases).unwrap_or(u32::MAX);
    let mut ticks = tokio::time::interval(pause);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let room = Arc::new(tokio::sync::Semaphore::new(AT_ONCE));
    for sent in 0.. {
        let n = sent % options.leases;
        let term = term(n, sent / options.leases, &options);
        ticks.tick().await;
        let Ok(permit) = Arc::clone(&room).acquire_owned().await else {
            return;
        };
        let (client, renewals) = (client.clone(), Arc::clone(&renewals));
        tokio::spawn(async move {
            let renewal = json!({"metadata": {"annotations": {"leasewarden.dev/term": term}}, "spec": {"renewTime": micro_time()}});
            let request = Request::patch(path(&format!("/stream-{n}")));
            match send(&client, request, "application/merge-patch+json", &renewal).await {
                Ok(()) => drop(renewals.fetch_add(1, Ordering::SeqCst)),
                Err(error) => progress(&format!("a renewal failed: {error}")),
            }
            drop(permit);
        });
    }
}

/// How many statuses show a leader, and how many of these an expiry.
pub(crate) async fn statuses(objects: &Api<ChangeStreamLeader>) -> Result<(usize, usize), Error> {
    let (mut shown, mut with, mut next) = (0, 0, None);
    loop {
        let mut params = ListParams::default().limit(500);
        params.continue_token = next.take();
        let page = objects.list(&params).await?;
        let statuses = page.items.iter().filter_map(|o| o.status.as_ref());
        for status in statuses.filter(|s| s.holder_identity.is_some()) {
            shown += 1;
            with += usize::from(status.expiration_time.is_some());
        }
        next = page.metadata.continue_.filter(|token| !token.is_empty());
        if next.is_none() {
            return Ok((shown, with));
        }
    }
}

/// Counts the writes of statuses.
pub(crate) async fn count(objects: Api<ChangeStreamLeader>, writes: Arc<AtomicU64>) {
    let follow = async {
        let listed = objects.list_metadata(&ListParams::default().limit(1)).await?;
        let version = listed.metadata.resource_version.unwrap_or_default();
        let params = WatchParams::default().timeout(290);
        let mut events = objects.watch(&params, &version).await?.boxed();
        while let Some(event) = events.try_next().await? {
            if let WatchEvent::Modified(_) = event {
                writes.fetch_add(1, Ordering::SeqCst);
            }
        }
        Ok::<_, kube::Error>(())
    };
    if let Err(error) = follow.await {
        progress(&format!("the watch of the statuses ended: {error}"));
    }
}
