//! What the dashboard learns from each store. These tests read the page's data, and need no browser.

use leasewarden::crd::ChangeStreamLeader;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use leasewarden_harness::{
    Mongo, Process, Store, built, command, eventually_within, install_crd, output_within,
};
use serde_json::{Value, json};

use crate::support::{PATIENCE, Streams};

fn term(view: &Value, nth: usize) -> &Value {
    &view["streams"][0]["terms"][nth]
}

async fn follows_renewals_and_takeovers(streams: Streams) {
    streams.lead_for("orders", "a_1", 1000).await;
    let dashboard = streams.dashboard(&[]).await;
    let expiry = |view: &Value| view["streams"][0]["expiresAt"].as_i64();
    let first = dashboard.view("", |view| term(view, 0)["holder"] == "a_1").await;
    streams.lead_for("orders", "a_1", 2000).await;
    dashboard.view("", |view| expiry(view) > expiry(&first)).await;

    streams.release("orders", "a_1").await;
    let view = dashboard
        .view("", |view| term(view, 0)["ended"].is_string())
        .await;
    assert!(view["filters"]["Leading"].is_null(), "{view}");
    let token = streams.lead("orders", "b_2").await;
    let view = dashboard.view("", |view| term(view, 0)["token"] == *token).await;
    assert_eq!(view["filters"]["Leading"], 1);
    let tag = view["streams"][0]["work"]["tags"][0].as_str();
    assert!(tag.is_some_and(|tag| tag.ends_with("Move")), "{view}");
    assert_eq!(term(&view, 1)["holder"], "a_1");
    assert_eq!(view["loads"][0]["name"], "b");
}

#[tokio::test]
async fn it_follows_a_file() {
    follows_renewals_and_takeovers(Streams::in_a_file()).await;
}

/// Runs a line in bash, and returns its output.
async fn paste(line: &str) -> String {
    let mut bash = command("bash");
    bash.args(["-c", &format!("PATH=$0; {line}")])
        .arg(built("leasewarden").parent().unwrap());
    let output = output_within(PATIENCE, &mut bash).await;
    assert!(output.status.success(), "{line}: {output}");
    output.stdout
}

