//! Several replicas: one writes the statuses, and another takes over when it stops.

use leasewarden::crd::Ended;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};

use super::*;
use crate::support::STEADY_TTL;

/// For a replica whose lock must not expire.
const LONG_TTL: &str = "--leader-election-ttl=1h";

/// For a replica that leads at first, and whose lock must then expire.
fn short_ttl() -> String {
    format!("--leader-election-ttl={STEADY_TTL}s")
}

impl Stage {
    /// Starts a replica. The replicas elect a leader in this namespace.
    pub(super) fn replica(&self, more: &[&str]) -> Program {
        self.replica_by(self.control_plane.kubeconfig_path(), more)
    }

    /// Starts a replica with this kubeconfig.
    pub(super) fn replica_by(&self, kubeconfig: &Path, more: &[&str]) -> Program {
        let namespace = format!("--leader-election-namespace={}", self.ns.name());
        let mut args = vec![
            "--namespace",
            self.ns.name(),
            "--leader-election=true",
            &namespace,
        ];
        args.extend(super::serving::SERVES);
        args.extend(more);
        Program::operator(kubeconfig, &args)
    }
}

pub(super) async fn leads(replica: &Program) {
    eventually("it leads", async || {
        replica.metric("leasewarden_operator_leader").await == Some(1.0)
    })
    .await;
}

#[tokio::test]
async fn of_two_replicas_one_writes_and_the_other_takes_over_when_it_stops() {
    let stage = Stage::empty("replicas").await;
    let mut first = stage.replica(&[LONG_TTL]);
    leads(&first).await;
    let second = stage.replica(&[LONG_TTL]);
    stands_by(&second).await;
    let a = stage.instance("a");
    a.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    assert_eq!(second.metric("leasewarden_operator_leader").await, Some(0.0));
    let (_, page) = second.get("/metrics").await;
    assert!(!page.contains("stream=\"orders\""), "{page}");
    assert!(!page.contains("leasewarden_status_writes_total"), "{page}");

    assert_eq!(first.ends_after(Signal::TERM).await.code(), Some(0));
    a.release("orders").await;
    leads(&second).await;
    stage.holder_is("orders", None).await;
    // The lock of the replicas is not shown as a stream.
    assert!(
        stage
            .objects()
            .get_opt("leasewarden-operator")
            .await
            .unwrap()
            .is_none()
    );
    let lease = stage.leases().get("leasewarden-operator").await.unwrap();
    assert_eq!(
        lease.spec.unwrap().lease_transitions,
        Some(2),
        "each has led once"
    );
}

/// Waits until it knows that another replica leads, and sees everything itself.
pub(super) async fn stands_by(replica: &Program) {
    replica.says("is held by").await;
    eventually("it is ready", async || replica.get("/readyz").await.0 == 200).await;
    assert_eq!(replica.metric("leasewarden_operator_leader").await, Some(0.0));
}

/// A kubeconfig for this proxy, and the folder that it is in.
fn through(proxy: &FaultProxy) -> (tempfile::TempDir, std::path::PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let kubeconfig = folder.path().join("config");
    proxy.write_kubeconfig(&kubeconfig).unwrap();
    (folder, kubeconfig)
}

#[tokio::test]
async fn a_replica_that_takes_over_lists_nothing_first() {
    let stage = Stage::empty("replica-warm").await;
    let mut first = stage.replica(&[LONG_TTL]);
    leads(&first).await;
    let proxy = stage.ns.proxy();
    let (folder, kubeconfig) = through(&proxy);
    let second = stage.replica_by(&kubeconfig, &[LONG_TTL]).keeping(folder);
    stands_by(&second).await;
    let a = stage.instance("a");
    a.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;

    proxy.forget_seen();
    assert_eq!(first.ends_after(Signal::TERM).await.code(), Some(0));
    a.release("orders").await;
    stage.holder_is("orders", None).await;
    let lists = proxy.count(|seen| {
        let all = seen.path.contains("/leases?") || seen.path.contains("/changestreamleaders?");
        all && !seen.path.contains("watch=")
    });
    assert_eq!(lists, 0, "{:#?}", proxy.seen());
}

#[tokio::test]
async fn a_replica_that_crashes_is_replaced_within_the_ttl() {
    let stage = Stage::empty("replica-killed").await;
    let mut first = stage.replica(&[&short_ttl()]);
    leads(&first).await;
    let second = stage.replica(&[LONG_TTL]);
    assert_eq!(first.ends_after(Signal::KILL).await.code(), None);
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    leads(&second).await;
}

