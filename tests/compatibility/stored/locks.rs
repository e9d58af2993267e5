//! The locks, pauses, reports and notes of each store. This version shows them, respects those that are held, and continues their tokens.

use std::process::Command;

use futures_util::{StreamExt, TryStreamExt, stream};
use leasewarden_harness::{Mongo, Output, Redis, Store, eventually, output, resend_after_standstill};
use serde_json::{Value, json};

use super::{
    fixture::{Expected, Fixture, RAISED_TOKEN},
    load,
};

const STREAMS_AT_ONCE: usize = 3;

#[tokio::test]
async fn all_leases_are_shown_respected_and_continued() {
    check_all("leases.json", async |fixture| {
        let store = Store::kubernetes().await;
        load::leases(fixture, store.namespace().unwrap()).await;
        store
    })
    .await;
}

#[tokio::test]
async fn all_locks_in_a_file_are_shown_respected_and_continued() {
    check_all("sqlite.sql", async |fixture| load::sqlite(fixture)).await;
}

async fn check_all(file: &str, load: impl AsyncFn(&Fixture) -> Store) {
    for fixture in Fixture::all(file) {
        // A command that has timed out may have changed the store, so the next attempt begins with the fixture again.
        let check = async || check_fixture(&fixture, &load).await;
        if let Err(TimedOut(output)) = resend_after_standstill(check, Result::is_err).await {
            panic!("{output}");
        }
    }
}

async fn check_fixture(fixture: &Fixture, load: &impl AsyncFn(&Fixture) -> Store) -> Result<(), TimedOut> {
    // Notes expire if the machine stands still, so each attempt loads them anew.
    let store = eventually("the notes name the standbys", async || {
        let store = load(fixture).await;
        match finish(&mut store.command(&["status", "-ojson"]), 0).await {
            Ok(list) => check_status(&list, fixture).map(|()| Ok(store)),
            Err(timeout) => Ok(Err(timeout)),
        }
    })
    .await?;
    // Check several streams at once, because a replica takes an expired Lease only after it has watched it for a TTL.
    let check = |(stream, expected)| check_next_leader(&store, String::as_str(stream), expected);
    let streams = stream::iter(&fixture.streams).map(Ok);
    streams.try_for_each_concurrent(STREAMS_AT_ONCE, check).await
}

/// Compares the output of `status` with what the writer did. Wrong standbys are an error, and any other difference is a panic.
fn check_status(list: &str, fixture: &Fixture) -> Result<(), String> {
    let list: Value = serde_json::from_str(list).unwrap();
    let rows = list.get("items").unwrap_or(&list).as_array().unwrap();
    let rows: Vec<_> = rows.iter().map(shown).collect();
    let mut result = Ok(());
    for (stream, expected) in &fixture.streams {
        // Only Kubernetes lists a free lock that has no failures.
        let row = rows.iter().find(|row| row["stream"] == **stream);
        let row = row.unwrap_or(&Value::Null);
        for (field, value) in expected
            .shows
            .iter()
            .filter(|(field, value)| row[field] != **value)
        {
            let difference = format!("{stream} should have the {field} {value}: {row}");
            assert_eq!(field, "standbys", "{difference}");
            result = Err(difference);
        }
    }
    result
}

/// A row of `status -o json`, with the same fields for all stores.
pub(super) fn shown(row: &Value) -> Value {
    let condition = |name: &str, field: &str| {
        let mut conditions = row["status"]["conditions"].as_array().into_iter().flatten();
        conditions
            .find(|each| each["type"] == name)
            .map(|each| each[field].clone())
    };
    let mut shown = match row.get("status") {
        None => row.clone(),
        Some(status) => json!({
            "stream": row["spec"]["streamName"],
            "holder": status["holderIdentity"],
            "token": status["fencingToken"],
            "standbys": status["standbys"],
            "work": status["work"],
            "state": condition("Working", "reason"),
            "why": condition("Working", "message"),
            "held": condition("Held", "reason"),
            "ready": condition("Ready", "status"),
        }),
    };
    for field in ["failures", "lastFailure", "watchdogSeconds"] {
        shown[field] = shown["work"][field].clone();
    }
    let skipped = shown["why"].as_str().and_then(|why| why.split_once("Skipped "));
    shown["skips"] = json!(skipped.and_then(|(_, rest)| rest.split(' ').next()?.parse::<u64>().ok()));
    if let Some(standbys) = shown["standbys"].as_array_mut() {
        standbys.sort_by_key(Value::to_string);
    }
    shown
}

/// Checks that a held lock keeps a new replica out until somebody frees it, and that this replica then gets a higher token.
async fn check_next_leader(store: &Store, stream: &str, expected: &Expected) -> Result<(), TimedOut> {
    if expected.has_hold_on_record {
        finish(
            &mut print_token(store, stream, &["--no-wait", "--min-hold=1h"]),
            75,
        )
        .await?;
    }
    if expected.is_held {
        finish(&mut print_token(store, stream, &["--no-wait"]), 75).await?;
        let holder = expected.shows["holder"].as_str().unwrap();
        // Only the operator ends the pause of a `spec.paused`.
        if holder.contains("spec.paused") {
            return Ok(());
        }
        let free: &[&str] = if holder.starts_with("paused: ") {
            &["resume", stream]
        } else {
            &["release", stream, "--force", "--yes"]
        };
        finish(&mut store.command(free), 0).await?;
    }
    let token = finish(&mut print_token(store, stream, &[]), 0).await?;
    let (token, last): (i64, _) = (token.trim().parse().unwrap(), expected.last_token);
    assert!(last > RAISED_TOKEN, "any new token would be higher than {last}");
    assert!(token > last, "{stream} has got the token {token}");
    Ok(())
}

fn print_token(store: &Store, stream: &str, options: &[&str]) -> Command {
    let mut run = store.command(&["run", stream, "--ttl=1h"]);
    // The fixtures have a dot only in the names of streams that were led with this option.
    run.args(stream.contains('.').then_some("--exact-name"));
    run.args(options).args(["--", "printenv", "LEASEWARDEN_TOKEN"]);
    run
}

/// A command whose request to the store has taken too long. No setting lengthens that time.
struct TimedOut(Output);

/// Runs a command that must exit with `code`, and returns its standard output.
async fn finish(command: &mut Command, code: i32) -> Result<String, TimedOut> {
    let output = output(command).await;
    if output.code() != Some(code) && output.stderr.contains("did not answer within") {
        return Err(TimedOut(output));
    }
    assert_eq!(output.code(), Some(code), "{output}");
    Ok(output.stdout)
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn all_locks_in_redis_are_shown_respected_and_continued() {
        let server = Redis::start("").await;
        check_all("redis.json", async |fixture| load::redis(fixture, &server).await).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn all_locks_in_mongodb_are_shown_respected_and_continued() {
        let server = Mongo::start().await;
        check_all("mongodb.json", async |fixture| {
            load::mongodb(fixture, &server).await
        })
        .await;
    }
}
