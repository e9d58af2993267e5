//! The probes of `run` and `serve`: both are unready while a permission has been missing since their start.

use std::process::Command;

use http::StatusCode;
use k8s_openapi::api::rbac::v1::Role;
use kube::api::{DeleteParams, Patch, PatchParams};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match};
use leasewarden_harness::{
    Standstill,
    http::{Reply, Request, Streaming, get, post},
};
use serde_json::{Value, json};

use crate::support::*;

const RUN: &[&str] = &["run", "orders", "--restart", "--ttl=9s"];
const SERVE: &[&str] = &["serve", "--listen=127.0.0.1:0"];
const NOT_READY: &str = "not ready, because this process could not";

/// A namespace whose commands run as the user `app`, behind a proxy.
struct Team {
    ns: Namespace,
    proxy: FaultProxy,
}

impl Team {
    async fn new(name: &str, rules: Value) -> Self {
        let mut ns = Namespace::new(name).await;
        ns.config = ns.user("app", &["list"]).await;
        let proxy = ns.behind_proxy();
        let team = Self { ns, proxy };
        team.grant(rules).await;
        team
    }

    /// Replaces the rules of the user's Role.
    async fn grant(&self, rules: Value) {
        let (roles, patch) = (self.ns.api::<Role>(), Patch::Merge(json!({"rules": rules})));
        roles.patch("app", &PatchParams::default(), &patch).await.unwrap();
    }

    fn command(&self, line: &[&str], options: &[&str]) -> Command {
        let mut command = self.ns.command(line);
        command.args(options).arg("--log-format=json");
        if options.iter().any(|option| option.starts_with("--store")) {
            command.env_remove("LEASEWARDEN_NAMESPACE");
        }
        if line == RUN {
            command.args(["--", "sleep", "3600"]);
        }
        command
            .env("POD_NAME", "shop")
            .env("POD_NAMESPACE", self.ns.name());
        command
    }

    async fn start(&self, line: &[&str], options: &[&str]) -> Probed {
        let options = [options, &["--metrics-bind-address=127.0.0.1:0"]].concat();
        let process = Process::start(&mut self.command(line, &options));
        let address = eventually("it serves the probes", async || {
            let mut events = process.events().into_iter();
            events.find(|event| event["pages"] == "metrics and probes")
        })
        .await;
        let url = format!("http://{}", address["address"].as_str().unwrap());
        Probed { process, url }
    }
}

struct Probed {
    process: Process,
    url: String,
}

impl Probed {
    async fn get(&self, path: &str) -> Reply {
        get(&format!("{}{path}", self.url)).await
    }

    /// A client of `serve` that asks for the stream with the name of this kind of work.
    async fn asks(&self, kind: &str, options: Value) -> Streaming {
        let url = format!("http://{}/v1/streams/{kind}/lead", self.process.address().await);
        let request = Request::new("POST", &url).header("Leasewarden-Kind", kind);
        request.body(options.to_string()).open().await.unwrap()
    }

    async fn gets_ready(&self) {
        eventually("it is ready", async || match self.get("/readyz").await {
            reply if reply.status == 200 => Ok(()),
            reply => Err(reply),
        })
        .await;
    }

    /// The log and the probe both say this.
    async fn is_denied(&self, text: &str) {
        self.is_unready(text, text).await;
    }

    /// Only the log says this, because anybody may ask the probe.
    async fn cannot_label(&self, text: &str) {
        self.is_unready(text, "cannot label this Pod").await;
        assert!(!self.get("/readyz").await.body.contains(text));
    }

    async fn is_unready(&self, text: &str, shown: &str) {
        eventually(("it is denied", text), async || {
            let (reply, log) = (self.get("/readyz").await, self.process.stderr());
            let is_logged = log
                .lines()
                .any(|line| line.contains(NOT_READY) && line.contains(text));
            let is_shown = reply.status == 503 && reply.body.contains(shown);
            (is_logged && is_shown).then_some(()).ok_or((reply, log))
        })
        .await;
        assert_eq!(self.get("/healthz").await.status, 200);
    }
}

/// Skips lines until one has this text. The client must not lead before that.
async fn hears(client: &mut Streaming, text: &str) {
    loop {
        let line = client.line().await.expect(text);
        if line.contains(text) {
            return;
        }
        assert!(line.contains("waiting"), "{line}");
    }
}

fn leases(verbs: &[&str], names: &[&str]) -> Value {
    json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs, "resourceNames": names})
}

fn worker() -> Value {
    leases(&["get", "create", "update", "list", "watch"], &[])
}

