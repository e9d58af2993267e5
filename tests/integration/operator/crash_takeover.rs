//! The operator releases the locks of crashed leaders. These tests write the Pods' statuses, and `make e2e` has a real kubelet.

use k8s_openapi::api::core::v1::Pod;
use leasewarden::crd::{CRASH_TAKEOVER, Ended, HELD, WORKING};
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use sha2::{Digest, Sha256};

use super::{
    permissions::{bind, grant},
    serving::SERVES,
    *,
};

/// No lock expires during a test.
const TTL: Duration = Duration::from_secs(3600);
const TERM: &str = "leasewarden.dev/term";

pub(super) fn mark(container: u8) -> String {
    format!("leasewarden-ended:{container:032x}")
}

fn hash(container: u8) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(mark(container)))
}

impl Stage {
    pub(super) fn crash_option(&self) -> String {
        format!("--crash-takeover-namespace={}", self.ns.name())
    }

    /// Lets `a` acquire the lock, as if it ran in this container.
    pub(super) async fn lead_in(&self, stream: &str, container: u8) {
        self.instance("a").acquire(stream, TTL).await;
        let lease = self.leases().get(stream).await.unwrap();
        let mut term: Value = serde_json::from_str(&lease.metadata.annotations.unwrap()[TERM]).unwrap();
        term["container"] = hash(container).into();
        term["work"] = json!({});
        self.patch_lease(
            stream,
            json!({"metadata": {"annotations": {TERM: term.to_string()}}}),
        )
        .await;
    }

    /// Creates a Pod whose container has ended with this termination message.
    pub(super) async fn ended_pod(&self, name: &str, message: &str) {
        self.create_pod(name).await;
        self.end_container(name, "OOMKilled", 137, message).await;
    }

    async fn create_pod(&self, name: &str) {
        let pods = self.ns.api::<Pod>();
        let pod = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
            "spec": {"schedulerName": "none", "containers": [{"name": "c", "image": "none"}]},
        }));
        eventually("the namespace accepts Pods", || async {
            pods.patch(name, &PatchParams::apply("test"), &pod).await.ok()
        })
        .await;
    }

    async fn end_container(&self, name: &str, reason: &str, code: i32, message: &str) {
        let pods = self.ns.api::<Pod>();
        let state = json!({"terminated": {"reason": reason, "exitCode": code, "message": message}});
        let status = json!({"status": {"containerStatuses": [{"name": "c", "state": state}]}});
        pods.patch_status(name, &PatchParams::default(), &Patch::Merge(status))
            .await
            .unwrap();
    }

    /// Checks that these locks are still held after the operator has handled a later crash.
    pub(super) async fn stay_held(&self, streams: &[&str]) {
        self.lead_in("later", 99).await;
        self.ended_pod("later", &mark(99)).await;
        self.says("later", HELD, "LeaderCrashed").await;
        for stream in streams {
            assert!(self.ns.is_held(stream).await, "{stream}");
        }
    }

    pub(super) async fn cli(&self, args: &[&str]) -> String {
        output(&mut self.ns.command(args)).await.stdout
    }
}

