//! The operator as a program, with a real API server. The leaders are real `LeaseLockService`s.

mod adoption;
mod bad_input;
mod blindness;
mod budget;
mod crash_takeover;
mod crd;
mod declared_pauses;
mod discovery;
mod events;
#[cfg(target_os = "linux")]
mod exact_names;
mod failures;
mod foreign;
mod labels;
mod opt_in;
mod pauses;
mod permissions;
mod process;
mod quiet;
mod replicas;
mod retries;
mod secure;
mod selftest;
mod serving;
mod states;
mod transitions;
mod true_status;
mod unused;
mod writes;

mod long {
    mod killed;
    mod outages;
    mod poison;
    mod random_edits;
    mod tenants;
}

use std::{
    ops::{Deref, DerefMut},
    path::Path,
    time::Duration,
};

use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api, Client, Config,
    api::{Patch, PatchParams, PostParams},
};
use leasewarden::{
    Grant, InstanceId, LeaseLockService, LockService, StreamName, Ttl,
    crd::{ChangeStreamLeader, ChangeStreamLeaderSpec, ChangeStreamLeaderStatus, READY},
};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::FaultProxy;
use leasewarden_harness::{Standstill, install_crd, kubectl, leasewarden};
use serde_json::{Value, json};

use crate::support::{
    LIMIT, Namespace, Process, Signal, eventually, granted_at_last, in_time, output, secs, to_nowhere,
};

/// The TTL of a lock that must not expire during a test.
const HOUR: Duration = Duration::from_secs(3600);

/// A namespace with the CRD, and an operator for it.
struct Stage {
    control_plane: &'static ControlPlane,
    ns: Namespace,
    operator: Option<Program>,
}

impl Stage {
    /// Creates a stage without an operator.
    async fn empty(name: &str) -> Self {
        let control_plane = ControlPlane::shared().await;
        let ns = Namespace::new(name).await;
        install_crd(&ns.client).await;
        Self {
            control_plane,
            ns,
            operator: None,
        }
    }

    async fn new(name: &str) -> Self {
        let mut stage = Self::empty(name).await;
        stage.start(&[]);
        stage
    }

    fn start(&mut self, args: &[&str]) {
        let namespace = self.ns.name().to_owned();
        let mut all = vec!["--namespace", &namespace];
        all.extend(args);
        self.operator = Some(Program::operator(self.control_plane.kubeconfig_path(), &all));
    }

    /// Starts an operator that reaches the API server through this proxy, as the administrator.
    fn start_behind(&mut self, proxy: &FaultProxy, more: &[&str]) {
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = folder.path().join("config");
        proxy.write_kubeconfig(&kubeconfig).unwrap();
        let args = [&["--namespace", self.ns.name()], more].concat();
        self.operator = Some(Program::operator(&kubeconfig, &args).keeping(folder));
    }

    fn operator(&mut self) -> &mut Program {
        self.operator.as_mut().unwrap()
    }

    fn objects(&self) -> Api<ChangeStreamLeader> {
        self.ns.api()
    }

    fn leases(&self) -> Api<Lease> {
        self.ns.api()
    }

    /// An instance that can lead.
    fn instance(&self, id: &str) -> Instance {
        Instance::new(self.control_plane.kube_config(), self.ns.name(), id)
    }

    async fn write_object(&self, name: &str, spec: ChangeStreamLeaderSpec) {
        let object = ChangeStreamLeader::new(name, spec);
        self.objects()
            .create(&PostParams::default(), &object)
            .await
            .unwrap();
    }

    /// Changes a Lease as kubectl would.
    async fn patch_lease(&self, name: &str, patch: Value) -> Lease {
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        self.leases().patch(name, &params, &patch).await.unwrap()
    }

    /// Lets a lock expire in a second. With that TTL from the start, the operator could miss its leader. This patches the Lease, because
    /// a renewal with that TTL would also time out within a second.
    async fn expire_soon(&self, name: &str) {
        let metadata = json!({"annotations": {"leasewarden.dev/ttl-ms": "1000"}});
        let spec = json!({"leaseDurationSeconds": 1, "renewTime": format!("{:.6}", jiff::Timestamp::now())});
        self.patch_lease(name, json!({"metadata": metadata, "spec": spec}))
            .await;
    }

    /// Waits until the status of an object is as it should be.
    async fn status(
        &self,
        name: &str,
        fits: impl Fn(&ChangeStreamLeaderStatus) -> bool,
    ) -> ChangeStreamLeaderStatus {
        let objects = self.objects();
        let see = || async { objects.get_opt(name).await.ok().flatten().and_then(|o| o.status) };
        eventually(("the status of", name), async || match see().await {
            Some(status) if !status.conditions.is_empty() && fits(&status) => Ok(status),
            status => Err(format!("{status:#?}")),
        })
        .await
    }

