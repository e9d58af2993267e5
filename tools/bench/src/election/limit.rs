//! The time that the API server alone needs. It is measured in the same run as our figures, so that you can compare them on
//! any machine.
//!
//! * [`Limit`]: one process writes a Lease, and another, which watches it, writes it too. No hand-over by Leases can be quicker.
//! * [`writes`]: four clients create Leases and write each once.

use std::{path::Path, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::try_join_all};
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioExecutor};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::{
    Api, Client,
    api::{ObjectMeta, PostParams, WatchEvent, WatchParams},
    client::ConfigExt,
    config::{KubeConfigOptions, Kubeconfig},
};
use leasewarden_harness::{
    electors::{Elector, What},
    now,
};
use serde_json::json;
use tower::ServiceBuilder;

use super::stage::{LIMIT, SHARED, Stage, seconds};
use crate::Error;

const RELEASED: &str = "released";

/// Leases that this process writes, each with a second process that waits to write it too.
pub(crate) struct Limit {
    runtime: tokio::runtime::Runtime,
    leases: Api<Lease>,
    followers: std::vec::IntoIter<(String, Elector)>,
}

impl Limit {
    /// Starts the second processes for `count` samples. Call this before you start the standbys that you compare with the limit, so
    /// that all have been idle for long enough.
    pub(crate) fn new(stage: &Stage, part: &str, count: usize) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let leases = Api::<Lease>::namespaced(runtime.block_on(async { stage.plane.client() })?, SHARED);
        let kubeconfig = stage.plane.kubeconfig_path().to_string_lossy();
        let mut followers = Vec::new();
        for n in 0..count {
            let name = format!("limit-{part}-{n}");
            runtime.block_on(leases.create(&PostParams::default(), &lease(&name)))?;
            let follower = Elector::start(&std::env::current_exe()?, &["follow", &kubeconfig, &name], true);
            let ready = follower.wait_for(|event| event.event == What::Ready, LIMIT);
            ready.ok_or("the limit's second process did not start")?;
            followers.push((name, follower));
        }
        Ok(Self {
            runtime,
            leases,
            followers: followers.into_iter(),
        })
    }

    /// Measures the time from sending the first write to the reply to the second one.
    pub(crate) fn sample(&mut self) -> Result<f64, Error> {
        let (name, follower) = self
            .followers
            .next()
            .ok_or("there are no more samples of the limit")?;
        let begun = self.runtime.block_on(async {
            let mut lease = self.leases.get(&name).await?;
            lease.spec.get_or_insert_default().holder_identity = Some(RELEASED.to_owned());
            let begun = now();
            self.leases.replace(&name, &PostParams::default(), &lease).await?;
            Ok::<_, Error>(begun)
        })?;
        let answered = follower.wait_for(|event| event.event == What::Effect, LIMIT);
        let answered = answered.ok_or("the limit's second process did not write")?;
        Ok(seconds(begun, answered.at))
    }
}

/// The second process: writes the Lease as soon as it sees the first one's write.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn follow(kubeconfig: &Path, name: &str) -> Result<(), Error> {
    let print = |event: &str| println!("{}", json!({"at": now(), "event": event, "id": "follower"}));
    let kubeconfig = Kubeconfig::read_from(kubeconfig)?;
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    let leases = Api::<Lease>::namespaced(client(&config)?, SHARED);
    loop {
        let version = leases
            .get(name)
            .await?
            .metadata
            .resource_version
            .unwrap_or_default();
        let only = WatchParams::default()
            .fields(&format!("metadata.name={name}"))
            .timeout(290);
        let mut events = leases.watch(&only, &version).await?.boxed();
        print("ready");
        while let Some(event) = events.try_next().await? {
            let WatchEvent::Modified(mut lease) = event else {
                continue;
            };
            let spec = lease.spec.get_or_insert_default();
            if spec.holder_identity.as_deref() == Some(RELEASED) {
                spec.holder_identity = Some("follower".to_owned());
                leases.replace(name, &PostParams::default(), &lease).await?;
                print("effect");
            }
        }
    }
}

/// A client that never closes an idle connection. Otherwise, opening a new one would count too.
fn client(config: &kube::Config) -> Result<Client, Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .pool_idle_timeout(None)
        .build(config.rustls_https_connector_with_connector(tcp)?);
    let service = ServiceBuilder::new().layer(config.base_uri_layer()).service(http);
    Ok(Client::new(service, SHARED))
}

/// How long four clients take to create `count` Leases and write each once. Each client sends one request at a time.
pub(crate) fn writes(stage: &Stage, count: usize) -> Result<f64, Error> {
    const CLIENTS: usize = 4;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let client = |first: usize| async move {
            let leases = Api::<Lease>::namespaced(stage.plane.client()?, SHARED);
            // Connect before the measurement starts.
            leases.get_opt("writes").await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
            let begun = now();
            for n in (first..count).step_by(CLIENTS) {
                let name = format!("writes-{n}");
                let mut lease = leases.create(&PostParams::default(), &lease(&name)).await?;
                lease.spec.get_or_insert_default().holder_identity = Some("writes".to_owned());
                leases.replace(&name, &PostParams::default(), &lease).await?;
            }
            Ok::<_, Error>((begun, now()))
        };
        let times = try_join_all((0..CLIENTS).map(client)).await?;
        let begun = times.iter().map(|(begun, _)| *begun).min().unwrap_or_default();
        let ended = times.iter().map(|(_, ended)| *ended).max().unwrap_or_default();
        Ok(seconds(begun, ended))
    })
}

fn lease(name: &str) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec::default()),
    }
}
