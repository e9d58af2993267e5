//! What the dashboard learns from each store. These tests read the page's data, and need no browser.

use std::path::Path;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{
    Api,
    api::{Patch, PatchParams},
};
use leasewarden::{
    crd::{self, ChangeStreamLeader},
    stores::{MongoLockService, RedisLockService},
};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use leasewarden_harness::{Mongo, Redis};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::{PROGRAM, Store, eventually};

fn term(view: &Value, nth: usize) -> &Value {
    &view["streams"][0]["terms"][nth]
}

async fn follows_renewals_and_takeovers(store: Store) {
    store.lead_for("orders", "a_1", 1000).await;
    let dashboard = store.dashboard(&[]).await;
    let expiry = |view: &Value| view["streams"][0]["expiresAt"].as_i64();
    let first = dashboard.view("", |view| term(view, 0)["holder"] == "a_1").await;
    store.lead_for("orders", "a_1", 2000).await;
    dashboard.view("", |view| expiry(view) > expiry(&first)).await;

    store.release("orders", "a_1").await;
    let view = dashboard.view("", |view| view["counts"]["no-leader"] == 1).await;
    assert!(term(&view, 0)["ended"].is_string(), "{view}");
    let token = store.lead("orders", "b_2").await;
    let view = dashboard.view("", |view| term(view, 0)["token"] == *token).await;
    assert_eq!(view["counts"], json!({"moved": 1}));
    assert_eq!(term(&view, 1)["holder"], "a_1");
    assert_eq!(view["loads"][0]["name"], "b");
}

#[tokio::test]
async fn it_follows_leases_and_only_reads() {
    let (store, proxy) = Store::leases().await;
    follows_renewals_and_takeovers(store).await;
    assert_eq!(proxy.count(|request| request.method != "GET"), 0);
}

#[tokio::test]
async fn it_follows_a_file() {
    follows_renewals_and_takeovers(Store::file()).await;
}

#[tokio::test]
async fn it_follows_redis() {
    let redis = Redis::start("").await;
    let url = redis.url();
    follows_renewals_and_takeovers(Store::new(RedisLockService::new(&url).unwrap(), &url, redis)).await;
}

#[tokio::test]
async fn it_follows_mongodb() {
    let mongo = Mongo::replica_set().await;
    let url = mongo.url.clone();
    follows_renewals_and_takeovers(Store::new(MongoLockService::new(&url).unwrap(), &url, mongo)).await;
}

#[tokio::test]
async fn the_time_line_begins_with_the_history_of_the_operator() {
    let plane = ControlPlane::shared().await;
    let (client, definition) = (plane.client().unwrap(), crd::definition());
    let name = definition.metadata.name.clone().unwrap();
    let params = PatchParams::apply("leasewarden-tests").force();
    let definitions = Api::<CustomResourceDefinition>::all(client.clone());
    definitions
        .patch(&name, &params, &Patch::Apply(&definition))
        .await
        .unwrap();
    let (store, _proxy) = Store::leases().await;
    let options = [
        "--leader-election=false",
        "--metrics-bind-address=",
        "--health-probe-bind-address=",
    ];
    let objects = Api::<ChangeStreamLeader>::namespaced(client, &store.namespace);
    eventually(async || objects.list(&Default::default()).await).await;
    let _operator = store.command(&["operator"]).args(options).spawn().unwrap();
    let shows = async |holder: Option<&str>| {
        eventually(async || {
            let status = objects.get("orders").await.ok().and_then(|object| object.status);
            let is_shown = status.is_some_and(|status| status.holder_identity.as_deref() == holder);
            is_shown.then_some(()).ok_or("not shown by the operator")
        })
        .await;
    };
    store.lead("orders", "a").await;
    shows(Some("a")).await;
    store.release("orders", "a").await;
    shows(None).await;
    store.lead("orders", "b").await;
    shows(Some("b")).await;

    let dashboard = store.dashboard(&[]).await;
    let view = dashboard.view("", |view| term(view, 1)["holder"] == "a").await;
    assert_eq!(term(&view, 1)["ended"], "Released");
}

