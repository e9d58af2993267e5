//! The previous release and this version read the same locks, and show the same: in tables, as JSON, and on the dashboard.

use leasewarden::{InstanceId, StreamName, Ttl};
use leasewarden_harness::{Store, assert_announced, eventually};
use serde_json::{Value, json};

use crate::{
    facts::{same, table},
    leases::{HOUR, PAUSE, Term, labels, write},
    support::{Server, Stage},
};

/// Both versions give the same exit code and output, apart from additions and the time that has passed.
pub(crate) async fn answer_alike(stages: &[Stage; 2], line: &str) {
    // Each process knows the API server's time only to a second. So they may disagree about a lock that has just expired.
    eventually(line, async || {
        let (mut released, today) = tokio::join!(stages[0].output(line), stages[1].output(line));
        released.stdout = with_one_label(&released.stdout);
        let [first, second] = [&released, &today].map(|output| {
            let answer = serde_json::from_str::<Value>(&output.stdout);
            json!({"code": output.code(), "answer": answer.unwrap_or_else(|_| json!(table(&output.stdout)))})
        });
        same(&first, &second, &["lastTransitionTime"])
            .map_err(|error| format!("{error}\n{released}\n{today}"))
    })
    .await;
}

/// The release's advice for a Lease without labels, without the label that now belongs to whoever has set it.
fn with_one_label(text: &str) -> String {
    assert_announced("**If your own chart contains a Lease**");
    text.replace("has no labels of", "lacks the label of")
        .replace("adds them. To add them now", "adds it. To add it now")
        .replace(
            "unlabelled app.kubernetes.io/managed-by=leasewarden",
            "unlabelled",
        )
}

/// Waits until the view of the release's dashboard `fits`, and then until this version's is the same.
pub(crate) async fn show_alike(
    dashboards: &[Server; 2],
    query: &str,
    fits: impl Fn(&Value) -> bool,
    varying: &[&str],
) {
    eventually("both dashboards show the same", async || {
        let released = released_view(&dashboards[0], query).await;
        if !fits(&released) {
            return Err(released.to_string());
        }
        let today = dashboards[1].request(&format!("/view.json?{query}"), "").await;
        same(
            &released,
            &with_guesses(&today.json()),
            &[&["now", "age", "firstRead"], varying].concat(),
        )
    })
    .await;
}

async fn released_view(dashboard: &Server, query: &str) -> Value {
    assert_announced("**The dashboard's `/view.json`**");
    let path = format!("/view.json?order=urgency&{query}");
    let mut view = dashboard.request(&path, "").await.json();
    view.as_object_mut().unwrap().remove("counts");
    let forget_state = |stream: &mut Value| stream.as_object_mut().unwrap().remove("state");
    for stream in view["streams"].as_array_mut().unwrap() {
        forget_state(stream);
    }
    view.pointer_mut("/open/stream").map(forget_state);
    // The streams of these tests name no standbys.
    let risk = "Stop the leader, so that a standby takes over. If there is none, nobody may lead afterwards";
    serde_json::from_str(&view.to_string().replace("Move it to a standby", risk)).unwrap()
}

