//! A user's lock service that connects at its first use, and so on the thread that renews all locks.

use std::time::Duration;

use async_trait::async_trait;
use http::StatusCode;
use leasewarden::{
    Grant, InstanceId, LeaderElector, LeaseLockService, LockError, LockService, LockState, StreamName, Ttl,
};
use leasewarden_faultproxy::{Canned, Fault, Match};
use leasewarden_harness::{eventually, within};
use serde_json::json;
use tokio::sync::OnceCell;

use super::{Access, credentials::only};
use crate::support::Namespace;

struct Lazy(kube::Config, OnceCell<LeaseLockService>);

impl Lazy {
    async fn locks(&self) -> &LeaseLockService {
        let connect = async || LeaseLockService::builder(self.0.clone()).build().unwrap();
        self.1.get_or_init(connect).await
    }
}

#[async_trait]
impl LockService for Lazy {
    async fn try_acquire(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.locks().await.try_acquire(stream, id, ttl).await
    }

    async fn renew(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        self.locks().await.renew(stream, id, ttl).await
    }

    async fn release(&self, stream: &StreamName, id: &InstanceId) -> Result<(), LockError> {
        self.locks().await.release(stream, id).await
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        self.locks().await.record(stream).await
    }
}

#[tokio::test]
async fn a_lock_service_can_connect_at_its_first_use() {
    let access = Access::new("lazy").await;
    let token = access.token("worker").await;
    access.write("token", &token);
    let version = "client.authentication.k8s.io/v1";
    let credential = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}});
    let plugin = json!({"apiVersion": version, "interactiveMode": "Never", "command": "echo", "args": [credential.to_string()]});
    // A Pod has its token in a file.
    for user in [
        json!({"tokenFile": access.ns.folder().join("token")}),
        json!({"exec": plugin}),
    ] {
        let kubeconfig = serde_json::from_value(access.kubeconfig(&only(&user))).unwrap();
        let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default())
            .await
            .unwrap();
        config.default_namespace = access.ns.name().to_owned();
        let elector = LeaderElector::new(Lazy(config, OnceCell::new()));
        let leadership = within("it leads", elector.lead("orders")).await.unwrap();
        within("it releases the lock", leadership.release()).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_shutdown_gives_up_a_denied_release_also_behind_a_wrapper() {
        let ns = Namespace::new("wrapper-denied").await;
        let proxy = ns.proxy();
        let unused = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        let wrapper = Lazy(unused, OnceCell::from(ns.locks_behind(&proxy)));
        let elector = LeaderElector::new(wrapper).ttl(Ttl::from_secs(3600).unwrap());
        let election = elector.campaign("orders").unwrap();
        eventually("it leads", async || election.leadership().is_some()).await;
        let forbidden = Canned::status(StatusCode::FORBIDDEN, "Forbidden");
        proxy.rule(Match::put(ns.path("orders")), Fault::Respond(forbidden));
        let resigned = election.resign(Duration::from_secs(3600));
        within("it gives up", resigned).await.unwrap();
        assert!(ns.is_held("orders").await);
    }
}
