//! Tests how the program stops, and its messages if it cannot start.

use std::os::unix::process::ExitStatusExt;

use leasewarden_faultproxy::{Fault, Match};

use super::*;

#[tokio::test]
async fn it_stops_cleanly_on_sigterm_and_sigint() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut stage = Stage::new("signal").await;
        stage.instance("a").acquire("orders", HOUR).await;
        stage.holder_is("orders", Some("a")).await;
        let status = stage.operator().ends_after(signal).await;
        assert_eq!(
            (status.code(), status.signal()),
            (Some(0), None),
            "{signal:?}: {}",
            stage.operator().stderr()
        );
        stage.operator().says("stopped").await;
        let events = stage.operator().events();
        let last = events.last().unwrap();
        assert_eq!(last["message"], "stopped", "{signal:?}: {events:?}");
    }
}

#[tokio::test]
async fn the_debug_log_shows_a_write_in_the_span_of_its_reconcile() {
    let mut stage = Stage::new("spans").await;
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    let is_write = |line: &Value| {
        let span = &line["spans"][0];
        line["operation"]
            .to_string()
            .contains("changestreamleaders/status")
            && line["duration_ms"].is_u64()
            && line["result"] == "200"
            && span["name"] == "reconcile"
            && span["object"].to_string().contains("orders")
    };
    let operator = &*stage.operator();
    eventually("it is logged", async || operator.events().iter().any(is_write)).await;
}

#[tokio::test]
async fn a_stop_waits_for_statuses_and_events() {
    const MOMENT: Duration = Duration::from_millis(500);
    let mut stage = Stage::empty("last-writes").await;
    let proxy = stage.ns.proxy();
    stage.start_behind(&proxy, &[]);
    let streams = ["orders", "payments"];
    // First make them free, so that the test below writes each Lease and each status once.
    for stream in streams {
        let a = stage.instance("a");
        a.acquire(stream, HOUR).await;
        stage.holder_is(stream, Some("a")).await;
        a.release(stream).await;
        stage
            .reports(stream, "Normal", "LeaderReleased", "a released the lock.")
            .await;
    }
    let writes = proxy.rule(Match::put("/status"), Fault::Hold);
    let events = proxy.rule(Match::post("/events"), Fault::DelayReply(MOMENT));
    for stream in streams {
        stage.instance("b").acquire(stream, HOUR).await;
    }
    writes.wait_fired(2, LIMIT).await.unwrap();
    let (exit, ()) = tokio::join!(stage.operator().ends_after(Signal::TERM), async {
        tokio::time::sleep(MOMENT).await;
        writes.release();
    });
    assert_eq!(exit.code(), Some(0));
    let sent = events.fired();
    assert!(sent == 2 || stage.excuses_dropped_event("Normal"), "{sent}");
    for stream in streams {
        stage.holder_is(stream, Some("b")).await;
        stage.reports(stream, "Normal", "LeaderElected", "b leads.").await;
    }
}

#[tokio::test]
async fn an_invalid_kubeconfig_is_reported_without_its_content() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    std::fs::write(&file, "apiVersion: v1\nusers: [{user: {token: hush-hush}\n").unwrap();
    for (args, code) in [
        (&["operator"][..], 1),
        (&["operator", "--kubeconfig", file.to_str().unwrap()], 2),
    ] {
        let output = output(leasewarden(args).env("KUBECONFIG", &file)).await;
        assert_eq!(output.code(), Some(code));
        let log = output.stderr;
        assert!(
            log.contains("failed to parse kubeconfig") && !log.contains("hush-hush"),
            "{log}"
        );
        assert_eq!(log.lines().count(), 1, "{log}");
    }
}

#[tokio::test]
async fn without_an_api_server_it_logs_that_and_tries_again() {
    let (_folder, file) = to_nowhere();
    let mut program = Program::operator(&file, &[]);
    program
        .says("cannot list leases.coordination.k8s.io in all namespaces")
        .await;
    assert!(program.is_running());
    assert_eq!(program.ends_after(Signal::TERM).await.code(), Some(0));
}

#[tokio::test]
async fn a_missing_context_is_reported_with_the_file_that_was_read() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".kube")).unwrap();
    let file = home.path().join(".kube/config");
    std::fs::write(&file, r#"{"apiVersion": "v1", "kind": "Config"}"#).unwrap();
    for (variable, value, says) in [
        ("HOME", home.path(), "~/.kube/config has no context"),
        (
            "KUBECONFIG",
            &*file,
            "the kubeconfig in $KUBECONFIG has no context",
        ),
    ] {
        let mut operator = leasewarden(&["operator", "--context", "nowhere"]);
        let output = output(operator.env_remove("KUBECONFIG").env(variable, value)).await;
        let said = output.stderr;
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(says) && said.contains("nowhere"), "{said}");
    }
}