#[tokio::test]
async fn a_crash_is_released_and_shown_with_its_reason() {
    let mut stage = Stage::empty("crash").await;
    stage.start(&[&stage.crash_option(), SERVES[0]]);
    for stream in ["orders", "alone"] {
        stage.lead_in(stream, 1).await;
        stage.says(stream, CRASH_TAKEOVER, "InEffect").await;
    }
    stage.ended_pod("worker", &mark(1)).await;
    stage.instance("b").acquire("orders", TTL).await;
    for (stream, holder) in [("orders", Some("b")), ("alone", None)] {
        let last = stage.holder_is(stream, holder).await.history.remove(0);
        assert_eq!(
            (last.ended, last.crash_reason.as_deref()),
            (Ended::Released, Some("OOMKilled"))
        );
    }
    stage
        .reports(
            "alone",
            "Warning",
            "LeaderCrashed",
            "a crashed in Pod worker: OOMKilled, exit code 137",
        )
        .await;
    let history = stage.cli(&["history", "orders"]).await;
    assert!(history.contains("Crashed(OOMKilled)"), "{history}");
    let namespace = format!("namespace={:?}", stage.ns.name());
    let operator = &*stage.operator();
    for (series, value) in [
        (
            format!(r#"leasewarden_crash_releases_total{{{namespace},reason="OOMKilled"}}"#),
            2.0,
        ),
        // The alert for a stream without a leader needs this, and an ordinary release would remove it.
        (
            format!(r#"leasewarden_stream_held{{{namespace},name="alone",stream="alone"}}"#),
            0.0,
        ),
    ] {
        eventually(&series, async || operator.metric(&series).await == Some(value)).await;
    }
    assert!(!operator.stderr().contains(&mark(1)));
}

#[tokio::test]
async fn only_an_orderly_exit_in_a_deleted_pod_is_a_stop() {
    let mut stage = Stage::empty("crash-stop").await;
    stage.start(&[&stage.crash_option()]);
    let pods = stage.ns.api::<Pod>();
    for (container, name, is_deleted, reason, code, state) in [
        (1, "handled", true, "Completed", 0, "Idle"),
        (2, "unhandled", true, "Error", 143, "Idle"),
        (3, "killed", true, "Error", 137, "Failing"),
        (4, "failed", true, "Error", 1, "Failing"),
        (5, "unasked", false, "Completed", 0, "Failing"),
    ] {
        stage.lead_in(name, container).await;
        stage.create_pod(name).await;
        // The finalizer stands in for the kubelet, which keeps a deleted Pod until its containers have ended.
        let finalize = async |finalizers: &[&str]| {
            let patch = Patch::Merge(json!({"metadata": {"finalizers": finalizers}}));
            pods.patch(name, &PatchParams::default(), &patch).await.unwrap();
        };
        finalize(&["example.com/kubelet"]).await;
        if is_deleted {
            pods.delete(name, &Default::default()).await.unwrap();
        }
        stage.says(name, CRASH_TAKEOVER, "InEffect").await;
        stage.end_container(name, reason, code, &mark(container)).await;
        let mut status = stage.says(name, WORKING, state).await;
        finalize(&[]).await;
        let last = status.history.remove(0);
        let (outcome, crash, type_, event) = match state {
            "Idle" => ("Stopped", None, "Normal", "LeaderStopped"),
            _ => ("Failed", Some(reason), "Warning", "LeaderCrashed"),
        };
        assert_eq!(
            (last.ended, last.outcome.as_deref(), last.crash_reason.as_deref()),
            (Ended::Released, Some(outcome), crash)
        );
        let text = format!("in Pod {name}: {reason}, exit code {code}");
        stage.reports(name, type_, event, &text).await;
    }
}

#[tokio::test]
async fn after_a_conflict_the_hash_is_compared_again() {
    let mut stage = Stage::empty("crash-conflict").await;
    let proxy = stage.ns.proxy();
    let mut rules = Vec::new();
    for stream in ["renewed", "taken"] {
        stage.lead_in(stream, 1).await;
        rules.push(proxy.rule(Match::put(format!("/leases/{stream}")), Fault::Hold));
    }
    // The crash happens while no operator runs.
    stage.ended_pod("worker", &mark(1)).await;
    stage.start_behind(&proxy, &[&stage.crash_option()]);
    for rule in &rules {
        rule.wait_fired(1, LIMIT).await.unwrap();
    }
    stage
        .patch_lease(
            "renewed",
            json!({"spec": {"renewTime": "2030-01-01T00:00:00.000000Z"}}),
        )
        .await;
    stage.lead_in("taken", 2).await;
    proxy.clear_rules();
    stage.says("renewed", HELD, "LeaderCrashed").await;
    stage.stay_held(&["taken"]).await;
}

#[tokio::test]
async fn a_crash_is_found_after_the_watch_has_expired() {
    let mut stage = Stage::empty("crash-expired").await;
    let proxy = stage.ns.proxy();
    let status =
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "Expired", "code": 410});
    let line = json!({"type": "ERROR", "object": status}).to_string();
    let expired = proxy.rule(
        Match::watch("/pods"),
        Fault::Respond(Canned::plain(StatusCode::OK, &line)),
    );
    stage.lead_in("orders", 1).await;
    stage.start_behind(&proxy, &[&stage.crash_option()]);
    expired.wait_fired(1, LIMIT).await.unwrap();
    stage.ended_pod("worker", &mark(1)).await;
    stage.says("orders", HELD, "LeaderCrashed").await;
}

