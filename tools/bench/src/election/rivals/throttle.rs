//! Two ways to give one namespace a fixed part of an API server, so that the figures do not depend on the machine.

use std::{path::Path, time::Duration};

use leasewarden_faultproxy::{Fault, FaultProxy, Match, Rule};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::{net::TcpListener, runtime::Runtime};

use crate::{Error, election::stage::Stage};

/// What one share of priority and fairness gets of the API server's default of 600 seats.
const SEATS: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Throttle {
    /// All requests wait in one queue of a proxy.
    Proxy,
    /// The same, after the proxy has refused all connections for two TTLs.
    AfterOutage,
    /// The API server's own priority and fairness. A webhook makes each write keep its seat for a fixed time.
    Fairness,
}

/// Limits the requests until it is dropped.
pub(super) enum Limit {
    Proxy(Rule),
    /// Without its listener, the webhook fails at once, which the API server ignores.
    Webhook {
        _listener: Runtime,
    },
}

impl Drop for Limit {
    fn drop(&mut self) {
        if let Self::Proxy(rule) = self {
            rule.release();
        }
    }
}

impl Throttle {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proxy => "a proxy",
            Self::AfterOutage => "a proxy, after an outage",
            Self::Fairness => "priority and fairness",
        }
    }

    /// Creates the namespace. Returns its proxy, and the kubeconfig for the replicas.
    pub(super) fn prepare(
        self,
        stage: &Stage,
        namespace: &str,
    ) -> Result<(FaultProxy, NamedTempFile), Error> {
        stage.namespaces(&[namespace.to_owned()])?;
        let proxy = FaultProxy::start(&stage.plane.kube_config())?;
        let kubeconfig = NamedTempFile::new()?;
        self.write_kubeconfig(stage, &proxy, namespace, kubeconfig.path())?;
        Ok((proxy, kubeconfig))
    }

    fn write_kubeconfig(
        self,
        stage: &Stage,
        proxy: &FaultProxy,
        namespace: &str,
        kubeconfig: &Path,
    ) -> Result<(), Error> {
        if self != Self::Fairness {
            return Ok(proxy.write_kubeconfig(kubeconfig)?);
        }
        // The administrator is exempt from all limits.
        stage
            .plane
            .write_kubeconfig_for_user(kubeconfig, namespace, &[])?;
        let (flow_control, metadata) = ("flowcontrol.apiserver.k8s.io/v1", json!({"name": namespace}));
        stage.create(&[
            json!({
                "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
                "metadata": {"name": namespace, "namespace": namespace},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
                "subjects": [{"kind": "User", "name": namespace}],
            }),
            // The queues are those of `workload-low`, which service accounts get by default.
            json!({
                "apiVersion": flow_control, "kind": "PriorityLevelConfiguration", "metadata": metadata,
                "spec": {"type": "Limited", "limited": {
                    "nominalConcurrencyShares": 1, "borrowingLimitPercent": 0,
                    "limitResponse": {"type": "Queue", "queuing": {"queues": 128, "handSize": 6, "queueLengthLimit": 50}},
                }},
            }),
            json!({
                "apiVersion": flow_control, "kind": "FlowSchema", "metadata": metadata,
                "spec": {"priorityLevelConfiguration": metadata, "distinguisherMethod": {"type": "ByUser"}, "rules": [{
                    "subjects": [{"kind": "User", "user": metadata}],
                    "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": [namespace]}],
                }]},
            }),
        ])
    }

    pub(super) fn begin(
        self,
        stage: &Stage,
        proxy: &FaultProxy,
        namespace: &str,
        per_second: u32,
    ) -> Result<Limit, Error> {
        match self {
            Self::Fairness => {
                return delay_writes(stage, namespace, Duration::from_secs(1) * SEATS / per_second);
            }
            Self::AfterOutage => {
                proxy.cut_all();
                std::thread::sleep(super::outage::LONG);
            }
            Self::Proxy => {}
        }
        let rule = proxy.rule(Match::any(), Fault::Capacity(per_second));
        proxy.restore();
        Ok(Limit::Proxy(rule))
    }
}

fn delay_writes(stage: &Stage, namespace: &str, delay: Duration) -> Result<Limit, Error> {
    let runtime = Runtime::new()?;
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
    let url = format!("https://{}/", listener.local_addr()?);
    runtime.spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                drop(connection);
            });
        }
    });
    stage.create(&[json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": namespace},
        "webhooks": [{
            "name": "delay.leasewarden.dev", "clientConfig": {"url": url},
            "failurePolicy": "Ignore", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "rules": [{"operations": ["UPDATE"], "apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "resources": ["leases"]}],
        }],
    })])?;
    Ok(Limit::Webhook { _listener: runtime })
}
