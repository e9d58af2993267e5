//! The operator holds the pause that `spec.paused` asks for.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use leasewarden::{
    LeaderElector,
    crd::WORKING,
    election::{DeploymentMode, LeaderElectionCoordinator},
};
use leasewarden_harness::{eventually_within, output_within};

use super::{
    permissions::{bind, grant},
    *,
};

const PATIENCE: Duration = Duration::from_secs(200);

impl Stage {
    fn start_pausing(&mut self) {
        let option = format!("--pause-namespace={}", self.ns.name());
        self.start(&[&option]);
    }

    /// A replica, and how often its work has started.
    fn worker(&self, stream: &str, prefix: Option<&str>) -> (LeaderElectionCoordinator, Arc<AtomicUsize>) {
        let mut locks = LeaseLockService::builder(self.control_plane.kube_config()).namespace(self.ns.name());
        if let Some(prefix) = prefix {
            locks = locks.name_prefix(prefix);
        }
        let elector = LeaderElector::new(locks.build().unwrap()).ttl(Ttl::from_secs(600).unwrap());
        let (coordinator, starts) = (
            LeaderElectionCoordinator::new(elector),
            Arc::<AtomicUsize>::default(),
        );
        let counter = starts.clone();
        let work = move |leadership: leasewarden::Leadership| {
            counter.fetch_add(1, SeqCst);
            async move { leadership.stop_requested().await }
        };
        coordinator
            .register(stream, DeploymentMode::SingleLeader, work)
            .unwrap();
        coordinator.start_all().unwrap();
        (coordinator, starts)
    }

    pub(super) async fn set_paused(
        &self,
        name: &str,
        reason: Option<&str>,
    ) -> kube::Result<ChangeStreamLeader> {
        let patch = json!({"spec": {"paused": reason.map(|reason| json!({"reason": reason}))}});
        self.objects()
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
    }

    async fn command(&self, line: &[&str], code: i32, text: &str) {
        output_within(PATIENCE, self.ns.command(line).env("USER", "kim"))
            .await
            .assert(code, text);
    }

    /// Waits until `Ready` is false for this reason, and both it and WHY have this text.
    pub(super) async fn ready_says(&self, name: &str, reason: &str, text: &str) {
        eventually_within(PATIENCE, (name, reason, text), async || {
            let status = self.objects().get(name).await.unwrap().status.unwrap_or_default();
            let why = status.condition(WORKING).map_or("", |working| &working.message);
            let fits = status.condition(READY).is_some_and(|ready| {
                (ready.status == "False" && ready.reason == reason)
                    && (ready.message.contains(text) && why.contains(&ready.message))
            });
            if fits { Ok(()) } else { Err(format!("{status:#?}")) }
        })
        .await;
    }
}

pub(super) fn paused(stream: &str) -> ChangeStreamLeaderSpec {
    let mut spec = spec(stream);
    spec.paused = Some(leasewarden::crd::Pause::new("migration"));
    spec
}

