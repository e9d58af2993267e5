//! The API server of a run on Leases, and the faults that only such a run has: to requests and replies, to the server, and to Leases.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use leasewarden::LeaseLockService;
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, Seen, StatusCode};
use leasewarden_harness::happens_within;
use serde_json::{Value, json};

use crate::{
    Error,
    faults::{EFFECT_WITHIN, Kind, part_of},
    node::{Locks, keep_file},
    process::{Output, number_of},
    streams::{Group, Turns},
};

fn is_watch(seen: &Seen) -> bool {
    seen.path.contains("watch=true")
}

pub(crate) struct Cluster {
    /// One for each node.
    proxies: Vec<FaultProxy>,
    namespace: TestNamespace,
    plane: ControlPlane,
    client: kube::Client,
    turns: Arc<Turns>,
    ttl: Duration,
    output: Output,
    /// The folder of the nodes.
    folder: PathBuf,
    /// One fault at a time kills the API server.
    server: tokio::sync::Mutex<()>,
}

impl Cluster {
    pub(crate) async fn start(
        turns: Arc<Turns>,
        ttl: Duration,
        output: Output,
        folder: &Path,
    ) -> Result<Self, Error> {
        eprintln!("soak: starting etcd and kube-apiserver");
        let plane = ControlPlane::builder()
            .without_controller_manager()
            .start()
            .await?;
        Ok(Self {
            proxies: Vec::new(),
            namespace: plane.namespace("soak").await?,
            client: plane.client()?,
            plane,
            turns,
            ttl,
            output,
            folder: folder.to_owned(),
            server: tokio::sync::Mutex::default(),
        })
    }

    /// The folder with the logs of etcd and kube-apiserver.
    pub(crate) fn logs(&self) -> Option<PathBuf> {
        self.plane.folder().map(|folder| folder.join("logs"))
    }

    /// The locks without a proxy.
    pub(crate) fn locks(&self) -> Result<LeaseLockService, Error> {
        let builder = LeaseLockService::builder(self.plane.kube_config());
        Ok(builder.namespace(self.namespace.name()).build()?)
    }

    /// Starts the proxy of the next node, and writes its kubeconfig.
    pub(crate) fn add_proxy(&mut self, node: &str) -> Result<Locks, Error> {
        let kubeconfig = self.folder.join(node);
        let proxy = FaultProxy::start(&self.plane.kube_config())?;
        proxy.write_kubeconfig(&kubeconfig)?;
        self.proxies.push(proxy);
        Ok(Locks::Leases {
            kubeconfig,
            namespace: self.namespace.name().to_owned(),
        })
    }

    pub(crate) fn end_faults(&self) {
        for proxy in &self.proxies {
            proxy.clear_rules();
            proxy.restore();
        }
    }

    pub(crate) fn stop(self) -> Result<(), Error> {
        drop((self.proxies, self.namespace));
        Ok(self.plane.stop()?)
    }