#[tokio::test]
async fn an_invalid_lease_name_is_refused() {
    let stage = Stage::empty("replica-name").await;
    // The name is checked before the first request.
    let (_folder, nowhere) = to_nowhere();
    let mut replica = stage.replica_by(&nowhere, &["--leader-election-lease-name=No Lease"]);
    assert_eq!(replica.ends().await.code(), Some(2));
    replica.logs("\"No Lease\" cannot be the name of a Lease").await;
}

#[tokio::test]
async fn without_the_permission_for_its_lock_a_replica_stands_by_and_says_why() {
    let stage = Stage::empty("replica-forbidden").await;
    let user = format!("nobody-of-{}", stage.ns.name());
    let (_folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);
    let replica = stage.replica_by(&kubeconfig, &[]);
    replica.says("cannot lead yet").await;
    let missing = "missing permission (403): get leases";
    assert!(replica.stderr().contains(missing));
}

#[tokio::test]
async fn a_replica_that_is_stopped_while_it_acquires_the_lock_releases_it() {
    let mut stage = Stage::empty("just-acquired").await;
    let proxy = stage.ns.behind_proxy();
    let held = proxy.rule(Match::put("/leases/leasewarden-operator"), Fault::HoldReply);
    let mut replica = stage.replica_by(&stage.ns.kubeconfig, &[LONG_TTL]);
    held.wait_fired(1, LIMIT).await.unwrap();
    eventually("it has the lock", async || {
        !stage.ns.is_free("leasewarden-operator").await
    })
    .await;
    replica.signal(Signal::TERM);
    replica.says("stopping").await;
    held.release();
    assert_eq!(replica.code().await, Some(0));
    assert!(stage.ns.is_free("leasewarden-operator").await);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn nobody_can_pause_the_lock_of_the_replicas() {
        let stage = Stage::empty("replica-pause").await;
        let replica = stage.replica(&[LONG_TTL]);
        leads(&replica).await;
        // A leader that obeys would hand over within this time.
        let pause = ["pause", "leasewarden-operator", "--reason=test", "--timeout=10s"];
        output(&mut stage.ns.command(&pause))
            .await
            .assert(1, "is not paused");
        leads(&replica).await;
        let lease = stage.leases().get("leasewarden-operator").await.unwrap();
        assert_eq!(lease.spec.unwrap().lease_transitions, Some(1));
    }

    #[tokio::test]
    async fn a_replica_that_takes_over_writes_what_the_last_one_could_not() {
        let stage = Stage::empty("replica-unwritten").await;
        let proxy = stage.ns.proxy();
        let (folder, kubeconfig) = through(&proxy);
        let mut first = stage.replica_by(&kubeconfig, &[&short_ttl()]).keeping(folder);
        leads(&first).await;
        let second = stage.replica(&[LONG_TTL]);
        stands_by(&second).await;
        let [a, b] = ["a", "b"].map(|id| stage.instance(id));
        a.acquire("orders", HOUR).await;
        stage.holder_is("orders", Some("a")).await;

        let refused = Fault::Respond(Canned::status(StatusCode::INTERNAL_SERVER_ERROR, "InternalError"));
        proxy.rule(Match::put("/status"), refused);
        a.release("orders").await;
        b.acquire("orders", HOUR).await;
        first.ends_after(Signal::KILL).await;
        let status = stage.holder_is("orders", Some("b")).await;
        // The second replica has seen the release, although it did not write then.
        let past: Vec<_> = status
            .history
            .iter()
            .map(|p| (p.holder_identity.as_str(), p.ended))
            .collect();
        assert_eq!(past, [("a", Ended::Released)]);
    }

    #[tokio::test]
    async fn a_replica_that_cannot_renew_stops_writing_and_can_lead_again() {
        let stage = Stage::empty("replica-cut").await;
        let base = stage.control_plane.kube_config();
        let proxy = FaultProxy::start(&base).unwrap();
        let (folder, kubeconfig) = through(&proxy);
        let cut = stage.replica_by(&kubeconfig, &[&short_ttl()]).keeping(folder);
        leads(&cut).await;
        proxy.cut_all();
        let other = stage.replica(&[LONG_TTL]);
        leads(&other).await;
        assert_eq!(cut.metric("leasewarden_operator_leader").await, Some(0.0));
        let written = "leasewarden_status_writes_total{reason=\"change\"}";
        let before = cut.metric(written).await;
        proxy.restore();
        stands_by(&cut).await;
        stage.instance("a").acquire("orders", HOUR).await;
        stage.holder_is("orders", Some("a")).await;
        assert_eq!(cut.metric(written).await, before);
    }
}
