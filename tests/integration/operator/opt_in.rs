//! A namespace enables crash takeover and pauses by granting the operator the permissions. `make e2e` does that with the chart's role.

use k8s_openapi::api::rbac::v1::RoleBinding;
use leasewarden::crd::{CRASH_TAKEOVER, HELD, WORKING};
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use leasewarden_harness::eventually_within;

use super::{
    crash_takeover::mark,
    declared_pauses::paused,
    permissions::{bind, grant},
    serving::SERVES,
    *,
};

const OFFER: [&str; 2] = ["--opt-in-role=takeover", "--opt-in-service-account=home:operator"];
const REVIEWS: &str = "selfsubjectaccessreviews";
const ALL: [&str; 4] = ["list", "watch", "create", "update"];

impl Stage {
    fn user(&self) -> String {
        format!("operator-of-{}", self.ns.name())
    }

    /// Grants these verbs of the chart's role, and waits until the API server knows that.
    async fn opt_in(&self, verbs: &[&str]) {
        let rule = |verb: &&str| match *verb {
            "list" | "watch" => json!({"apiGroups": [""], "resources": ["pods"], "verbs": [verb]}),
            _ => json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": [verb]}),
        };
        bind(self, "opt-in", verbs.iter().map(rule).collect(), &self.user()).await;
        let resource = rule(&verbs[0])["resources"][0].as_str().unwrap().to_owned();
        let question = [
            "auth",
            "can-i",
            verbs[0],
            &resource,
            "--as",
            &self.user(),
            "-n",
            self.ns.name(),
        ];
        eventually("the binding works", async || {
            output(&mut kubectl(self.control_plane, &question))
                .await
                .stdout
                .trim()
                == "yes"
        })
        .await;
    }

    /// Starts an operator that has the permissions of a plain installation.
    async fn start_offering(&mut self, more: &[&str]) {
        grant(self, None, &self.user()).await;
        let (folder, kubeconfig) = kubeconfig_of(self.control_plane, &self.user());
        let args = [
            &["-n", self.ns.name(), "--events=false"],
            &OFFER[..],
            &SERVES,
            more,
        ]
        .concat();
        self.operator = Some(Program::operator(&kubeconfig, &args).keeping(folder));
    }

    /// A leader of `orders` that has crashed, and a pause of `returns`.
    async fn ask_for_both(&self) {
        self.lead_in("orders", 1).await;
        self.ended_pod("worker", &mark(1)).await;
        self.write_object("returns", paused("returns")).await;
    }

    async fn crash_is_ignored(&self, advice: &str) {
        let status = self.says("orders", CRASH_TAKEOVER, "NotEnabled").await;
        let message = &status.condition(CRASH_TAKEOVER).unwrap().message;
        assert!(message.contains(advice), "{message}");
        assert_eq!(condition(&status, READY), is("True", "UpToDate"));
        assert_eq!(condition(&status, WORKING), is("True", "Leading"));
        assert!(self.ns.is_held("orders").await);
    }

    async fn pause_is_ignored(&self, advice: &str) {
        self.ready_says("returns", "PauseNotEnabled", advice).await;
        assert!(self.ns.lease_if_any("returns").await.is_none());
    }

    fn command_to_opt_in(&self) -> String {
        let namespace = self.ns.name();
        format!(
            "kubectl create rolebinding leasewarden-opt-in --namespace {namespace} --clusterrole takeover --serviceaccount home:operator"
        )
    }
}

impl Program {
    /// How many requests it has sent for this resource.
    fn requests(&self, resource: &str) -> usize {
        let is_for_it = |event: &&Value| {
            event["operation"]
                .as_str()
                .is_some_and(|text| text.contains(resource))
        };
        self.events().iter().filter(is_for_it).count()
    }

    /// Checks that the readiness probe, the log and the alert see no refusal.
    async fn hides_refusals(&self) {
        let (_, probe) = self.get("/readyz").await;
        let (_, metrics) = self.get("/metrics").await;
        assert!(!probe.contains(" pods"), "{probe}");
        let log = self.stderr();
        assert!(
            !log.contains("(403): list pods") && !log.contains("(403): watch pods"),
            "{log}"
        );
        let is_refusal =
            |line: &&str| line.starts_with("leasewarden_request_failing") && line.contains("pods");
        assert_eq!(metrics.lines().find(is_refusal), None);
    }
}

#[tokio::test]
async fn the_permissions_enable_both_features() {
    let mut stage = Stage::empty("opt-in").await;
    stage.opt_in(&ALL).await;
    stage.ask_for_both().await;
    stage.lead_in("alive", 2).await;
    stage.instance("a").acquire("plain", HOUR).await;
    // The selector of another namespace's list does not apply.
    let listed = [
        "-n",
        "listed",
        "--crash-takeover-namespace=listed",
        "--crash-takeover-pod-selector=app=none",
    ];
    stage.start_offering(&listed).await;
    stage.says("orders", HELD, "LeaderCrashed").await;
    stage.says("returns", WORKING, "Paused").await;
    stage.says("alive", CRASH_TAKEOVER, "InEffect").await;
    let plain = stage.holder_is("plain", Some("a")).await;
    assert_eq!(plain.condition(CRASH_TAKEOVER), None);
    assert!(stage.ns.is_held("alive").await);
}