    /// Injects a fault into the process with the id `node`, until it is over. Returns whether its effect was seen.
    pub(crate) async fn inject(
        &self,
        kind: Kind,
        node: usize,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let proxy = &self.proxies[number_of(node)];
        proxy.forget_seen();
        match kind {
            Kind::CutOff => {
                proxy.cut_all();
                let before = proxy.count(|_| true);
                tokio::time::sleep(part_of(self.ttl, random, 0.3, 1.5)).await;
                let silent = proxy.count(|_| true) == before;
                proxy.restore();
                // It must also come back.
                Ok(silent && happens_within(EFFECT_WITHIN, async || proxy.count(|_| true) > before).await)
            }
            Kind::CutConnections => {
                let before = proxy.count(is_watch);
                proxy.cut_connections();
                // A watch lasts for minutes unless it is cut.
                Ok(happens_within(EFFECT_WITHIN, async || proxy.count(is_watch) > before).await)
            }
            Kind::HoldRequests => self.rule(proxy, Fault::Hold, random).await,
            Kind::HoldPastTakeover => self.hold_past_takeover(proxy, node, random).await,
            Kind::DelayRequests => {
                let delay = part_of(self.ttl, random, 0.05, 0.5);
                self.rule(proxy, Fault::Delay(delay), random).await
            }
            Kind::DropReplies => self.rule(proxy, Fault::DropReply, random).await,
            Kind::DelayReplies => {
                let delay = part_of(self.ttl, random, 0.05, 0.5);
                self.rule(proxy, Fault::DelayReply(delay), random).await
            }
            Kind::Refuse429 => {
                self.refuse(proxy, StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", random)
                    .await
            }
            Kind::Refuse500 => {
                self.refuse(proxy, StatusCode::INTERNAL_SERVER_ERROR, "InternalError", random)
                    .await
            }
            Kind::Refuse503 => {
                self.refuse(
                    proxy,
                    StatusCode::SERVICE_UNAVAILABLE,
                    "ServiceUnavailable",
                    random,
                )
                .await
            }
            Kind::KillServer => {
                let _turn = self.server.lock().await;
                self.plane.kill_apiserver().await?;
                let asked = tokio::time::timeout(Duration::from_secs(2), self.client.apiserver_version());
                let gone = !matches!(asked.await, Ok(Ok(_)));
                self.plane.start_apiserver_for_leases().await?;
                Ok(gone)
            }
            Kind::RemoveLabels => {
                let patch = json!({"metadata": {"labels": null}});
                self.edit("/metadata/labels", Value::Null, &patch, random).await
            }
            Kind::ShortenTtl => {
                let patch = json!({"spec": {"leaseDurationSeconds": 1}});
                self.edit("/spec/leaseDurationSeconds", json!(1), &patch, random)
                    .await
            }
            Kind::WipeHolder => {
                let patch = json!({"spec": {"holderIdentity": ""}});
                self.edit("/spec/holderIdentity", json!(""), &patch, random).await
            }
            Kind::DeleteLease => self.delete(random).await,
            Kind::Pause | Kind::LongPause | Kind::Kill | Kind::Stall(_) => Ok(false),
        }
    }

    /// Holds all writes of the process to one Lease that it leads, and delivers them after another process took over.
    async fn hold_past_takeover(
        &self,
        proxy: &FaultProxy,
        me: usize,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let mut led = self.output.checker(|checker| checker.led_by(me));
        if led.is_empty() {
            return Ok(false);
        }
        let stream = led.swap_remove(random.usize(..led.len()));
        let is_conflict =
            |seen: &Seen| seen.path.contains(&stream) && seen.status() == Some(StatusCode::CONFLICT);
        self.output
            .log(format_args!("holds the writes of process {me} to {stream}"));
        let before = proxy.count(is_conflict);
        let rule = proxy.rule(Match::put(format!("/leases/{stream}")), Fault::Hold);
        let another_leads = || {
            let latest = self.output.checker(|checker| checker.latest(&stream).cloned());
            rule.fired() > 0 && latest.is_some_and(|latest| latest.node != me)
        };
        let taken = happens_within(EFFECT_WITHIN + 3 * self.ttl, async || another_leads()).await;
        rule.release();
        Ok(taken && happens_within(EFFECT_WITHIN, async || proxy.count(is_conflict) > before).await)
    }

    /// Applies a fault to a few writes of the process.
    async fn rule(
        &self,
        proxy: &FaultProxy,
        fault: Fault,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let rule = proxy.rule(Match::put("/leases/").times(random.u64(1..8)), fault);
        let happened = rule.wait_fired(1, EFFECT_WITHIN).await.is_ok();
        tokio::time::sleep(self.ttl.mul_f64(random.f64())).await;
        rule.release();
        Ok(happened)
    }

    async fn refuse(
        &self,
        proxy: &FaultProxy,
        status: StatusCode,
        reason: &str,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let canned = Canned::status(status, reason).header("Retry-After", &self.ttl.as_secs().to_string());
        self.rule(proxy, Fault::Respond(canned), random).await
    }

    fn lease(&self, stream: &str) -> String {
        let namespace = self.namespace.name();
        format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{stream}")
    }

    /// Edits a Lease, whatever its version. Returns whether that changed the field.
    async fn edit(
        &self,
        field: &str,
        becomes: Value,
        patch: &Value,
        random: &mut fastrand::Rng,
    ) -> Result<bool, Error> {
        let Some(stream) = self.turns.take(&Group::ALL, random) else {
            return Ok(false);
        };
        self.output.log(format_args!("edits {}: {patch}", *stream));
        let lease = self.lease(&stream);
        let request = http::Request::patch(&lease).header("content-type", "application/merge-patch+json");
        let request = request.body(serde_json::to_vec(patch)?)?;
        let is = |lease: &Value| lease.pointer(field).cloned().unwrap_or_default();
        let (Some(before), Ok(after)) = (
            self.read(&lease).await,
            self.client.request::<Value>(request).await,
        ) else {
            return Ok(false);
        };
        Ok(is(&before) != becomes && is(&after) == becomes)
    }

    /// Deletes a held Lease, and waits until it was created again.
    ///
    /// Other processes then wait for the TTL of the holder that they saw. A process that did not see the holder cannot do that, so
    /// all of them must watch, and the holder must not be new.
    async fn delete(&self, random: &mut fastrand::Rng) -> Result<bool, Error> {
        let Some(stream) = self.turns.take(&Group::ALL, random) else {
            return Ok(false);
        };
        // With a short `--term`, no holder would last long enough.
        let keep = keep_file(&self.folder, &stream);
        fs::write(&keep, "")?;
        let deleted = self.delete_when_seen(&self.lease(&stream)).await;
        fs::remove_file(keep)?;
        deleted
    }

    async fn delete_when_seen(&self, lease: &str) -> Result<bool, Error> {
        let mut version = None;
        let is_ready = self.all_watch().await
            && happens_within(EFFECT_WITHIN, async || {
                version = self.version_of_a_lasting_holder(lease).await;
                version.is_some()
            })
            .await;
        if !is_ready {
            return Ok(false);
        }
        let options = json!({"preconditions": {"resourceVersion": version}});
        self.output.log(format_args!("deletes {lease}: {options}"));
        let delete = http::Request::delete(lease).header("content-type", "application/json");
        let delete = delete.body(serde_json::to_vec(&options)?)?;
        if self.client.request::<Value>(delete).await.is_err() {
            return Ok(false);
        }
        let is_back = async || self.read(lease).await.is_some();
        Ok(happens_within(EFFECT_WITHIN + 3 * self.ttl, is_back).await)
    }

    /// Whether each process has a watch. After a fault or a start that can take long, and only a new watch shows in its proxy.
    async fn all_watch(&self) -> bool {
        for proxy in &self.proxies {
            proxy.forget_seen();
            proxy.cut_connections();
        }
        let is_open = |seen: &Seen| is_watch(seen) && seen.status() == Some(StatusCode::OK);
        let watches = |proxy: &FaultProxy| proxy.count(is_open) > 0;
        happens_within(EFFECT_WITHIN, async || self.proxies.iter().all(watches)).await
    }

    /// The version of the Lease after half a TTL, if it had the same holder all that time.
    async fn version_of_a_lasting_holder(&self, lease: &str) -> Option<Value> {
        let before = self.read(lease).await?;
        let holder = before["spec"]["holderIdentity"].as_str();
        let holder = holder.filter(|holder| !holder.is_empty())?;
        tokio::time::sleep(self.ttl / 2).await;
        let after = self.read(lease).await?;
        (after["spec"]["holderIdentity"] == holder).then(|| after["metadata"]["resourceVersion"].clone())
    }

    async fn read(&self, lease: &str) -> Option<Value> {
        let request = http::Request::get(lease).body(Vec::new()).ok()?;
        self.client.request(request).await.ok()
    }
}