#[tokio::test]
async fn a_server_is_ready_if_it_may_use_any_lease() {
    let everything =
        json!({"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"], "resourceNames": ["orders"]});
    for rules in [
        json!([leases(&["get", "update"], &[])]),
        json!([leases(&["get", "update"], &["orders"])]),
        json!([leases(&["get", "create"], &[]), leases(&["update"], &["orders"])]),
        json!([everything]),
    ] {
        let team = Team::new("ready-names", rules).await;
        let server = team.start(SERVE, &[]).await;
        server.gets_ready().await;
        assert!(
            team.proxy
                .count(|seen| seen.status() == Some(StatusCode::CREATED))
                >= 2
        );
    }
}

#[tokio::test]
async fn a_server_is_unready_if_no_rule_is_about_leases_or_its_role_is_gone() {
    let other =
        json!({"apiGroups": [""], "resources": ["configmaps"], "verbs": ["*"], "resourceNames": ["orders"]});
    let team = Team::new("ready-nothing", json!([other, leases(&["get"], &["orders"])])).await;
    team.start(SERVE, &[]).await.is_denied(": update leases").await;
    // The list of rules then has an error, but is complete.
    let roles = team.ns.api::<Role>();
    roles.delete("app", &DeleteParams::default()).await.unwrap();
    team.start(SERVE, &[])
        .await
        .is_denied(": get, update leases")
        .await;
}

#[tokio::test]
async fn a_server_without_a_role_is_unready_although_a_webhook_cannot_list_its_rules() {
    let team = Team::new("ready-webhook", json!([])).await;
    let lists = |rules: Value| {
        let review = json!({"status": {"resourceRules": rules, "incomplete": true}}).to_string();
        let answer = Fault::Respond(Canned::plain(StatusCode::CREATED, &review));
        team.proxy.clear_rules();
        team.proxy.rule(Match::post("selfsubjectrulesreviews"), answer);
    };
    lists(Value::Null);
    let server = team.start(SERVE, &[]).await;
    server.is_denied(": get, update leases").await;
    lists(json!([leases(&["get", "update"], &["orders"])]));
    server.gets_ready().await;
}

#[tokio::test]
async fn other_stores_are_ready_at_once_and_run_without_probes_checks_nothing() {
    let team = Team::new("ready-free", json!([worker()])).await;
    for line in [RUN, SERVE] {
        let probed = team.start(line, &["--store=local:locks.db"]).await;
        assert_eq!(probed.get("/readyz").await.status, 200);
    }
    let run = Process::start(&mut team.command(RUN, &[]));
    run.logs("this process leads").await;
    assert_eq!(team.proxy.count(|seen| seen.path.contains("reviews")), 0);
}