#[tokio::test]
async fn it_stops_a_leader_with_any_name_and_follows_the_field() {
    let mut stage = Stage::empty("declared").await;
    stage.start_pausing();
    let stream = r"Orders, a=b \ ü";
    let (_worker, starts) = stage.worker(stream, Some("shop"));
    let name = eventually("it is discovered", async || {
        let objects = stage.objects().list(&Default::default()).await.unwrap();
        objects.items.into_iter().next()?.metadata.name
    })
    .await;
    stage.says(&name, WORKING, "Leading").await;
    for reason in ["", " ", "\u{2003}", "a\nb", &"ü".repeat(251)] {
        assert!(stage.set_paused(&name, Some(reason)).await.is_err(), "{reason:?}");
    }
    // YAML's `reason: >` ends the text with a line break.
    let error = stage.set_paused(&name, Some("migration\n")).await.unwrap_err();
    assert!(error.to_string().contains("must be one line"), "{error}");
    for reason in ["migration", "ticket (7)"] {
        stage.set_paused(&name, Some(reason)).await.unwrap();
        let status = stage
            .holder_is(&name, Some(&format!("paused: {reason} (spec.paused)")))
            .await;
        assert_eq!(condition(&status, WORKING), is("False", "Paused"));
        stage.says(&name, READY, "UpToDate").await;
    }
    // A standby that was starved for seconds may have won once, before the first pause.
    let before = starts.load(SeqCst);
    stage.set_paused(&name, Some("third")).await.unwrap();
    let status = stage.holder_is(&name, Some("paused: third (spec.paused)")).await;
    assert_eq!(
        status.history[0].holder_identity,
        "paused: ticket (7) (spec.paused)"
    );
    assert_eq!(starts.load(SeqCst), before);
    stage.set_paused(&name, None).await.unwrap();
    eventually("it works again", async || starts.load(SeqCst) > before).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_condition_says_what_keeps_it_from_pausing() {
        let mut stage = Stage::empty("declared-refused").await;
        let (namespace, user) = (
            stage.ns.name().to_owned(),
            format!("operator-of-{}", stage.ns.name()),
        );
        grant(&stage, None, &user).await;
        let (_folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);
        let deaf = stage.instance("deaf");
        deaf.acquire("orders", Duration::from_secs(3600)).await;
        stage.write_object("orders", paused("orders")).await;
        let mut foreign = paused("other");
        foreign.lease_name = Some("kube-scheduler".to_owned());
        stage.write_object("other", foreign).await;
        let mut misspelt = paused("ordres");
        misspelt.lease_name = Some("orders".to_owned());
        stage.write_object("ordres", misspelt).await;

        let operator = Program::operator(&kubeconfig, &["--namespace", &namespace]);
        stage
            .ready_says("orders", "PauseNotEnabled", "operator.pause.namespaces")
            .await;
        stage
            .ready_says("ordres", "LeaseConflict", "spec.paused is not in effect")
            .await;
        drop(operator);
        stage.operator = Some(Program::operator(
            &kubeconfig,
            &["--namespace", &namespace, "--pause-namespace", &namespace],
        ));
        stage.ready_says("orders", "RequestRefused", "create").await;
        stage.ready_says("other", "RequestRefused", "leaseName").await;
        let rule = json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create", "update"]});
        bind(&stage, "pause", vec![rule], &user).await;
        stage
            .ready_says("orders", "LeaderDoesNotStop", "deaf has not handed over")
            .await;
        let cell = stage.shows("Leading", "spec.paused is not in effect").await;
        assert!(
            cell("WHY").contains("Role lists Leases by name"),
            "{}",
            cell("WHY")
        );
        stage
            .command(&["status", "orders", "-ojson"], 0, "is not in effect")
            .await;
        deaf.release("orders").await;
        stage.says("orders", WORKING, "Paused").await;
        let status = stage.says("orders", READY, "UpToDate").await;
        assert_eq!(
            status.condition(WORKING).unwrap().message,
            "The stream is paused: migration (spec.paused)."
        );

        stage.operator = None;
        stage
            .command(&["resume", "orders", "--force"], 0, "is resumed")
            .await;
    }

    #[tokio::test]
    async fn the_steps_of_the_guide_start_no_work_in_a_new_cluster() {
        let mut stage = Stage::empty("declared-new").await;
        let guide = include_str!("../../../docs/spread.md")
            .split_once("## Pause from Git")
            .unwrap()
            .1;
        let manifest = guide
            .split_once("```yaml\n")
            .unwrap()
            .1
            .split_once("```")
            .unwrap()
            .0;
        std::fs::write(stage.ns.folder().join("orders.yaml"), manifest).unwrap();
        let kubectl = async |stage: &Stage, start: &str| {
            let line = guide.lines().find(|line| line.starts_with(start)).unwrap();
            let mut kubectl = stage.control_plane.kubectl();
            kubectl
                .args(line.split(' ').skip(1))
                .args(["--namespace", stage.ns.name()]);
            output_within(PATIENCE, kubectl.current_dir(stage.ns.folder()))
                .await
                .assert(0, "");
        };
        stage.start_pausing();
        kubectl(&stage, "kubectl apply -f orders.yaml").await;
        kubectl(&stage, "kubectl wait").await;
        let status = stage.objects().get("orders").await.unwrap().status.unwrap();
        assert_eq!(condition(&status, WORKING), is("False", "Paused"));
        stage
            .command(&["run", "orders", "--no-wait", "--", "true"], 75, "")
            .await;

        // The pause lasts without the operator, which later finds that nobody wants it any more.
        stage.operator = None;
        stage
            .objects()
            .delete("orders", &Default::default())
            .await
            .unwrap();
        stage
            .command(&["resume", "orders"], 1, "Remove spec.paused")
            .await;
        stage.start_pausing();
        stage.command(&["run", "orders", "--", "true"], 0, "").await;
    }

    #[tokio::test]
    async fn it_never_ends_the_pause_of_a_person() {
        let mut stage = Stage::empty("declared-person").await;
        stage.start_pausing();
        let (own, kims) = (
            Some("paused: migration (spec.paused)"),
            Some("paused: migration (kim)"),
        );
        let pause = ["pause", "orders", "--reason=migration", "--for=1h"];
        // As a copy of a discovered object has them.
        let mut copy = ChangeStreamLeader::new("orders", paused("orders"));
        let labels =
            json!({"app.kubernetes.io/managed-by": "leasewarden", "leasewarden.dev/discovered": "true"});
        copy.metadata.labels = serde_json::from_value(labels).unwrap();
        stage
            .objects()
            .create(&PostParams::default(), &copy)
            .await
            .unwrap();
        stage.holder_is("orders", own).await;
        stage
            .command(&pause, 1, "until somebody removes spec.paused")
            .await;
        stage.set_paused("orders", None).await.unwrap();
        stage.holder_is("orders", None).await;

        stage.command(&pause, 0, "is paused").await;
        stage.holder_is("orders", kims).await;
        for reason in [Some("again"), None] {
            let generation = stage
                .set_paused("orders", reason)
                .await
                .unwrap()
                .metadata
                .generation;
            stage
                .status("orders", |status| status.observed_generation == generation)
                .await;
        }
        // By the end of this other pause, the operator has had time to do harm.
        stage.write_object("other", paused("other")).await;
        stage.holder_is("other", own).await;
        stage.set_paused("other", None).await.unwrap();
        stage.holder_is("other", None).await;
        stage.command(&["who", "orders"], 1, "migration (kim)").await;

        stage.set_paused("orders", Some("migration")).await.unwrap();
        stage.command(&["resume", "orders"], 0, "is resumed").await;
        stage.holder_is("orders", own).await;
    }
}
