//! Reports of the work. The previous release and this version write them side by side, and each reads and continues the other's.

use leasewarden_harness::{
    Store, eventually,
    http::{Request, Streaming},
    within,
};
use serde_json::{Value, json};

use crate::{
    facts::{self, Facts},
    reading::answer_alike,
    support::{Server, Stage, compare},
};

on_each_store!(
    each_version_understands_the_reports_of_the_other,
    each_version_reads_the_count_of_skipped_events_of_the_other
);

/// The `work` that `status` shows, with the state of the stream as a further field.
async fn shown(stage: &Stage, stream: &str) -> Value {
    // Outside Kubernetes, the exit code is 1 while nobody leads.
    let output = stage.output(&format!("status {stream} -o json")).await;
    let json: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
    let status = json.get("status").unwrap_or(&json[0]);
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let working = conditions.find(|each| each["type"] == "Working");
    let mut work = status["work"].clone();
    work["state"] = working.map_or(&status["state"], |each| &each["reason"]).clone();
    work
}

async fn shows(stage: &Stage, stream: &str, expected: Value) -> Value {
    eventually((stream, &expected), async || {
        let work = shown(stage, stream).await;
        let fits = facts::values(&expected).is_subset(&facts::values(&work));
        if fits { Ok(work) } else { Err(work) }
    })
    .await
}

fn request(server: &Server, stream: &str, route: &str, body: Value) -> Request {
    Request::new("POST", &format!("{}/v1/streams/{stream}/{route}", server.url)).body(body.to_string())
}

/// Leads, and sends the first progress. Returns the connection, and the line that has granted the lock.
async fn lead(server: &Server, stream: &str, options: Value, mut progress: Value) -> (Streaming, Value) {
    let lead = request(server, stream, "lead", options).header("Leasewarden-Reports", "outcome");
    let mut lines = lead.open().await.unwrap();
    let leading = within("it leads", async {
        loop {
            let line: Value = serde_json::from_str(&lines.line().await.unwrap()).unwrap();
            if line["event"] == "leading" {
                return line;
            }
        }
    })
    .await;
    progress["instance"] = leading["instance"].clone();
    let reply = request(server, stream, "progress", progress)
        .header("Leasewarden-Skipped", "3")
        .send()
        .await;
    assert_eq!(reply.status, 204, "{reply:?}");
    (lines, leading)
}

async fn each_version_understands_the_reports_of_the_other(store: Store) {
    let stages = Stage::both(store);
    let [old, new] = &stages;
    // The release writes first, so the store has its format.
    ended_work(&stages, [old, new], "old").await;
    ended_work(&stages, [new, old], "new").await;
    tokio::join!(running_work(old, new, "old"), running_work(new, old, "new"));
}

async fn ended_work(stages: &[Stage; 2], [first, second]: [&Stage; 2], stream: &str) {
    let (fail, status) = (
        format!("run {stream} --ttl=1h -- false"),
        format!("status {stream} -o json"),
    );
    for (failures, writer, reader) in [(1, first, second), (2, second, first)] {
        writer.output(&fail).await.assert(1, "");
        let work = shows(reader, stream, json!({"state": "Failing", "failures": failures})).await;
        assert!(work["lastFailure"].is_string(), "{work}");
    }
    answer_alike(stages, &status).await;

    first
        .output(&format!("run {stream} --ttl=1h --min-hold=1h -- true"))
        .await
        .success();
    shows(second, stream, json!({"state": "Idle", "failures": 0})).await;
    answer_alike(stages, &status).await;
    // Only the record says that no work runs. Without it, the pause would have to wait for an hour.
    second
        .output(&format!("pause {stream} --reason=migration"))
        .await
        .assert(0, "is paused");
}

