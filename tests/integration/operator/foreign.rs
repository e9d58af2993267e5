//! The Leases of other tools: `--all-leases` shows their elections, and nothing writes to them.

use k8s_openapi::api::events::v1::Event;
use kube::{ResourceExt, api::ListParams};
use leasewarden::crd::{Ended, HELD, WORKING};
use leasewarden_faultproxy::{Canned, Fault, Match, Method, StatusCode};

use super::{serving::SERVES, *};

const TTL: Duration = Duration::from_secs(600);
/// As Kubebuilder names it.
const DOTTED: &str = "80807133.example.com";

fn now() -> String {
    format!("{:.6}", jiff::Timestamp::now())
}

/// The spec that client-go writes.
fn elected(holder: &str, transitions: u32, seconds: u32) -> Value {
    json!({
        "holderIdentity": holder, "leaseDurationSeconds": seconds, "leaseTransitions": transitions,
        "acquireTime": now(), "renewTime": now(),
    })
}

impl Stage {
    async fn elect(&self, name: &str, holder: &str, seconds: u32) {
        self.write_lease(json!({"metadata": {"name": name}, "spec": elected(holder, 0, seconds)}))
            .await;
    }

    /// Two Leases that are no elections.
    async fn heartbeats(&self) {
        let spec = json!({"holderIdentity": "agent", "leaseDurationSeconds": 600, "renewTime": now()});
        self.write_lease(json!({"metadata": {"name": "agent"}, "spec": spec}))
            .await;
        let metadata =
            json!({"name": "apiserver", "labels": {"apiserver.kubernetes.io/identity": "kube-apiserver"}});
        self.write_lease(json!({"metadata": metadata, "spec": elected("apiserver", 0, 600)}))
            .await;
    }

    async fn stream_metrics(&mut self) -> String {
        let (_, page) = self.operator().get("/metrics").await;
        let lines = page
            .lines()
            .filter(|line| line.starts_with("leasewarden_stream_"));
        lines.collect::<Vec<_>>().join("\n")
    }
}

