//! The alerts for real replicas of `leasewarden run`. Only the time between the scrapes is stretched.

use leasewarden_harness::{Process, Signal, output};
use serde_json::json;

use crate::{
    operator::{HIDDEN_CAUSE, Operator, Scrape},
    replay::{Alert, FAILING, INTERVAL, Replay},
};

/// Runs a command once for each pause, in seconds. Returns what Prometheus would scrape if the pauses were that long.
async fn runs(
    operator: &Operator,
    stream: &str,
    options: &[&str],
    code: i32,
    pauses: &[usize],
) -> Vec<Scrape> {
    let before = operator.scrape(stream).await.value("transitions_total");
    let (mut scrapes, mut seconds) = (Vec::new(), 0);
    for (number, pause) in (before.unwrap_or(0) + 1..).zip(pauses) {
        let mut run = operator.namespace.command(&["run", stream]);
        run.args(options)
            .args(["--", "sh", "-c", &format!("exit {code}")]);
        output(&mut run).await.assert(code, "");
        let has_ended = |scrape: &Scrape| {
            scrape.value("transitions_total") == Some(number)
                && scrape.value("held") != Some(1)
                && scrape.is(if code == 0 { "Idle" } else { "Failing" })
        };
        let scrape = operator.shows(stream, has_ended).await;
        seconds += pause;
        scrapes.resize(seconds.div_ceil(INTERVAL), scrape);
    }
    scrapes
}

#[tokio::test]
async fn a_command_in_crash_loop_back_off_alerts_with_its_code_and_count() {
    let (operator, mut replay) = (Operator::start().await, Replay::default());
    let alert = Alert::failing(10, &format!("Failures in a row: 7. Cause: {HIDDEN_CAUSE}"));
    for (stream, ttl) in [("short", "--ttl=15s"), ("long", "--ttl=2m")] {
        let scrapes = runs(&operator, stream, &[ttl], 3, &[10, 20, 40, 80, 160, 300, 300]).await;
        replay.case(ttl, &scrapes, Some(&alert));
    }
    replay.check();
}

#[tokio::test]
async fn replicas_that_restart_their_command_raise_one_alert() {
    let (operator, mut replay) = (Operator::start().await, Replay::default());
    let arguments = [
        "run",
        "orders",
        "--restart",
        "--spread",
        "--",
        "sh",
        "-c",
        "exit 3",
    ];
    let _replicas = ["a", "b", "c"]
        .map(|pod| Process::start(operator.namespace.command(&arguments).env("POD_NAME", pod)));
    let mut scrapes = Vec::new();
    for failures in 1..=8 {
        scrapes.push(
            operator
                .shows("orders", |scrape| scrape.value("failures") >= Some(failures))
                .await,
        );
    }
    replay.case("three replicas", &scrapes, Some(&Alert::new(FAILING, 10)));
    replay.check();
}

#[tokio::test]
async fn a_job_that_succeeds_each_minute_raises_no_alert() {
    let (operator, mut replay) = (Operator::start().await, Replay::default());
    operator.declare("declared", &json!({})).await.unwrap();
    let jobs: [(_, &[_]); 3] = [("plain", &[]), ("declared", &[]), ("held", &["--min-hold=1s"])];
    for (stream, options) in jobs {
        replay.case(stream, &runs(&operator, stream, options, 0, &[60; 8]).await, None);
    }
    // People's own alerts take a 0 here for a missing leader.
    assert_eq!(operator.scrape("plain").await.value("held"), None);
    replay.check();
}

#[tokio::test]
async fn a_failed_job_alerts_its_team_until_a_run_succeeds() {
    let (operator, mut replay) = (Operator::start().await, Replay::default());
    let labels =
        json!({"team": "shop", "service": "checkout", "note": r#"a"} or vector(1) \n {{ .Value }} <b>ü"#});
    operator.declare("job", &labels).await.unwrap();
    let good = runs(&operator, "job", &[], 0, &[60]).await;
    let bad = runs(&operator, "job", &[], 3, &[240]).await;
    let alert = Alert::failing(8, &format!("Failures in a row: 1. Cause: {HIDDEN_CAUSE}")).labelled(&labels);
    replay.case("the last run failed", &[&*good, &bad].concat(), Some(&alert));

    let mut scrapes = [good, bad].concat();
    scrapes.extend(runs(&operator, "job", &[], 0, &[60]).await);
    replay.case("the next run succeeds", &scrapes, None);

    // A service has no next run to wait for.
    let mut scrapes = runs(&operator, "service", &[], 3, &[30]).await;
    let mut run = operator.namespace.command(&["run", "service", "--", "sh", "-c"]);
    let mut leader = Process::start(run.arg("echo works; exec sleep 600"));
    leader.prints("works").await;
    leader.ends_after(Signal::TERM).await;
    scrapes.push(operator.shows("service", |scrape| scrape.0.is_empty()).await);
    replay.case("the next leader is shut down", &scrapes, None);
    replay.check();
}

#[tokio::test]
async fn a_stream_cannot_set_a_label_that_its_alerts_would_not_get() {
    let operator = Operator::start().await;
    for name in [
        "severity",
        "pod",
        "container",
        "endpoint",
        "instance",
        "job",
        "name",
    ] {
        let said = operator.declare("orders", &json!({name: "x"})).await.unwrap_err();
        assert!(said.contains("reserved: choose another label name"), "{said}");
    }
}