#[tokio::test]
async fn a_silent_api_server_makes_it_stale() {
    let (store, proxy) = Store::leases().await;
    store.lead("orders", "a").await;
    let dashboard = store.dashboard(&[]).await;
    dashboard.view("", |view| view["total"] == 1).await;
    proxy.rule(Match::any(), Fault::Hold);
    let view = dashboard.view("", |view| view["problem"].is_string()).await;
    assert_eq!(term(&view, 0)["holder"], "a");
    proxy.clear_rules();
    dashboard.view("", |view| view["problem"].is_null()).await;
}

#[tokio::test]
async fn without_the_permission_to_watch_it_says_so() {
    let (store, proxy) = Store::leases().await;
    let refusal = Canned::status(StatusCode::FORBIDDEN, "Forbidden");
    proxy.rule(Match::watch("/leases"), Fault::Respond(refusal));
    let dashboard = store.dashboard(&[]).await;
    dashboard
        .view("", |view| {
            view["problem"]
                .as_str()
                .is_some_and(|text| text.contains("missing permission"))
        })
        .await;
}

/// Runs a line in bash, and returns its output. On a busy machine, a request of the command may run out of time.
async fn paste(line: &str) -> String {
    eventually(async || {
        let mut bash = Command::new("bash");
        bash.env_remove("LEASEWARDEN_NAMESPACE")
            .args(["-c", &format!("PATH=$0; {line}")]);
        let output = bash
            .arg(Path::new(PROGRAM).parent().unwrap())
            .output()
            .await
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        output
            .status
            .success()
            .then_some(text)
            .ok_or(format!("{line}: {output:?}"))
    })
    .await
}

#[tokio::test]
async fn a_copied_command_works_with_any_name() {
    let store = Store::file();
    let names = ["it's $(echo no) `echo no`", "--help", "right\u{202e}left"];
    for (number, name) in names.into_iter().enumerate() {
        store.lead(name, &format!("holder-{number}")).await;
    }
    let dashboard = store.dashboard(&[]).await;
    for (number, name) in names.into_iter().enumerate() {
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("open", name)
            .finish();
        let view = dashboard.view(&query, |view| view["total"] == 3).await;
        let line = view["open"]["commands"][0]["line"].as_str().unwrap();
        let table = paste(line).await;
        assert!(
            table.lines().count() == 2 && table.contains(&format!("holder-{number}")),
            "{line}: {table}"
        );
    }
}

/// Two replicas that spread, and the commands that the page offers for their stream.
async fn shows_standbys_and_offers_commands(store: Store) {
    let _replicas = ["a", "b"].map(|name| {
        let mut run = store.command(&["run", "orders", "--spread", "--restart", "--ttl=10m"]);
        run.args(["--", "/bin/sleep", "3600"])
            .env("POD_NAME", name)
            .spawn()
            .unwrap()
    });
    let dashboard = store.dashboard(&[]).await;
    let has_standby = |view: &Value| {
        let pair = json!([term(view, 0)["replica"], view["streams"][0]["standbys"]]);
        pair == json!(["a", ["b"]]) || pair == json!(["b", ["a"]])
    };
    let view = dashboard.view("", has_standby).await;
    let standby = &view["streams"][0]["standbys"][0];
    assert_eq!(
        (&view["loads"][1]["name"], &view["loads"][1]["streams"]),
        (standby, &json!(0))
    );

    let query = format!("open={}", view["streams"][0]["id"].as_str().unwrap());
    let offered = async |part: &str| {
        let find = |view: &Value| {
            let mut lines = view["open"]["commands"]
                .as_array()?
                .iter()
                .filter_map(|command| command["line"].as_str());
            lines.find(|line| line.contains(part)).map(str::to_owned)
        };
        find(&dashboard.view(&query, |view| find(view).is_some()).await).unwrap()
    };
    offered(&format!(" transfer orders --to={} ", standby.as_str().unwrap())).await;
    paste(&offered(" pause ").await).await;
    dashboard.view("", |view| view["counts"]["paused"] == 1).await;
    paste(&offered(" resume ").await).await;
    dashboard
        .view("", |view| {
            term(view, 0)["replica"].is_string() && term(view, 0)["ended"].is_null()
        })
        .await;
}

#[tokio::test]
async fn it_shows_standbys_and_pauses_on_leases() {
    let (store, _proxy) = Store::leases().await;
    shows_standbys_and_offers_commands(store).await;
}

#[tokio::test]
async fn it_shows_standbys_and_pauses_in_a_file() {
    shows_standbys_and_offers_commands(Store::file()).await;
}