#[tokio::test]
async fn a_copied_command_works_with_any_name() {
    let streams = Streams::in_a_file();
    let names = ["it's $(echo no) `echo no`", "--help", "right\u{202e}left"];
    for (number, name) in names.into_iter().enumerate() {
        streams.lead(name, &format!("holder-{number}")).await;
    }
    let dashboard = streams.dashboard(&[]).await;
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

#[tokio::test]
async fn a_transfer_is_offered_only_where_it_can_work_or_with_its_risk() {
    let streams = Streams::in_a_file();
    let lines = [
        "run unknown --ttl=1h -- sleep 3600",
        "run alone --ttl=1h --spread --restart -- sleep 3600",
        "run job --ttl=1h --min-hold=1h -- sleep 3600",
        "run hold --ttl=1h --min-hold=1h -- true",
    ];
    let _replicas =
        lines.map(|line| Process::start(&mut streams.store.command(&Vec::from_iter(line.split(' ')))));
    let dashboard = streams.dashboard(&[]).await;
    for (stream, state, standbys, is_offered) in [
        ("unknown", "Leading", Value::Null, true),
        ("alone", "Leading", json!([]), false),
        ("job", "Leading", Value::Null, false),
        ("hold", "Idle", Value::Null, false),
    ] {
        let is_ready = |view: &Value| {
            let row = &view["open"]["stream"];
            row["work"]["state"] == state && row["standbys"] == standbys
        };
        let view = dashboard.view(&format!("open={stream}"), is_ready).await;
        let mut commands = view["open"]["commands"].as_array().unwrap().iter();
        let transfer = commands.find(|command| command["line"].as_str().unwrap().contains(" transfer "));
        let names_risk = transfer.map(|command| command["purpose"].as_str().unwrap().contains("nobody"));
        assert_eq!(names_risk, is_offered.then_some(true), "{stream}: {transfer:?}");
    }
}

/// Two replicas that spread, and the commands that the page offers for their stream.
async fn shows_standbys_and_offers_commands(streams: Streams) {
    let _replicas = ["a", "b"].map(|name| {
        let mut run = streams.command(&["run", "orders", "--spread", "--restart", "--ttl=10m"]);
        Process::start(run.args(["--", "/bin/sleep", "3600"]).env("POD_NAME", name))
    });
    let dashboard = streams.dashboard(&[]).await;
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
    dashboard.view("", |view| view["filters"]["Paused"] == 1).await;
    paste(&offered(" resume ").await).await;
    dashboard
        .view("", |view| {
            term(view, 0)["replica"].is_string() && term(view, 0)["ended"].is_null()
        })
        .await;
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn it_follows_leases_and_only_reads() {
        let (streams, proxy) = Streams::in_leases().await;
        follows_renewals_and_takeovers(streams).await;
        assert_eq!(proxy.count(|request| request.method != "GET"), 0);
    }

    #[tokio::test]
    async fn with_all_leases_it_shows_other_elections_and_offers_no_command_that_writes() {
        let (streams, _proxy) = Streams::in_leases().await;
        let spec = json!({"holderIdentity": "a_1", "leaseDurationSeconds": 3600, "leaseTransitions": 0});
        streams.namespace().create("scheduler", json!({}), spec).await;
        let dashboard = streams.dashboard(&["--all-leases"]).await;
        let query = format!("open={}/scheduler", streams.namespace().name());
        let view = dashboard
            .view(&query, |view| term(view, 0)["holder"] == "a_1")
            .await;
        let commands = view["open"]["commands"].as_array().unwrap().iter();
        let verbs = commands.map(|command| command["line"].as_str().unwrap().split(' ').nth(1).unwrap());
        assert_eq!(verbs.collect::<Vec<_>>(), ["status", "history"]);
    }

    #[tokio::test]
    async fn on_kubernetes_the_time_line_begins_with_the_history_of_the_operator() {
        let (streams, _proxy) = Streams::in_leases().await;
        install_crd(&streams.namespace().client).await;
        let options = [
            "--leader-election=false",
            "--metrics-bind-address=",
            "--health-probe-bind-address=",
        ];
        let objects = streams.namespace().api::<ChangeStreamLeader>();
        let _operator = Process::start(streams.command(&["operator"]).args(options));
        let shows = async |holder: Option<&str>| {
            eventually_within(PATIENCE, ("the operator shows", holder), async || {
                let status = objects.get("orders").await.ok().and_then(|object| object.status);
                status.is_some_and(|status| status.holder_identity.as_deref() == holder)
            })
            .await;
        };
        streams.lead("orders", "a").await;
        shows(Some("a")).await;
        streams.release("orders", "a").await;
        shows(None).await;
        streams.lead("orders", "b").await;
        shows(Some("b")).await;

        let dashboard = streams.dashboard(&[]).await;
        let view = dashboard.view("", |view| term(view, 1)["holder"] == "a").await;
        assert_eq!(term(&view, 1)["ended"], "Released");
    }

    #[tokio::test]
    async fn without_the_permission_to_watch_leases_it_says_so() {
        let (streams, proxy) = Streams::in_leases().await;
        let refusal = Canned::status(StatusCode::FORBIDDEN, "Forbidden");
        proxy.rule(Match::watch("/leases"), Fault::Respond(refusal));
        let dashboard = streams.dashboard(&[]).await;
        dashboard
            .view("", |view| {
                view["problem"]
                    .as_str()
                    .is_some_and(|text| text.contains("missing permission"))
            })
            .await;
    }

    #[tokio::test]
    async fn it_shows_standbys_and_pauses_on_leases() {
        let (streams, _proxy) = Streams::in_leases().await;
        shows_standbys_and_offers_commands(streams).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn it_follows_redis() {
        follows_renewals_and_takeovers(Streams::new(Store::redis().await)).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn it_shows_standbys_and_pauses_in_a_file() {
        shows_standbys_and_offers_commands(Streams::in_a_file()).await;
    }

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn it_follows_mongodb() {
            let mongo = Mongo::replica_set().await;
            let url = mongo.url.clone();
            follows_renewals_and_takeovers(Streams::new(Store::at(&url, mongo))).await;
        }
    }

    mod kubernetes {
        use super::*;

        #[tokio::test]
        async fn a_silent_kubernetes_api_server_makes_it_stale() {
            let (streams, proxy) = Streams::in_leases().await;
            streams.lead("orders", "a").await;
            let dashboard = streams.dashboard(&[]).await;
            dashboard.view("", |view| view["total"] == 1).await;
            proxy.rule(Match::any(), Fault::Hold);
            let view = dashboard.view("", |view| view["problem"].is_string()).await;
            assert_eq!(term(&view, 0)["holder"], "a");
            proxy.clear_rules();
            dashboard.view("", |view| view["problem"].is_null()).await;
        }
    }
}