#[tokio::test]
async fn the_operators_own_namespace_needs_the_lists_whatever_the_permissions() {
    let mut stage = Stage::empty("opt-in-own").await;
    stage.ask_for_both().await;
    stage.start(&[
        OFFER[0],
        &format!("--opt-in-service-account={}:operator", stage.ns.name()),
    ]);
    stage.crash_is_ignored("operator.crashTakeover.namespaces").await;
    stage.pause_is_ignored("operator.pause.namespaces").await;
    assert_eq!(stage.operator().requests(REVIEWS), 0);
}

#[tokio::test]
async fn a_namespace_is_not_reviewed_unless_it_asks_for_an_unlisted_feature() {
    let (mut stage, plain) = (
        Stage::empty("opt-in-listed").await,
        Stage::empty("opt-in-plain").await,
    );
    plain.instance("a").acquire("orders", HOUR).await;
    stage.ask_for_both().await;
    let (crashes, pauses) = (
        stage.crash_option(),
        format!("--pause-namespace={}", stage.ns.name()),
    );
    stage.start(&[OFFER[0], OFFER[1], &crashes, &pauses, "-n", plain.ns.name()]);
    plain.holder_is("orders", Some("a")).await;
    stage.says("orders", HELD, "LeaderCrashed").await;
    stage.says("returns", WORKING, "Paused").await;
    assert_eq!(stage.operator().requests(REVIEWS), 0);
}

#[tokio::test]
async fn a_new_operator_changes_no_condition_before_its_review_is_answered() {
    let mut stage = Stage::empty("opt-in-restart").await;
    stage.ask_for_both().await;
    stage.start_offering(&[]).await;
    let command = stage.command_to_opt_in();
    stage.crash_is_ignored(&command).await;
    stage.pause_is_ignored(&command).await;

    let proxy = stage.ns.proxy();
    let reviews = proxy.rule(Match::post(REVIEWS), Fault::Hold);
    stage.start_behind(&proxy, &OFFER);
    reviews.wait_fired(1, LIMIT).await.unwrap();
    // This pause has no earlier condition to keep.
    stage.write_object("later", paused("later")).await;
    stage
        .ready_says("later", "Pausing", "checking its permissions")
        .await;
    stage.crash_is_ignored(&command).await;
    stage.pause_is_ignored(&command).await;
    // Behind the proxy, the operator has all permissions.
    proxy.clear_rules();
    stage.says("orders", HELD, "LeaderCrashed").await;
    stage.says("returns", WORKING, "Paused").await;
}

#[tokio::test]
async fn pods_that_cannot_be_listed_affect_only_their_own_namespace() {
    let (mut stage, hanging, refusing) = tokio::join!(
        Stage::empty("opt-in-healthy"),
        Stage::empty("opt-in-hanging"),
        Stage::empty("opt-in-refusing")
    );
    let proxy = stage.ns.proxy();
    let pods = |stage: &Stage| Match::get(format!("/namespaces/{}/pods", stage.ns.name()));
    let hangs = proxy.rule(pods(&hanging), Fault::Hold);
    proxy.rule(
        pods(&refusing),
        Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden")),
    );
    for other in [&hanging, &refusing] {
        other.lead_in("orders", 1).await;
    }
    let others = ["-n", hanging.ns.name(), "-n", refusing.ns.name()];
    stage.start_behind(&proxy, &[&OFFER[..], &SERVES, &others].concat());
    hangs.wait_fired(1, LIMIT).await.unwrap();
    refusing.says("orders", CRASH_TAKEOVER, "RequestRefused").await;
    stage.stay_held(&[]).await;
    stage.operator().hides_refusals().await;
}

/// An API server allows 100 requests on one connection. A watch is one of them for as long as it lasts.
#[tokio::test]
async fn hundreds_of_watches_leave_room_for_other_requests() {
    let mut stage = Stage::empty("opt-in-watches").await;
    let names: Vec<_> = (0..80).map(|n| format!("absent-{n}")).collect();
    let names = names.join(",");
    stage.start(&[
        "-n",
        &names,
        "--crash-takeover-namespace",
        &names,
        &stage.crash_option(),
    ]);
    let operator = stage.operator.as_ref().unwrap();
    eventually("all watches have begun", async || {
        operator.requests("watch ") >= 3 * 81
    })
    .await;
    stage.stay_held(&[]).await;
    let log = stage.operator().stderr();
    assert!(!log.contains("no reply within"), "{log}");
}