#[tokio::test]
async fn settings_that_cannot_work_are_reported() {
    let mut stage = Stage::empty("crash-settings").await;
    stage.start(&["--crash-takeover-namespace=unwatched"]);
    assert_eq!(stage.operator().ends().await.code(), Some(2));
    stage.start(&[&stage.crash_option(), "--crash-takeover-pod-selector=app: orders"]);
    stage.operator().says("invalid request (400): list pods").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn without_proof_for_the_present_holder_nothing_is_released() {
        let (mut stage, other) = (Stage::empty("no-proof").await, Stage::empty("no-proof").await);
        stage.lead_in("restarted", 1).await;
        stage.lead_in("restarted", 2).await;
        stage.lead_in("unmarked", 1).await;
        stage.instance("a").acquire("unmarked", TTL).await;
        // client-go keeps our annotations when it takes over.
        stage.lead_in("client-go", 1).await;
        stage
            .patch_lease(
                "client-go",
                json!({"spec": {"holderIdentity": "go", "leaseTransitions": 2}}),
            )
            .await;
        stage.ended_pod("worker", &mark(1)).await;
        stage
            .ended_pod("knows-the-hash", &format!("leasewarden-ended:{}", hash(2)))
            .await;
        stage.ended_pod("unselected", &mark(2)).await;
        other.ended_pod("elsewhere", &mark(2)).await;
        let selector = "--crash-takeover-pod-selector=app!=unselected";
        stage.start(&[
            &stage.crash_option(),
            "-n",
            other.ns.name(),
            &other.crash_option(),
            selector,
        ]);
        other.stay_held(&[]).await;
        stage.stay_held(&["restarted", "unmarked", "client-go"]).await;

        // A write of the dead holder arrives after its Pod's status.
        stage.lead_in("late", 1).await;
        stage.says("late", HELD, "LeaderCrashed").await;
    }

    #[tokio::test]
    async fn doctor_names_what_is_missing_until_all_is_there() {
        let mut stage = Stage::empty("crash-doctor").await;
        let user = format!("operator-of-{}", stage.ns.name());
        grant(&stage, None, &user).await;
        let (_folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);
        let doctor = async |stage: &Stage, stream, text| {
            eventually(text, async || stage.cli(&["doctor", stream]).await.contains(text)).await;
        };
        stage.lead_in("orders", 1).await;
        stage.instance("a").acquire("plain", TTL).await;
        doctor(
            &stage,
            "orders",
            "TTL. No ChangeStreamLeader shows that an operator offers it",
        )
        .await;

        stage.operator = Some(Program::operator(
            &kubeconfig,
            &["-n", stage.ns.name(), &stage.crash_option()],
        ));
        stage.says("orders", CRASH_TAKEOVER, "RequestRefused").await;
        doctor(
            &stage,
            "orders",
            "missing permission (403): list pods in namespace",
        )
        .await;
        let pods = json!({"apiGroups": [""], "resources": ["pods"], "verbs": ["list", "watch"]});
        bind(&stage, "pods", vec![pods], &user).await;
        stage.says("orders", CRASH_TAKEOVER, "InEffect").await;
        doctor(&stage, "orders", "ok    crash takeover is in effect for orders").await;
        doctor(&stage, "plain", "TTL. The leader has not asked for it").await;

        stage.ended_pod("worker", &mark(1)).await;
        stage
            .operator()
            .says("missing permission (403): update leases")
            .await;
        let leases =
            json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["update"]});
        bind(&stage, "leases", vec![leases], &user).await;
        stage.says("orders", HELD, "LeaderCrashed").await;
    }

    #[tokio::test]
    async fn doctor_names_the_selector_while_the_leaders_pod_does_not_match_it() {
        let mut stage = Stage::empty("crash-selector").await;
        stage.lead_in("orders", 1).await;
        stage.ended_pod("a", "an earlier container").await;
        stage.start(&[&stage.crash_option(), "--crash-takeover-pod-selector=app=orders"]);
        let missing =
            "TTL. No Pod named a in this namespace matches app=orders. Give the leader's Pod these labels";
        for (label, reason, text) in [
            ("a", "PodNotFound", missing),
            (
                "orders",
                "InEffect",
                "ok    crash takeover is in effect for orders",
            ),
            ("other", "PodNotFound", missing),
        ] {
            let labels = Patch::Merge(json!({"metadata": {"labels": {"app": label}}}));
            stage
                .ns
                .api::<Pod>()
                .patch("a", &PatchParams::default(), &labels)
                .await
                .unwrap();
            stage.says("orders", CRASH_TAKEOVER, reason).await;
            let said = stage.cli(&["doctor", "orders"]).await;
            assert!(said.contains(text), "{said}");
        }
    }
}