async fn running_work(writer: &Stage, reader: &Stage, name: &str) {
    let server = writer.start("serve").await;
    let (blocked, stalled) = (format!("{name}-blocked"), format!("{name}-stalled"));
    // A renewal has to carry the problem, so this TTL cannot be long.
    let options = json!({"ttl_ms": 36_000, "watchdog_ms": 600_000});
    let progress = json!({"age_ms": 0, "lag_ms": 120_000, "problem": "cannot-follow"});
    let _blocked = lead(&server, &blocked, options, progress).await;
    let options = json!({"ttl_ms": 600_000, "watchdog_ms": 10_000});
    let (mut lines, _) = lead(&server, &stalled, options, json!({"age_ms": 0})).await;
    within("the watchdog ends the work", async {
        while lines
            .line()
            .await
            .is_some_and(|line| line.contains(r#""event":"leading""#))
        {}
    })
    .await;

    let stall = json!({"state": "Failing", "failures": 1, "lastFailure": "stalled: no progress for 10s"});
    shows(reader, &stalled, stall).await;
    let work = shows(
        reader,
        &blocked,
        json!({"state": "Failing", "failures": 0, "watchdogSeconds": 600}),
    )
    .await;
    assert!(
        work["problem"].is_string() && work["lagSeconds"].as_u64() >= Some(60),
        "{work}"
    );
}

async fn each_version_reads_the_count_of_skipped_events_of_the_other(store: Store) {
    // Redis and MongoDB keep only the count of the last leadership.
    let adds_up = store.namespace().is_some() || store.url().starts_with("local:");
    let [old, new] = Stage::both(store);
    for (leaderships, writer, reader) in [(1, &old, &new), (2, &new, &old), (3, &old, &new)] {
        let server = writer.start("serve").await;
        let options = json!({"ttl_ms": 600_000, "watchdog_ms": 600_000});
        let (lines, leading) = lead(&server, "orders", options, json!({"age_ms": 0})).await;
        // Outside Kubernetes, only a lock with failures keeps its record after the release.
        let outcome = json!({"instance": leading["instance"], "outcome": "failed", "message": "refused"});
        assert_eq!(
            request(&server, "orders", "outcome", outcome).send().await.status,
            204
        );
        drop(lines);
        shows(reader, "orders", json!({"failures": leaderships})).await;
        let total = if adds_up { 3 * leaderships } else { 3 };
        let shown = reader.output("status orders -o wide").await.stdout;
        assert!(
            shown.contains(&format!("Skipped {total} events so far")),
            "{shown}"
        );
    }
}

#[tokio::test]
async fn serve_keeps_its_routes_for_reports_and_the_records_that_they_write() {
    compare(async |stage| {
        let server = stage.start("serve").await;
        let record = async || {
            let lease = stage.namespace().lease_if_any("job").await.unwrap();
            let term = lease["metadata"]["annotations"]["leasewarden.dev/term"].as_str();
            let term: Value = serde_json::from_str(term.unwrap()).unwrap();
            assert!(term["work"].is_object(), "{term}");
            term["work"].clone()
        };
        let mut found = Facts::new();
        for end in [
            json!({"instance": "a", "outcome": "failed", "message": "refused"}),
            json!({"instance": "b", "outcome": "stopped"}),
            json!({"instance": "c", "outcome": "finished", "hold_ms": 600_000}),
        ] {
            let instance = end["instance"].clone();
            for (route, body) in [
                ("acquire", json!({"instance": instance, "ttl_ms": 600_000})),
                ("end", end),
            ] {
                let request = request(&server, "job", route, body)
                    .header("Leasewarden-Reports", "outcome, never-renews");
                let status = request.send().await.status;
                found.extend(facts::values(
                    &json!({format!("{route} {instance}: {status}"): record().await}),
                ));
            }
        }

        let options = json!({"ttl_ms": 600_000, "watchdog_ms": 600_000});
        let (lines, leading) = lead(&server, "orders", options, json!({"age_ms": 0})).await;
        found.extend(facts::shape("lead", &leading));
        let outcome = json!({"instance": leading["instance"], "outcome": "failed", "message": "refused"});
        assert_eq!(
            request(&server, "orders", "outcome", outcome).send().await.status,
            204
        );
        drop(lines);
        shows(&stage, "orders", json!({"lastFailure": "refused"})).await;
        found
    })
    .await;
}
