//! A Kubernetes namespace for one test: lock services and commands that use it, and its Leases as the API server has them.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use k8s_openapi::{
    api::core::v1::Pod, apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api, Client, Config, ResourceExt,
    api::{ListParams, Patch, PatchParams, PostParams},
};
use leasewarden::{LeaseLockService, crd::ChangeStreamLeader};
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use leasewarden_faultproxy::FaultProxy;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::eventually;

/// A namespace that no other test uses, and an empty folder in which its commands run.
pub struct Namespace {
    /// A client with all permissions.
    pub client: Client,
    /// The configuration of that client.
    pub config: Config,
    /// The kubeconfig of its commands. At first, it is the administrator's.
    pub kubeconfig: PathBuf,
    created: TestNamespace,
    folder: TempDir,
}

impl Namespace {
    /// On the control plane that all tests share. Its name is `prefix` and a random part.
    pub async fn new(prefix: &str) -> Self {
        Self::on(ControlPlane::shared().await, prefix).await
    }

    /// On another control plane.
    pub async fn on(plane: &ControlPlane, prefix: &str) -> Self {
        Self {
            created: plane.namespace(prefix).await.unwrap(),
            client: plane.client().unwrap(),
            config: plane.kube_config(),
            kubeconfig: plane.kubeconfig_path().to_owned(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.created.name()
    }

    /// The folder in which its commands run.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// `leasewarden` with these arguments, in this namespace.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = crate::leasewarden(arguments);
        self.configure(&mut command);
        command
    }

    /// Gives any command the folder, `KUBECONFIG` and `LEASEWARDEN_NAMESPACE`.
    pub fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.env("KUBECONFIG", &self.kubeconfig);
        command
            .env("LEASEWARDEN_NAMESPACE", self.name())
            .current_dir(&self.folder)
    }

    /// From now on, new commands reach the API server through the returned proxy. Lock services do not.
    pub fn behind_proxy(&mut self) -> FaultProxy {
        let proxy = self.proxy();
        self.kubeconfig = self.folder().join("kubeconfig");
        proxy.write_kubeconfig(&self.kubeconfig).unwrap();
        proxy
    }

    /// Makes this the namespace of its [`kubeconfig`](Self::kubeconfig), for a program that gets nothing else.
    pub fn put_into_kubeconfig(&mut self) {
        let mut config = kube::config::Kubeconfig::read_from(&self.kubeconfig).unwrap();
        for named in &mut config.contexts {
            named.context.as_mut().unwrap().namespace = Some(self.name().to_owned());
        }
        self.kubeconfig = self.folder().join("kubeconfig");
        std::fs::write(&self.kubeconfig, serde_json::to_string(&config).unwrap()).unwrap();
    }

    /// A new proxy in front of the API server.
    pub fn proxy(&self) -> FaultProxy {
        FaultProxy::start(&self.config).unwrap()
    }

    /// A new lock service, as another process has.
    pub fn locks(&self) -> LeaseLockService {
        self.locks_with(self.config.clone())
    }

    /// A lock service that reaches the API server through this proxy.
    pub fn locks_behind(&self, proxy: &FaultProxy) -> LeaseLockService {
        self.locks_with(proxy.kube_config(&self.config))
    }

    /// A lock service with another user or route.
    pub fn locks_with(&self, config: Config) -> LeaseLockService {
        let builder = LeaseLockService::builder(config).namespace(self.name());
        builder.build().unwrap()
    }