    /// Waits until a condition has this reason.
    async fn says(&self, name: &str, type_: &str, reason: &str) -> ChangeStreamLeaderStatus {
        self.status(name, |s| s.condition(type_).is_some_and(|c| c.reason == reason))
            .await
    }

    async fn holder_is(&self, name: &str, holder: Option<&str>) -> ChangeStreamLeaderStatus {
        self.status(name, |s| s.holder_identity.as_deref() == holder)
            .await
    }
}

/// A task that ends with this.
struct Task(tokio::task::JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A kubeconfig for this user, and the folder that it is in.
fn kubeconfig_of(control_plane: &ControlPlane, user: &str) -> (tempfile::TempDir, std::path::PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    control_plane.write_kubeconfig_for_user(&file, user, &[]).unwrap();
    (folder, file)
}

/// The condition's status and reason. Both are empty until the operator has written the status.
fn condition(status: &ChangeStreamLeaderStatus, type_: &str) -> (String, String) {
    if status.conditions.is_empty() {
        return is("", "");
    }
    let condition = status.condition(type_).unwrap();
    (condition.status.clone(), condition.reason.clone())
}

fn is(status: &str, reason: &str) -> (String, String) {
    (status.to_owned(), reason.to_owned())
}

fn spec(stream: &str) -> ChangeStreamLeaderSpec {
    serde_json::from_value(json!({"streamName": stream})).unwrap()
}

/// An instance that can lead.
struct Instance {
    locks: LeaseLockService,
    id: InstanceId,
}

impl Instance {
    fn new(config: Config, namespace: &str, id: &str) -> Self {
        Self {
            locks: LeaseLockService::builder(config)
                .namespace(namespace)
                .build()
                .unwrap(),
            id: InstanceId::new(id).unwrap(),
        }
    }

    /// Acquires the lock. Waits while another instance holds it.
    async fn acquire(&self, stream: &str, ttl: Duration) -> Grant {
        granted_at_last(&self.locks, stream, self.id.as_str(), Ttl::new(ttl).unwrap()).await
    }

    async fn renew(&self, stream: &str, ttl: Duration) {
        assert!(self.still_leads(stream, ttl).await);
    }

    /// Renews, if it leads.
    async fn still_leads(&self, stream: &str, ttl: Duration) -> bool {
        let (stream, ttl) = (StreamName::new(stream).unwrap(), Ttl::new(ttl).unwrap());
        self.locks.renew(&stream, &self.id, ttl).await.is_ok()
    }

    async fn release(&self, stream: &str) {
        let stream = StreamName::new(stream).unwrap();
        // Some tests release a lock that has the shortest TTL.
        let answer = in_time(secs(1), async || self.locks.release(&stream, &self.id).await);
        answer.await.unwrap();
    }
}

/// A running operator.
struct Program {
    process: Process,
    /// The files that it reads. They are deleted when this is dropped.
    folder: Option<tempfile::TempDir>,
    /// Covers the operator's whole life, because its log keeps each timeout.
    standstill: Standstill,
}

impl Deref for Program {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Program {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

impl Program {
    fn operator(kubeconfig: &Path, args: &[&str]) -> Self {
        let mut all = vec![
            "operator",
            "--log-format",
            "json",
            "--log",
            "info,leasewarden=debug,kube_client=off,kube_runtime=off",
        ];
        // Tests run at the same time. So by default, each operator has no other replicas, and opens no ports.
        let alone = [
            "--leader-election=false",
            "--metrics-bind-address=",
            "--health-probe-bind-address=",
        ];
        let is_set = |option: &str| {
            let name = option.split('=').next();
            args.iter().any(|given| given.split('=').next() == name)
        };
        all.extend(alone.into_iter().filter(|option| !is_set(option)));
        all.extend(args);
        let standstill = Standstill::watch();
        let process = Process::start(leasewarden(&all).env("KUBECONFIG", kubeconfig));
        Self {
            process,
            folder: None,
            standstill,
        }
    }

    fn keeping(mut self, folder: tempfile::TempDir) -> Self {
        self.folder = Some(folder);
        self
    }

    /// Waits for a log line whose message contains this text.
    async fn says(&self, text: &str) {
        let has_it = |event: &Value| {
            event["message"]
                .as_str()
                .is_some_and(|message| message.contains(text))
        };
        eventually(("it says", text), async || self.events().iter().any(has_it)).await;
    }
}