#[tokio::test]
async fn an_offer_that_cannot_be_printed_as_a_command_is_refused() {
    let mut stage = Stage::empty("opt-in-usage").await;
    for args in [
        &OFFER[..1],
        &OFFER[1..],
        &[OFFER[0], "--opt-in-service-account=operator"],
        &["--opt-in-role=a; b", OFFER[1]],
    ] {
        stage.start(args);
        assert_eq!(stage.operator().ends().await.code(), Some(2), "{args:?}");
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn reviews_that_keep_failing_are_shown_and_enable_nothing() {
        let mut stage = Stage::empty("opt-in-no-reviews").await;
        stage.ask_for_both().await;
        let proxy = stage.ns.proxy();
        let forbidden = Canned::status(StatusCode::FORBIDDEN, "Forbidden");
        let reviews = proxy.rule(Match::post(REVIEWS), Fault::Respond(forbidden));
        stage.start_behind(&proxy, &[OFFER, SERVES].concat());
        stage.says("orders", CRASH_TAKEOVER, "RequestRefused").await;
        stage
            .ready_says("returns", "RequestRefused", "access reviews fail")
            .await;
        stage
            .operator()
            .says("(403): create selfsubjectaccessreviews")
            .await;
        let (_, probe) = stage.operator().get("/readyz").await;
        assert!(!probe.contains(REVIEWS), "{probe}");
        assert!(stage.ns.is_held("orders").await);
        reviews.remove();
        stage.says("orders", HELD, "LeaderCrashed").await;
    }

    #[tokio::test]
    async fn a_binding_takes_effect_without_a_restart_and_ends_quietly() {
        let mut stage = Stage::empty("opt-in-late").await;
        stage.ask_for_both().await;
        stage.start_offering(&[]).await;
        let command = stage.command_to_opt_in();
        stage.crash_is_ignored(&command).await;
        stage.pause_is_ignored(&command).await;

        stage.opt_in(&ALL).await;
        stage.says("orders", HELD, "LeaderCrashed").await;
        stage.says("returns", WORKING, "Paused").await;
        stage.lead_in("orders", 2).await;
        stage.says("orders", CRASH_TAKEOVER, "InEffect").await;

        let bindings = stage.ns.api::<RoleBinding>();
        bindings.delete("opt-in", &Default::default()).await.unwrap();
        stage.says("orders", CRASH_TAKEOVER, "NotEnabled").await;
        stage.ended_pod("worker", &mark(2)).await;
        stage.set_paused("returns", None).await.unwrap();
        stage.ready_says("returns", "PauseNotEnabled", &command).await;

        let operator = stage.operator.as_ref().unwrap();
        let signs = || {
            (
                operator.requests("pods"),
                operator.stderr().matches("permission").count(),
            )
        };
        let (before, reviews) = (signs(), operator.requests(REVIEWS));
        let is_reviewed = async || operator.requests(REVIEWS) >= reviews + 2;
        eventually_within(2 * LIMIT, "two more reviews", is_reviewed).await;
        assert_eq!(signs(), before);
        operator.hides_refusals().await;
        assert!(stage.ns.is_held("orders").await && stage.ns.is_held("returns").await);
    }

    #[tokio::test]
    async fn without_one_permission_nothing_is_written_and_the_command_is_shown() {
        let lacks = async |missing| {
            let mut stage = Stage::empty("opt-in-partly").await;
            let verbs: Vec<_> = ALL.into_iter().filter(|verb| *verb != missing).collect();
            stage.opt_in(&verbs).await;
            stage.ask_for_both().await;
            stage.start_offering(&[]).await;
            let command = stage.command_to_opt_in();
            stage.crash_is_ignored(&command).await;
            stage.pause_is_ignored(&command).await;
            for stream in ["orders", "returns"] {
                let said = stage.cli(&["doctor", stream]).await;
                assert_eq!(said.matches(&command).count(), 1, "{said}");
            }
            assert_eq!(stage.operator().requests("pods"), 0);
            stage.operator().hides_refusals().await;
        };
        futures_util::future::join_all(ALL.map(lacks)).await;
    }

    #[tokio::test]
    async fn the_role_of_one_list_does_not_enable_the_other_feature() {
        let mut stage = Stage::empty("opt-in-crash-list").await;
        stage.opt_in(&["list", "watch", "update"]).await;
        stage.ask_for_both().await;
        stage.start_offering(&[&stage.crash_option()]).await;
        stage.says("orders", HELD, "LeaderCrashed").await;
        stage.pause_is_ignored(&stage.command_to_opt_in()).await;

        let mut stage = Stage::empty("opt-in-pause-list").await;
        stage.opt_in(&["create", "update"]).await;
        stage.ask_for_both().await;
        stage
            .start_offering(&[&format!("--pause-namespace={}", stage.ns.name())])
            .await;
        stage.says("returns", WORKING, "Paused").await;
        stage.crash_is_ignored(&stage.command_to_opt_in()).await;
    }
}