#[tokio::test]
async fn elections_are_shown_with_their_history_and_alert_only_once_declared() {
    let mut stage = Stage::empty("foreign").await;
    stage.heartbeats().await;
    stage.elect(DOTTED, "a_1", 600).await;
    stage.elect("abandoned", "gone_1", 1).await;
    stage.start(&["--all-leases", SERVES[0]]);
    let status = stage.holder_is(DOTTED, Some("a_1")).await;
    assert_eq!(condition(&status, READY), is("True", "ForeignLease"));
    assert!(status.expiration_time.is_some());
    let held = &status.condition(HELD).unwrap().message;
    assert_eq!(held, "An instance holds the lock, which has not expired.");
    stage.says("abandoned", WORKING, "NoLeader").await;

    // The watch keeps the order. So once the operator shows our stream, it has seen these renewals.
    let version = async || stage.objects().get(DOTTED).await.unwrap().resource_version();
    let before = version().await;
    // In the end, it counts each renewal as a transition (fabric8io/kubernetes-client#4616). The annotation makes the operator look again.
    for transitions in [0, 0, 0, 1, 2, 3] {
        let spec = json!({"renewTime": now(), "leaseTransitions": transitions});
        stage.patch_lease(DOTTED, json!({"spec": spec})).await;
    }
    let keep = json!({"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}});
    stage.patch_lease(DOTTED, keep).await;
    stage.instance("a").acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    assert_eq!((version().await, stage.count_objects().await), (before, 3));

    stage
        .patch_lease(DOTTED, json!({"spec": elected("", 3, 1)}))
        .await;
    stage.reports(DOTTED, "Normal", "LeaderReleased", "a_1").await;
    stage
        .patch_lease(DOTTED, json!({"spec": elected("b_2", 4, 600)}))
        .await;
    let past = stage.holder_is(DOTTED, Some("b_2")).await.history.remove(0);
    assert_eq!(
        (past.holder_identity.as_str(), past.ended),
        ("a_1", Ended::Released)
    );
    stage
        .patch_lease(DOTTED, json!({"spec": {"leaseDurationSeconds": 1}}))
        .await;
    stage.reports(DOTTED, "Normal", "LeaseExpired", "b_2").await;
    let events = stage
        .ns
        .api::<Event>()
        .list(&ListParams::default())
        .await
        .unwrap();
    assert!(
        events
            .iter()
            .all(|event| event.type_.as_deref() == Some("Normal")),
        "{events:?}"
    );

    let metrics = stage.stream_metrics().await;
    assert!(
        metrics.lines().count() > 0 && metrics.lines().all(|line| line.contains("orders")),
        "{metrics}"
    );
    stage.write_object("wanted", spec("abandoned")).await;
    stage.object_goes("abandoned").await;
    let series = format!(
        r#"leasewarden_stream_state{{namespace="{}",name="wanted",stream="abandoned",state="NoLeader"}}"#,
        stage.ns.name()
    );
    let operator = stage.operator();
    eventually(&series, async || operator.metric(&series).await).await;

    // One of our Leases does not lose its alerts or its history if somebody replaces it.
    let mut replaced = stage.leases().get("orders").await.unwrap();
    (replaced.metadata.labels, replaced.metadata.annotations) = (None, None);
    stage
        .leases()
        .replace("orders", &PostParams::default(), &replaced)
        .await
        .unwrap();
    stage.says("orders", READY, "ForeignLease").await;
    // A declared one is checked as ours are.
    stage
        .patch_lease("abandoned", json!({"spec": elected("x", 1, 1_000_000)}))
        .await;
    stage.says("wanted", READY, "TTLTooLong").await;
    assert!(stage.stream_metrics().await.contains("orders"));

    // Without the option, only what was discovered for other tools goes.
    stage.operator = None;
    stage.start(&[]);
    stage.object_goes(DOTTED).await;
    assert_eq!(stage.count_objects().await, 2);
}

#[tokio::test]
async fn a_platform_that_allows_no_objects_beside_its_leases_causes_no_alert() {
    let mut stage = Stage::empty("foreign-refused").await;
    stage.elect("scheduler", "a_1", 600).await;
    let proxy = stage.ns.proxy();
    let refusal = json!({"kind": "Status", "code": 403, "message": "the platform manages this namespace"});
    let refusal = Canned::plain(StatusCode::FORBIDDEN, &refusal.to_string());
    proxy.rule(Match::any().method(Method::POST), Fault::Respond(refusal));
    stage.start_behind(&proxy, &["--all-leases", SERVES[0], SERVES[1]]);
    let operator = stage.operator();
    operator.says("the platform manages this namespace").await;
    assert_eq!(operator.get("/readyz").await.0, 200);
    let (_, page) = operator.get("/metrics").await;
    assert!(!page.contains("leasewarden_request_failing{"), "{page}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_declared_election_is_ready_and_is_never_written_to() {
        for all_leases in ["--all-leases=true", "--all-leases=false"] {
            let mut stage = Stage::empty("foreign-writes").await;
            stage.elect("controller", "a_1", 600).await;
            for name in ["paused", "unused"] {
                stage.elect(name, "", 1).await;
            }
            let versions = async |stage: &Stage| {
                let foreign = ListParams::default().labels("!app.kubernetes.io/managed-by");
                let leases = stage.leases().list(&foreign).await.unwrap();
                leases
                    .iter()
                    .map(ResourceExt::resource_version)
                    .collect::<Vec<_>>()
            };
            let before = versions(&stage).await;
            stage.write_object("controller", spec("controller")).await;
            let paused = json!({"streamName": "paused", "paused": {"reason": "test"}});
            stage
                .write_object("paused", serde_json::from_value(paused).unwrap())
                .await;
            let namespaced =
                ["pause", "crash-takeover"].map(|what| format!("--{what}-namespace={}", stage.ns.name()));
            stage.start(&[
                all_leases,
                "--delete-unused-leases-after=1s",
                &namespaced[0],
                &namespaced[1],
            ]);

            let status = stage.holder_is("controller", Some("a_1")).await;
            assert_eq!(condition(&status, READY), is("True", "ForeignLease"));
            let time = status.expiration_time.map(|time| time.0.to_string());
            assert_eq!(status.expires.unwrap(), time.as_deref().unwrap_or("within 10m"));
            let status = stage.says("paused", READY, "RequestRefused").await;
            assert!(status.condition(READY).unwrap().message.contains("another tool"));
            stage.operator().says("spec.paused is not followed").await;
            // One of ours, which expires later than those, is cleaned up.
            stage.instance("a").acquire("ours", Duration::from_secs(2)).await;
            stage.operator().says("deleted an unused Lease").await;
            eventually("our Lease is gone", async || {
                stage.ns.lease_if_any("ours").await.is_none()
            })
            .await;
            assert_eq!((before.len(), versions(&stage).await), (3, before));
        }
    }

    #[tokio::test]
    async fn status_lists_them_on_request_and_finds_them_by_their_real_names() {
        let stage = Stage::empty("foreign-status").await;
        stage.heartbeats().await;
        stage.elect(DOTTED, "a_1", 600).await;
        let run = async |line: &[&str]| output(&mut stage.ns.command(line)).await;
        run(&["status"]).await.assert(0, "Add --all-leases");
        let listed = run(&["status", "--all-leases", "-o", "name"]).await.stdout;
        assert!(listed.lines().count() == 1 && listed.contains(DOTTED), "{listed}");
        for verb in ["status", "history", "who"] {
            let shown = run(&[verb, DOTTED]).await.stdout;
            assert!(shown.contains("a_1"), "{shown}");
        }
        assert_eq!(
            run(&["wait", DOTTED, "--for=free", "--timeout=1s"]).await.code(),
            Some(1)
        );
        let advice = run(&["doctor", DOTTED]).await.stdout;
        assert!(
            advice.contains("another tool leads")
                && !advice.contains("watchdog")
                && !advice.contains("crashTakeover"),
            "{advice}"
        );
        // Commands that write do not guess the Lease.
        run(&["release", DOTTED, "--force", "--yes"])
            .await
            .assert(1, "add --exact-name");
        run(&["pause", DOTTED, "--exact-name", "--reason=test"])
            .await
            .assert(1, "another tool");

        let mut watch = Process::start(&mut stage.ns.command(&["status", "--all-leases", "--watch"]));
        watch.prints(DOTTED).await;
        stage.elect("later", "b_2", 600).await;
        assert!(watch.line().await.starts_with("later"));

        // A person may free the lock, but the Lease does not become ours by that.
        run(&["release", "later", "--force", "--yes"])
            .await
            .assert(0, "released the lock of b_2");
        let lease = stage.leases().get("later").await.unwrap();
        assert!(
            lease.labels().is_empty() && lease.annotations().is_empty(),
            "{lease:?}"
        );
        assert_eq!(lease.spec.unwrap().holder_identity.as_deref(), Some(""));
    }
}
