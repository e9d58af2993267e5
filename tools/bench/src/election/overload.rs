//! An API server with too little capacity. A proxy sets the capacity, so that the figures do not depend on the machine.

use std::{collections::HashSet, thread::sleep, time::Duration};

use leasewarden_faultproxy::{Fault, FaultProxy, Match, Seen, StatusCode};
use leasewarden_harness::{
    electors::{Elector, Event, What},
    now,
};
use tempfile::TempDir;

use super::{
    handover::{leads_still, taken},
    side::Side,
    stage::{LIMIT, Stage, knows, leads, seconds},
};
use crate::{Error, stats::Summary};

/// The TTL during the overload, in seconds.
const TTL: u32 = 15;

/// Streams in a namespace of their own, behind a proxy.
struct Proxied {
    namespace: &'static str,
    leases: Vec<String>,
    proxy: FaultProxy,
    folder: TempDir,
}

impl Proxied {
    fn new(stage: &Stage, namespace: &'static str, streams: u32) -> Result<Self, Error> {
        stage.namespaces(&[namespace.to_owned()])?;
        let (proxy, folder) = (FaultProxy::start(&stage.plane.kube_config())?, TempDir::new()?);
        proxy.write_kubeconfig(&folder.path().join("kubeconfig"))?;
        let leases = Side::Ours.leases(namespace, streams as usize);
        Ok(Self {
            namespace,
            leases,
            proxy,
            folder,
        })
    }

    /// Starts an instance. It logs to the file `id` in the folder.
    fn start(&self, stage: &Stage, id: &str, ttl: u32) -> Elector {
        let folder = self.folder.path().display();
        let arguments = [
            format!("--kubeconfig={folder}/kubeconfig"),
            format!("--log={folder}/{id}"),
            format!("--namespace={}", self.namespace),
            format!("--lease={}", self.leases.join(",")),
            format!("--id={id}"),
            format!("--ttl={ttl}"),
        ];
        Elector::start(&stage.ours, &arguments, true)
    }
}

/// One process whose renewals need 1.5 times the capacity.
pub(crate) struct Overload {
    pub(crate) streams: u32,
    pub(crate) capacity: u32,
    /// Successful writes, as a share of the capacity.
    pub(crate) used: f64,
    pub(crate) requests_per_write: f64,
    pub(crate) lost: usize,
    pub(crate) warnings: usize,
    /// The seconds from the end of the overload until each stream was renewed or acquired.
    pub(crate) recovery: f64,
}

#[allow(clippy::cast_precision_loss)]
pub(crate) fn overload(stage: &Stage, capacity: u32) -> Result<Overload, Error> {
    // Each stream needs three writes per TTL.
    let streams = capacity * TTL / 2;
    let proxied = Proxied::new(stage, "overload", streams)?;
    let (proxy, leader) = (&proxied.proxy, proxied.start(stage, "leader", TTL));
    leads(&leader, streams as usize)?;
    let limit = proxy.rule(Match::any(), Fault::Capacity(capacity));
    // The first renewals are not due yet.
    sleep(Duration::from_secs((TTL / 3).into()));
    let is_written = |seen: &Seen| seen.method == "PUT" && seen.status() == Some(StatusCode::OK);
    let (begun, requests, writes) = (now(), limit.fired(), proxy.count(is_written));
    sleep(Duration::from_secs((TTL * 4).into()));
    let (requests, writes) = (limit.fired() - requests, proxy.count(is_written) - writes);
    let ended = now();
    limit.release();
    // Looking after each line would take the CPU that the recovery needs.
    let recovered = (0..LIMIT.as_secs()).find_map(|_| {
        sleep(Duration::from_secs(1));
        all_led(&leader.events(), ended, streams as usize)
    });
    let recovered = recovered.ok_or("not all streams were led again after the overload")?;
    let log = std::fs::read_to_string(proxied.folder.path().join("leader"))?;
    Ok(Overload {
        streams,
        capacity,
        used: writes as f64 / seconds(begun, ended) / f64::from(capacity),
        requests_per_write: requests as f64 / writes as f64,
        lost: leader.events().iter().filter(|e| e.event == What::Ended).count(),
        warnings: log.matches("Raise the TTL").count(),
        recovery: seconds(ended, recovered),
    })
}

/// The first moment at which all streams are led, each with a write that was confirmed after `since`.
fn all_led(events: &[Event], since: u64, streams: usize) -> Option<u64> {
    let mut led = HashSet::new();
    events.iter().filter(|event| event.at >= since).find_map(|event| {
        match event.event {
            What::Elected | What::Renewed => led.insert(&event.lease),
            _ => led.remove(&event.lease),
        };
        (led.len() == streams).then_some(event.at)
    })
}

/// A leader whose renewals need half of the capacity gets SIGTERM. Its standby shares the capacity.
pub(crate) struct Shutdown {
    pub(crate) capacity: u32,
    /// For each stream, the time without a leader.
    pub(crate) gaps: Summary,
}

pub(crate) fn shutdown(stage: &Stage, capacity: u32) -> Result<Shutdown, Error> {
    let proxied = Proxied::new(stage, "shutdown", capacity * 10)?;
    // Limit the acquisitions too. Otherwise all renewals would be due at once, which is not so in a process that has run for a while.
    proxied
        .proxy
        .rule(Match::put("/leases"), Fault::Capacity(capacity));
    let mut leader = proxied.start(stage, "leader", 60);
    leads(&leader, proxied.leases.len())?;
    let standby = proxied.start(stage, "standby", 60);
    knows(&standby, &proxied.leases)?;
    leads_still(&leader)?;
    leader.terminate();
    leader.wait_ended_well();
    let gap =
        |lease: &String| taken(&leader, &standby, lease).map(|(ended, elected)| seconds(ended, elected));
    let gaps = proxied.leases.iter().map(gap).collect::<Result<_, _>>()?;
    let gaps = Summary::of(gaps).ok_or("there were no hand-overs")?;
    Ok(Shutdown { capacity, gaps })
}
