//! Pauses and notes during a rolling update: each version obeys those of the other.

use leasewarden_harness::{Process, Signal, Store, eventually, output};
use serde_json::json;

use crate::support::Stage;

on_each_store!(a_pause_holds_back, each_version_moves_and_pauses_the_other);
/// `flock` fails while another command works.
const WORK: &str = "exec 9> work; flock --nonblock 9 || echo two >> errors; echo working; exec sleep 600";

async fn each_version_moves_and_pauses_the_other(store: Store) {
    let stages = Stage::both(store);
    let names = ["old", "new"];
    let start = |version: usize| {
        let mut run = stages[version].command("run orders --spread --restart --ttl=10m -- sh -c");
        Process::start(run.arg(WORK).env("POD_NAME", names[version]))
    };
    let mut first = start(0);
    first.prints("working").await;
    let mut replicas = [first, start(1)];

    // The leader reads the note of the other version's command, and that command reads the notes of both.
    for (leader, standby) in [(0, 1), (1, 0)] {
        for stage in &stages {
            eventually(("the standby is", names[standby]), async || {
                let shown = stage.output("status orders -o json").await.json();
                let standbys = shown.pointer("/0/standbys").or(shown.pointer("/status/standbys"));
                (standbys == Some(&json!([names[standby]])))
                    .then_some(())
                    .ok_or(shown)
            })
            .await;
        }
        let transfer = format!("transfer orders --to={} --timeout=50s", names[standby]);
        let named = stages[standby].output(&transfer).await.success();
        assert!(named.contains(names[standby]), "from {}: {named}", names[leader]);
        replicas[standby].prints("working").await;
    }

    // With one replica at a time, each version pauses a leader of the other.
    replicas[1].ends_after(Signal::TERM).await;
    for (leader, other) in [(0, 1), (1, 0)] {
        let pause = stages[other].output("pause orders --reason=migration --timeout=50s");
        pause.await.assert(0, "orders is paused");
        replicas[leader].ends_after(Signal::TERM).await;
        replicas[other] = start(other);
        replicas[other].logs("standing by").await;
        let who = stages[leader].output("who orders").await;
        who.assert(1, "is paused: migration (kim)");
        assert_eq!(replicas[other].stdout(), "");
        stages[leader]
            .output("resume orders")
            .await
            .assert(0, "is resumed");
        replicas[other].prints("working").await;
    }
    replicas[0].ends_after(Signal::TERM).await;
    assert!(
        !stages[0].folder().join("errors").exists(),
        "two commands ran at once"
    );
}

/// Such replicas read the notes on a server only if one claims their stream.
async fn each_version_stops_the_other_without_spreading(store: Store) {
    let stages = Stage::both(store);
    let round = async |first: &Stage, second: &Stage, stream: &str| {
        let start = |stage: &Stage| {
            let mut run = stage.command(&format!("run {stream} --ttl=1h -- sh -c"));
            Process::start(run.arg("echo working; exec sleep 600"))
        };
        let mut leader = start(first);
        leader.prints("working").await;
        let mut standby = start(second);
        standby.logs("standing by").await;
        second.output(&format!("transfer {stream}")).await.success();
        standby.prints("working").await;
        first
            .output(&format!("pause {stream} --reason=migration"))
            .await
            .success();
        assert_eq!((leader.code().await, standby.code().await), (Some(76), Some(76)));
    };
    let [old, new] = &stages;
    tokio::join!(round(old, new, "a"), round(new, old, "b"));
}

async fn a_pause_holds_back(store: Store) {
    let prefix = store.namespace().map(|_| ("LEASEWARDEN_NAME_PREFIX", "shop"));
    let [released, today] = Stage::both(store);
    let ends = async |stage: &Stage, line| output(stage.command(line).envs(prefix)).await;
    let mut run = today.command("run orders --ttl=10m -- sh -c");
    let mut leader = Process::start(run.arg(WORK).envs(prefix));
    leader.prints("working").await;
    let (pause, once) = (
        "pause orders --reason=migration --timeout=50s",
        "run orders --no-wait --ttl=5m -- true",
    );
    ends(&today, pause).await.assert(0, "orders is paused");
    ends(&released, once).await.assert(75, "");
    ends(&today, "resume orders").await.assert(0, "is resumed");
    ends(&released, once).await.success();
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn on_redis_each_version_stops_the_other_without_spreading() {
        each_version_stops_the_other_without_spreading(Store::redis().await).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn on_mongodb_each_version_stops_the_other_without_spreading() {
        each_version_stops_the_other_without_spreading(Store::mongodb().await).await;
    }
}