/// This version's view, with the release's guess that a lock which was freed has been released.
fn with_guesses(view: &Value) -> Value {
    let (freed, mut text) = (r#""ended":"Unknown","ending":"Freed""#, view.to_string());
    if text.contains(freed) {
        text = text
            .replace(freed, r#""ended":"Released","ending":"Released""#)
            .replace("UnknownMove", "PlannedMove");
    }
    serde_json::from_str(&text).unwrap()
}

/// Whether a view has this text in its JSON.
pub(crate) fn has(text: &str) -> impl Fn(&Value) -> bool {
    move |view| view.to_string().contains(text)
}

async fn lists_alike(stages: &[Stage; 2]) {
    for line in ["status", "status -o wide", "status -o name", "status -o json"] {
        answer_alike(stages, line).await;
    }
}

async fn describes_alike(stages: &[Stage; 2], stream: &str) {
    for line in [
        format!("status {stream} -o json"),
        format!("history {stream}"),
        format!("who {stream}"),
        format!("verify {stream} 100"),
        format!("wait {stream} --for=held --timeout=0s"),
        format!("wait {stream} --for=free --timeout=0s"),
    ] {
        answer_alike(stages, &line).await;
    }
}

#[tokio::test]
async fn leases_in_each_state_look_the_same() {
    let stages = Stage::both(Store::kubernetes().await);
    let (namespace, term) = (stages[0].namespace(), Term("shop-7d4f_0123456789ab", 1));
    stages[0].install_crd().await;
    let mut unusable = term.released();
    unusable["metadata"]["annotations"]["leasewarden.dev/fencing-token"] = "many".into();
    let mut unlabelled = term.held(HOUR);
    unlabelled["metadata"]["labels"].take();
    let of_client_go = json!({"holderIdentity": "other", "leaseDurationSeconds": HOUR});
    let leases = [
        ("held", term.held(HOUR)),
        ("released", term.released()),
        ("crashed", term.crashed()),
        ("wiped", term.wiped(HOUR)),
        ("paused", Term(PAUSE, 1).held(HOUR)),
        ("too-long", term.held(48 * HOUR)),
        ("escaped", Term("a\u{1b}[2J\u{202e}b", 1).held(HOUR)),
        ("unusable", unusable),
        ("unlabelled", unlabelled),
        ("unused", json!({"metadata": {"labels": labels()}})),
        (
            "foreign",
            json!({"metadata": {"labels": labels()}, "spec": of_client_go}),
        ),
        ("wiped-long-ago", term.wiped(1)),
        ("resumed", Term(PAUSE, 1).held(1)),
        ("expired", term.held(1)),
    ];
    for (stream, lease) in &leases {
        write(namespace, stream, lease.clone()).await;
    }
    eventually("the last Lease expires", async || {
        let status = stages[0].output("status expired -o json").await;
        status.success().contains("LeaseExpired")
    })
    .await;

    lists_alike(&stages).await;
    for stream in leases.iter().map(|(stream, _)| *stream).chain(["missing"]) {
        describes_alike(&stages, stream).await;
    }
    let dashboards = [stages[0].dashboard().await, stages[1].dashboard().await];
    let open = format!("open={}/held", namespace.name());
    for (query, text) in [(&*open, "Crashed(OOMKilled)"), ("search=shop", r#""found":2"#)] {
        show_alike(&dashboards, query, has(text), &[]).await;
    }
}

/// The spec of a released Lease is the same as after a wipe by client-go. Only our annotation differs.
#[tokio::test]
async fn no_release_of_this_version_looks_like_a_wipe() {
    let stages = Stage::both(Store::kubernetes().await);
    let [released, today] = &stages;
    write(today.namespace(), "abandoned", Term("gone", 1).held(HOUR)).await;
    for line in [
        "run finished --ttl=1h -- true",
        "release abandoned --yes --force",
        "pause resumed --reason=migration --allow-unknown",
        "resume resumed",
    ] {
        today.output(line).await.success();
    }
    for stream in ["finished", "abandoned", "resumed"] {
        let status = format!("status {stream} -o json");
        let shown = released.output(&status).await.success();
        assert!(shown.contains("LeaseReleased"), "{shown}");
        answer_alike(&stages, &status).await;
        let run = format!("run {stream} --no-wait --ttl=1h -- true");
        released.output(&run).await.success();
    }
}

#[tokio::test]
async fn a_minimum_hold_looks_the_same() {
    let stages = Stage::both(Store::kubernetes().await);
    for (stage, stream) in stages.iter().zip(["old", "new"]) {
        let job = format!("run {stream} --ttl=1h --min-hold=1h -- true");
        stage.output(&job).await.success();
        answer_alike(&stages, &format!("history {stream}")).await;
    }
    let dashboards = [stages[0].dashboard().await, stages[1].dashboard().await];
    // The digit begins a time, and rules out `null`.
    show_alike(&dashboards, "", has(r#""holdFrom":1"#), &[]).await;
}

#[tokio::test]
async fn locks_in_a_file_look_the_same() {
    records_look_the_same(Store::file()).await;
}

/// These stores keep no history, so a dashboard concludes it from what it reads.
async fn records_look_the_same(store: Store) {
    let locks = store.locks();
    let stages = Stage::both(store);
    let (orders, hour) = (StreamName::new("orders").unwrap(), Ttl::from_secs(HOUR).unwrap());
    for holder in ["shop_0123456789ab", PAUSE] {
        let holder = InstanceId::new(holder).unwrap();
        locks.try_acquire(&orders, &holder, hour).await.unwrap();
        let dashboards = [stages[0].dashboard().await, stages[1].dashboard().await];
        let show = async |holder: &InstanceId, has_ended: bool| {
            let fits = |view: &Value| {
                let term = &view["streams"][0]["terms"][0];
                term["holder"] == holder.as_str() && term["ended"].is_string() == has_ended
            };
            show_alike(&dashboards, "open=orders", fits, &["to", "since"]).await;
        };
        show(&holder, false).await;
        lists_alike(&stages).await;
        describes_alike(&stages, "orders").await;
        locks.release(&orders, &holder).await.unwrap();
        show(&holder, true).await;
        let next = InstanceId::new("next").unwrap();
        locks.try_acquire(&orders, &next, hour).await.unwrap();
        show(&next, false).await;
        locks.release(&orders, &next).await.unwrap();
    }
    describes_alike(&stages, "orders").await;
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn locks_in_redis_look_the_same() {
        records_look_the_same(Store::redis().await).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn locks_in_mongodb_look_the_same() {
        records_look_the_same(Store::mongodb().await).await;
    }
}
