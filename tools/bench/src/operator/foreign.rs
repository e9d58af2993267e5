//! Measures what `--all-leases` costs: beside node heartbeats, and beside elections that are renewed as client-go does it.
//!
//! Our own streams need the whole budget for status writes. So if another tool's Lease took any of it, one would lose its `expirationTime`.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use http::Request;
use kube::{Api, Client};
use leasewarden::crd::ChangeStreamLeader;
use leasewarden_harness::eventually_within;
use serde::Serialize;
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep},
};

use super::{
    Error, Options,
    footprint::{self, AT_ONCE, NAMESPACE, count, micro_time, send, statuses},
    stage::{LIMIT, Stage},
};
use crate::{
    process::{Cpu, memory},
    progress,
};

/// With a TTL of 15 s, this many take the default budget.
const OWN: usize = 200;
const ELECTIONS: &str = "elections";
const NODES: &str = "kube-node-lease";

#[derive(Debug, Serialize)]
pub(crate) struct Report(Vec<Row>);

#[derive(Debug, Serialize)]
struct Row {
    beside: String,
    /// Those of the other Leases, as is the next.
    renewals_per_second: f64,
    status_writes: u64,
    /// How many of our own streams show an expirationTime.
    with_expiration: usize,
    cpu: f64,
    rss_mib: f64,
}

pub(crate) async fn measure(options: &Options) -> Result<Report, Error> {
    let options = Options {
        leases: OWN,
        ttl: 15,
        without_reports: true,
        ..options.clone()
    };
    let stage = Stage::new(&options).await?;
    for namespace in [NAMESPACE, ELECTIONS] {
        stage.namespace(namespace).await?;
    }
    for n in 0..OWN {
        footprint::create(&stage.client, n, &options).await?;
    }
    let mut renewing = JoinSet::new();
    renewing.spawn(footprint::renew(
        stage.client.clone(),
        options.clone(),
        Arc::default(),
    ));
    let mut rows = vec![row(&stage, &options, None).await?];
    let elections = options.only_foreign.iter().map(|&count| (ELECTIONS, count));
    for others in elections.chain([(NODES, options.nodes)]) {
        rows.push(row(&stage, &options, Some(others)).await?);
    }
    drop(renewing);
    stage.end().await?;
    Ok(Report(rows))
}

/// `others` are a namespace and how many Leases are renewed there. Without them, the operator has no `--all-leases`.
#[allow(clippy::cast_precision_loss)]
async fn row(stage: &Stage, options: &Options, others: Option<(&'static str, usize)>) -> Result<Row, Error> {
    let (namespace, leases) = others.unwrap_or((ELECTIONS, 0));
    let (beside, period, shown) = match others {
        None => ("nothing, without --all-leases".to_owned(), 2, 0),
        Some((NODES, _)) => (format!("{leases} node heartbeats"), 10, 0),
        Some(_) => (format!("{leases} elections"), 2, leases),
    };
    progress(&format!("measuring beside {beside}"));
    let writes = stream::iter(0..leases).map(|n| write(&stage.client, namespace, n));
    writes.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    let (renewals, mut tasks) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    let period = Duration::from_secs(period);
    tasks.spawn(renew(
        stage.client.clone(),
        namespace,
        leases,
        period,
        Arc::clone(&renewals),
    ));
    let operator = stage.operator("", &[&format!("--all-leases={}", others.is_some())]);
    let objects = |namespace| Api::<ChangeStreamLeader>::namespaced(stage.client.clone(), namespace);
    eventually_within(LIMIT, "exactly the present leaders are shown", async || {
        sleep(options.ttl()).await;
        let found = statuses(&Api::all(stage.client.clone())).await;
        found.is_ok_and(|(found, _)| found == OWN + shown)
    })
    .await;
    let writes = Arc::new(AtomicU64::new(0));
    tasks.spawn(count(objects(namespace), Arc::clone(&writes)));
    let (cpu, renewed, begun) = (Cpu::start(operator.id())?, renewals.load(SeqCst), Instant::now());
    sleep(options.window()).await;
    let row = Row {
        beside,
        renewals_per_second: (renewals.load(SeqCst) - renewed) as f64 / begun.elapsed().as_secs_f64(),
        status_writes: writes.load(SeqCst),
        cpu: cpu.cores()?,
        rss_mib: memory(operator.id())?.0,
        with_expiration: statuses(&objects(NAMESPACE)).await?.1,
    };
    drop(operator);
    tasks.shutdown().await;
    // Each row begins without the objects of the one before.
    for (group, kind) in [
        ("coordination.k8s.io/v1", "leases"),
        ("leasewarden.dev/v1beta1", "changestreamleaders"),
    ] {
        let all = Request::delete(format!("/apis/{group}/namespaces/{ELECTIONS}/{kind}"));
        send(&stage.client, all, "application/json", &json!({})).await?;
    }
    Ok(row)
}

/// Creates or renews a Lease. Even those of nodes look like elections, so that only the server's filter can leave them out.
async fn write(client: &Client, namespace: &str, n: usize) -> Result<(), Error> {
    let name = format!("other-{n}");
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 15, "leaseTransitions": 0, "renewTime": micro_time()},
    });
    let path =
        format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}?fieldManager=other");
    send(
        client,
        Request::patch(path),
        "application/apply-patch+yaml",
        &lease,
    )
    .await
}

/// Renews each Lease once per period, as far as the server keeps up.
async fn renew(client: Client, namespace: &str, leases: usize, period: Duration, renewals: Arc<AtomicU64>) {
    let Some(pause) = period.checked_div(u32::try_from(leases).unwrap_or(u32::MAX)) else {
        return;
    };
    let mut ticks = interval(pause);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let due = stream::unfold((ticks, 0), |(mut ticks, sent)| async move {
        ticks.tick().await;
        Some((sent % leases, (ticks, sent + 1)))
    });
    let (client, renewals) = (&client, &renewals);
    due.for_each_concurrent(AT_ONCE, |n| async move {
        match write(client, namespace, n).await {
            Ok(()) => drop(renewals.fetch_add(1, SeqCst)),
            Err(error) => progress(&format!("a renewal failed: {error}")),
        }
    })
    .await;
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| {OWN} streams, beside | their renewals per second | their status writes | our streams with an expirationTime | CPU | memory |\n\
             |---|---|---|---|---|---|"
        )?;
        let Some(first) = self.0.first() else {
            return Ok(());
        };
        for row in &self.0 {
            writeln!(
                f,
                "| {} | {:.0} | {} | {} | {:.3} cores ({:.1} ×) | {:.0} MiB ({:.1} ×) |",
                row.beside,
                row.renewals_per_second,
                row.status_writes,
                row.with_expiration,
                row.cpu,
                row.cpu / first.cpu,
                row.rss_mib,
                row.rss_mib / first.rss_mib
            )?;
        }
        Ok(())
    }
}
