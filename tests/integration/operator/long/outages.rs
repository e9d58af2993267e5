//! Tests that stop the API server, or start without the CRD. So they need a control plane of their own.

use leasewarden::crd::{Ended, HELD};
use leasewarden_faultproxy::{Fault, Match};

use crate::operator::*;
use crate::support::compact;

#[tokio::test]
async fn it_waits_for_the_crd_and_survives_a_restart_of_the_api_server() {
    let control_plane = ControlPlane::builder()
        .without_controller_manager()
        .start()
        .await
        .unwrap();
    let client = control_plane.client().unwrap();
    let mut operator = Program::operator(control_plane.kubeconfig_path(), &[]);
    operator
        .says("leasewarden crd | kubectl apply --server-side -f -")
        .await;
    assert!(operator.is_running());
    let (a, ttl) = (
        Instance::new(control_plane.kube_config(), "default", "a"),
        Duration::from_secs(120),
    );
    a.acquire("orders", ttl).await;

    install_crd(&client).await;
    let objects = Api::<ChangeStreamLeader>::namespaced(client.clone(), "default");
    let holder = || async {
        let object = objects.get_opt("orders").await.ok().flatten()?;
        object.status?.holder_identity
    };
    assert_eq!(eventually("the leader is shown", holder).await, "a");

    control_plane.stop_apiserver().await.unwrap();
    operator.says("cannot watch").await;
    control_plane.start_apiserver().await.unwrap();
    a.release("orders").await;
    let b = Instance::new(control_plane.kube_config(), "default", "b");
    b.acquire("orders", ttl).await;
    eventually("the next leader is shown", || async {
        holder().await.filter(|h| h == "b")
    })
    .await;
    assert!(operator.is_running());
    assert_eq!(operator.ends_after(Signal::TERM).await.code(), Some(0));
}

/// An API server that is taken away and given back, and an operator that sees it through a proxy.
struct Away {
    control_plane: ControlPlane,
    client: Client,
    proxy: FaultProxy,
    operator: Program,
}

impl Away {
    async fn new(control_plane: leasewarden_controlplane::Builder) -> Self {
        let control_plane = control_plane.without_controller_manager().start().await.unwrap();
        let client = control_plane.client().unwrap();
        install_crd(&client).await;
        let proxy = FaultProxy::start(&control_plane.kube_config()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = folder.path().join("config");
        proxy.write_kubeconfig(&kubeconfig).unwrap();
        let operator = Program::operator(&kubeconfig, &["--namespace", "default"]).keeping(folder);
        Self {
            control_plane,
            client,
            proxy,
            operator,
        }
    }

    fn instance(&self, id: &str) -> Instance {
        Instance::new(self.control_plane.kube_config(), "default", id)
    }

    fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.client.clone(), "default")
    }

    /// Waits until the status of an object is as it should be.
    async fn status(
        &self,
        name: &str,
        fits: impl Fn(&ChangeStreamLeaderStatus) -> bool,
    ) -> ChangeStreamLeaderStatus {
        let objects = Api::<ChangeStreamLeader>::namespaced(self.client.clone(), "default");
        eventually(("the status of", name), || async {
            objects.get_opt(name).await.ok()??.status.filter(&fits)
        })
        .await
    }
}

#[tokio::test]
async fn after_an_outage_and_a_compaction_the_status_is_right() {
    // Read Leases from etcd, because a cache would still have the versions that a compaction removed.
    let uncached = "--watch-cache-sizes=leases.coordination.k8s.io#0";
    let mut away = Away::new(ControlPlane::builder().apiserver_arg(uncached)).await;
    let (a, b, ttl) = (away.instance("a"), away.instance("b"), Duration::from_secs(600));
    a.acquire("orders", ttl).await;
    away.status("orders", |s| s.holder_identity.as_deref() == Some("a"))
        .await;

    away.proxy.forget_seen();
    let held = away.proxy.rule(Match::watch("/leases"), Fault::Hold);
    away.proxy.cut_connections();
    held.wait_fired(1, LIMIT).await.unwrap();
    a.release("orders").await;
    b.acquire("orders", ttl).await;
    let lease = away.leases().get("orders").await.unwrap();
    compact(&away.control_plane, &lease.metadata.resource_version.unwrap()).await;
    away.control_plane.stop_apiserver().await.unwrap();
    away.control_plane.start_apiserver().await.unwrap();
    held.release();

    let status = away
        .status("orders", |s| s.holder_identity.as_deref() == Some("b"))
        .await;
    assert_eq!(condition(&status, READY), is("True", "UpToDate"));
    assert_eq!(condition(&status, HELD), is("True", "LeaseHeld"));
    // Nobody saw how a's leadership ended.
    let past = &status.history[0];
    assert_eq!((past.holder_identity.as_str(), past.ended), ("a", Ended::Unknown));
    let lists = away
        .proxy
        .count(|seen| seen.path.contains("/leases?") && !seen.path.contains("watch="));
    assert!(
        lists > 0,
        "the compaction took nothing away: {:#?}",
        away.proxy.seen()
    );
    assert!(away.operator.is_running());
}

#[tokio::test]
async fn after_an_outage_only_what_is_certain_is_in_the_history() {
    let away = Away::new(ControlPlane::builder()).await;
    let slow = FaultProxy::start(&away.control_plane.kube_config()).unwrap();
    slow.rule(Match::put("/leases/short"), Fault::Delay(Duration::from_secs(1)));
    let a = Instance::new(
        slow.kube_config(&away.control_plane.kube_config()),
        "default",
        "a",
    );
    let (long, short) = (Duration::from_secs(600), Duration::from_secs(10));
    for (stream, ttl) in [("orders", long), ("short", short)] {
        a.acquire(stream, ttl).await;
        away.status(stream, |s| s.holder_identity.is_some()).await;
    }
    away.control_plane.stop_apiserver().await.unwrap();
    // The short lock expires in the meantime.
    tokio::time::sleep(Duration::from_secs(15)).await;
    away.control_plane.start_apiserver().await.unwrap();

    let expired = away
        .status("short", |s| condition(s, HELD) == is("False", "LeaseExpired"))
        .await;
    let past = &expired.history[0];
    assert_eq!(past.ended, Ended::Expired);
    // The leadership began when the write was sent. The lock expired a TTL after the API server had stored it, which may be seconds later.
    let lease = away.leases().get("short").await.unwrap();
    let sent = lease.spec.unwrap().acquire_time.unwrap().0.as_second();
    let writes = lease.metadata.managed_fields.unwrap();
    let [stored, from, to] =
        [&writes[0].time, &past.from, &past.to].map(|time| time.as_ref().unwrap().0.as_second());
    // The API server's time has whole seconds, so it is rounded up.
    assert_eq!((from, to), (sent, stored + 1 + 10));
    let orders = away.status("orders", |s| s.holder_identity.is_some()).await;
    assert!(orders.history.is_empty(), "{orders:#?}");
}