#[tokio::test]
async fn the_address_for_probes_needs_no_token_and_reaches_no_lock() {
    let team = Team::new("ready-port", json!([worker()])).await;
    std::fs::write(team.ns.folder().join("token"), "secret").unwrap();
    let server = team.start(SERVE, &["--token-file=token"]).await;
    server.gets_ready().await;
    let metrics = server.get("/metrics").await;
    assert!(
        metrics.status == 200 && metrics.body.ends_with("# EOF\n"),
        "{metrics:?}"
    );
    for path in [
        "/v1/streams/orders",
        "/leader/orders",
        "/is-leader/orders",
        "/openapi.json",
    ] {
        assert_eq!(server.get(path).await.status, 404, "{path}");
    }
    let acquire = format!("{}/v1/streams/orders/acquire", server.url);
    assert_eq!(post(&acquire, r#"{"instance": "a"}"#).await.status, 404);

    let taken = server.url.trim_start_matches("http://");
    let option = format!("--metrics-bind-address={taken}");
    let refused = output(&mut team.command(SERVE, &[&option])).await;
    refused.assert(1, "Choose another address with --metrics-bind-address");
    // A Pod may set the variable for its `run`.
    let mut beside_run = team.command(SERVE, &[]);
    let beside_run = Process::start(beside_run.env("LEASEWARDEN_METRICS_BIND_ADDRESS", taken));
    let health = format!("http://{}/healthz", beside_run.address().await);
    assert_eq!(get(&health).await.status, 200);
}

#[tokio::test]
async fn a_process_is_unready_until_its_credentials_have_worked() {
    let team = Team::new("ready-token", json!([worker()])).await;
    let answer = Fault::Respond(Canned::status(StatusCode::UNAUTHORIZED, "Unauthorized"));
    let rejection = team.proxy.rule(Match::any(), answer);
    let both = [team.start(RUN, &[]).await, team.start(SERVE, &[]).await];
    for one in &both {
        one.is_denied("credentials (401)").await;
    }
    let labels = team
        .start(SERVE, &["--label-leader", "--store=local:locks.db"])
        .await;
    labels.cannot_label("credentials (401)").await;
    rejection.remove();
    for one in &both {
        one.gets_ready().await;
    }
}

#[tokio::test]
async fn only_in_a_pod_does_a_401_say_to_replace_the_pod() {
    let team = Team::new("ready-401", json!([worker()])).await;
    let answer = Fault::Respond(Canned::status(StatusCode::UNAUTHORIZED, "Unauthorized"));
    team.proxy.rule(Match::any(), answer);
    for host in ["127.0.0.1", ""] {
        let run = Process::start(team.command(RUN, &[]).env("KUBERNETES_SERVICE_HOST", host));
        run.logs("(401)").await;
        assert_eq!(run.stderr().contains("replace the Pod"), !host.is_empty());
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_standby_without_update_is_unready_until_the_grant_and_then_stays_ready() {
        let team = Team::new("ready-grant", json!([leases(&["get", "create", "patch"], &[])])).await;
        let admin = ControlPlane::shared().await.kube_config();
        granted(&team.ns.locks_with(admin), "orders", "old", secs(3600)).await;
        let both = [team.start(RUN, &[]).await, team.start(SERVE, &[]).await];
        for one in &both {
            one.is_denied("missing permission: update leases").await;
            one.is_denied("kubectl create role").await;
        }
        let on_the_port_of_the_locks = format!("http://{}/readyz", both[1].process.address().await);
        assert_eq!(get(&on_the_port_of_the_locks).await.status, 503);

        team.grant(json!([worker()])).await;
        for one in &both {
            one.gets_ready().await;
        }
        for fault in [
            Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden")),
            Fault::Cut,
        ] {
            team.proxy.clear_rules();
            let rule = team.proxy.rule(Match::any(), fault);
            team.proxy.cut_connections();
            rule.wait_fired(3, LIMIT).await.unwrap();
            for one in &both {
                assert_eq!(one.get("/readyz").await.status, 200);
            }
        }
    }

    #[tokio::test]
    async fn only_jobs_and_plain_locks_compete_until_the_process_can_patch_its_own_pod() {
        let team = Team::new("ready-label", json!([worker()])).await;
        let both = [
            team.start(RUN, &["--label-leader"]).await,
            team.start(SERVE, &["--label-leader", "--store=local:locks.db"])
                .await,
        ];
        let mut service = both[1].asks("service", json!({})).await;
        let without_probes =
            Process::start(&mut team.command(RUN, &["--label-leader", "--store=local:own.db"]));
        for one in &both {
            one.cannot_label("cannot patch resource").await;
        }
        let mut limited = both[1].asks("service", json!({"wait_ms": 0})).await;
        let mut job = team.command(&["run", "orders", "--label-leader", "--no-wait"], &[]);
        let mut job = Process::start(job.args(["--", "echo", "ran"]));
        for kind in ["job", "lock"] {
            hears(&mut both[1].asks(kind, json!({})).await, "leading").await;
        }
        hears(&mut service, "cannot patch resource").await;
        hears(&mut limited, "action-required").await;
        // The stream is free, because the first `run` does not compete.
        job.prints("ran").await;
        assert!(!both[1].process.stderr().contains("a Service can select"));
        for run in [&both[0].process, &without_probes] {
            let log = run.stderr();
            assert!(
                !log.contains("this process leads") && !log.contains("a Service can select"),
                "{log}"
            );
        }

        let patch =
            json!({"apiGroups": [""], "resources": ["pods"], "verbs": ["patch"], "resourceNames": ["shop"]});
        team.grant(json!([worker(), patch])).await;
        for one in &both {
            one.cannot_label("Check the variables POD_NAME").await;
        }
        team.ns.create_pod(json!({"name": "shop"})).await;
        for one in &both {
            one.gets_ready().await;
        }
        hears(&mut service, "leading").await;
        for run in [&both[0].process, &without_probes] {
            run.logs("this process leads").await;
        }
    }

    #[tokio::test]
    async fn a_policy_that_refuses_the_label_keeps_the_pod_unready() {
        let team = Team::new("ready-policy", json!([worker()])).await;
        for status in [StatusCode::BAD_REQUEST, StatusCode::UNPROCESSABLE_ENTITY] {
            team.proxy.clear_rules();
            team.proxy.rule(
                Match::any().path("/pods/"),
                Fault::Respond(Canned::status(status, "Invalid")),
            );
            team.start(RUN, &["--label-leader"])
                .await
                .cannot_label("refused the request")
                .await;
        }
        let mut limited = team.command(&["run", "orders", "--label-leader", "--wait=2s"], &[]);
        let standstill = Standstill::watch();
        let refused = output(limited.args(["--", "true"])).await;
        let is_named =
            refused.code() == Some(69) && refused.stderr.contains("cannot lead orders: no service competes");
        assert!(
            is_named || standstill.excuses("the check had no answer within the wait"),
            "{refused}"
        );
    }
}