    /// Its objects of one kind, such as Leases.
    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), self.name())
    }

    /// Creates a Pod with this metadata. No node runs it.
    pub async fn create_pod(&self, metadata: Value) {
        let pod = json!({"metadata": metadata, "spec": {"containers": [{"name": "shop", "image": "shop"}]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        // A new namespace gets its service account a moment later.
        eventually("the Pod is created", async || {
            self.api().create(&PostParams::default(), &pod).await
        })
        .await;
    }

    /// The path of a Lease, as the API server and the rules of a proxy know it.
    pub fn path(&self, lease: &str) -> String {
        format!(
            "/apis/coordination.k8s.io/v1/namespaces/{}/leases/{lease}",
            self.name()
        )
    }

    /// A Lease with all its fields.
    pub async fn lease(&self, name: &str) -> Value {
        self.lease_if_any(name).await.expect("the Lease exists")
    }

    /// A Lease, or `None` if there is none.
    pub async fn lease_if_any(&self, name: &str) -> Option<Value> {
        let request = http::Request::get(self.path(name)).body(Vec::new()).unwrap();
        match self.client.request(request).await {
            Ok(lease) => Some(lease),
            Err(kube::Error::Api(status)) if status.code == 404 => None,
            Err(error) => panic!("{error}"),
        }
    }

    /// Whether a Lease exists, and has a holder.
    pub async fn is_held(&self, name: &str) -> bool {
        let lease = self.lease_if_any(name).await.unwrap_or_default();
        lease["spec"]["holderIdentity"]
            .as_str()
            .is_some_and(|holder| !holder.is_empty())
    }

    /// Whether a Lease, which must exist, has no holder.
    pub async fn is_free(&self, name: &str) -> bool {
        let lease = self.lease(name).await;
        lease["spec"]["holderIdentity"].as_str().is_none_or(str::is_empty)
    }

    /// Creates a Lease.
    pub async fn create(&self, name: &str, annotations: Value, spec: Value) -> Value {
        let body = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name, "annotations": annotations}, "spec": spec,
        });
        let uri = self.path("").trim_end_matches('/').to_owned();
        self.send(http::Request::post(uri), "application/json", &body)
            .await
    }

    /// Sends a JSON merge patch for a Lease, as `kubectl patch` does. It does not depend on the version of the Lease.
    pub async fn patch(&self, name: &str, patch: Value) -> Value {
        let request = http::Request::patch(self.path(name));
        self.send(request, "application/merge-patch+json", &patch).await
    }

    /// Deletes a Lease.
    pub async fn delete(&self, name: &str) {
        let request = http::Request::delete(self.path(name)).body(Vec::new()).unwrap();
        self.client.request::<Value>(request).await.unwrap();
    }

    /// Creates a user of the shared control plane who has only these verbs on the Leases of this namespace.
    pub async fn user(&self, name: &str, verbs: &[&str]) -> Config {
        let group = "rbac.authorization.k8s.io";
        let role = json!({
            "metadata": {"name": name},
            "rules": [{"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs}],
        });
        let binding = json!({
            "metadata": {"name": name},
            "roleRef": {"apiGroup": group, "kind": "Role", "name": name},
            "subjects": [{"apiGroup": group, "kind": "User", "name": name}],
        });
        for (kind, object) in [("roles", role), ("rolebindings", binding)] {
            self.send(http::Request::post(self.rbac(kind)), "application/json", &object)
                .await;
        }
        ControlPlane::shared().await.config_for_user(name, &[]).unwrap()
    }

    fn rbac(&self, rest: &str) -> String {
        format!(
            "/apis/rbac.authorization.k8s.io/v1/namespaces/{}/{rest}",
            self.name()
        )
    }

    async fn send(&self, request: http::request::Builder, kind: &str, body: &Value) -> Value {
        let body = serde_json::to_vec(body).unwrap();
        let request = request.header("content-type", kind).body(body).unwrap();
        self.client.request(request).await.unwrap()
    }
}

/// Installs the CRD, and waits until the API server serves it.
pub async fn install_crd(client: &Client) {
    let crd = leasewarden::crd::definition();
    let params = PatchParams::apply("leasewarden-tests").force();
    let crds = Api::<CustomResourceDefinition>::all(client.clone());
    crds.patch(&crd.name_any(), &params, &Patch::Apply(&crd))
        .await
        .unwrap();
    let (objects, first) = (
        Api::<ChangeStreamLeader>::all(client.clone()),
        ListParams::default().limit(1),
    );
    eventually("the CRD is served", || objects.list(&first)).await;
}
