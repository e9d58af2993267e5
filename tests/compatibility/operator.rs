//! The operators of the previous release and of this version see the same changes of a Lease, and report the same.

use k8s_openapi::api::events::v1::Event;
use kube::{
    Api,
    api::{DynamicObject, Patch, PatchParams},
};
use leasewarden_harness::{Store, assert_announced, eventually};
use serde_json::{Value, json};

use crate::{
    facts::{self, Facts, assert_kept, same},
    leases::{HOUR, PAUSE, Term, with_work, write},
    reading::{answer_alike, show_alike},
    support::{Server, Stage},
};

/// The fields of a status that differ between two Leases with the same content.
const VARYING: [&str; 6] = [
    "leaseUid",
    "leaseResourceVersion",
    "expirationTime",
    "expires",
    "lastTransitionTime",
    "to",
];

/// The metrics of streams that the release has. A series of these that it leaves out must still be left out.
const METRICS: [&str; 15] = [
    "held",
    "expiration_timestamp_seconds",
    "ttl_too_long",
    "paused",
    "standbys",
    "holder_info",
    "transitions_total",
    "state",
    "failures",
    "failure_info",
    "finished_runs_total",
    "lag_seconds",
    "alert_labels",
    "alert_input",
    "skipped_events_total",
];

/// An operator in a namespace of its own.
struct Operated {
    /// The release and this version, which both read that namespace.
    readers: [Stage; 2],
    objects: Api<DynamicObject>,
    operator: Server,
}

impl Operated {
    async fn start(version: usize) -> Self {
        let readers = Stage::both(Store::kubernetes().await);
        let objects = readers[version].install_crd().await;
        // Unlike a discovered object, this one outlasts its Lease.
        let object = json!({
            "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
            "metadata": {"name": "orders"}, "spec": {"streamName": "orders", "alertLabels": {"team": "shop"}},
        });
        let (params, patch) = (PatchParams::apply("kim"), Patch::Apply(object));
        objects.patch("orders", &params, &patch).await.unwrap();
        let operator = readers[version].operator().await;
        Self {
            readers,
            objects,
            operator,
        }
    }

    /// Waits for the status in which `Held` has this reason, and which names this holder.
    async fn status(&self, reason: &str, holder: Option<&str>) -> Value {
        eventually((reason, holder), async || {
            let status = self.objects.get("orders").await.unwrap().data["status"].take();
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            let is_shown = conditions.any(|each| each["type"] == "Held" && each["reason"] == reason)
                && status["holderIdentity"].as_str() == holder;
            if is_shown { Ok(status) } else { Err(status) }
        })
        .await
    }

    /// The samples of the stream, without the namespace, the time and the texts that need a login.
    async fn metrics(&self) -> Facts {
        let page = self.operator.request("/metrics", "").await.body;
        let page = page.replace(self.readers[0].namespace().name(), "");
        assert_announced(
            "**The operator's metrics have failure messages and the reasons for pauses only with `metrics.secure.enabled`.**",
        );
        let page = page.replace(PAUSE, "paused");
        let samples = page
            .lines()
            .filter_map(|line| line.strip_prefix("leasewarden_stream_"))
            .filter(|line| {
                line.split_once('{')
                    .is_some_and(|(name, _)| METRICS.contains(&name))
            });
        let samples = samples.map(|line| match line.rsplit_once(' ') {
            Some((series, _)) if series.contains("timestamp") => series,
            _ => line.split_once(",message=").map_or(line, |(series, _)| series),
        });
        samples.map(str::to_owned).collect()
    }

    async fn events(&self) -> Facts {
        let events = self.readers[0].namespace().api::<Event>();
        let events = events.list(&Default::default()).await.unwrap();
        let fact = |event: Event| json!([event.type_, event.reason, event.note, event.reporting_controller]);
        events.into_iter().map(|event| fact(event).to_string()).collect()
    }
}

#[tokio::test]
async fn each_change_gives_the_same_status_metrics_events_and_history() {
    let both = [Operated::start(0).await, Operated::start(1).await];
    let [released, today] = &both;
    // The statuses of the old operator must look the same to both versions.
    let readers = &released.readers;
    let dashboards = [readers[0].dashboard().await, readers[1].dashboard().await];
    let term = |number: u64| Term(["a", "b", "c", "d", PAUSE, "e"][number as usize - 1], number);
    let mut steps = vec![
        (Some(term(1).held(HOUR)), "LeaseHeld"),
        (Some(term(1).released()), "LeaseReleased"),
        (Some(term(2).held(HOUR)), "LeaseHeld"),
        (Some(term(3).held(48 * HOUR)), "LeaseHeld"),
        (Some(term(3).wiped(HOUR)), "HolderWiped"),
        (Some(term(4).held(HOUR)), "LeaseHeld"),
        (Some(term(4).held(1)), "LeaseExpired"),
        (Some(term(5).held(HOUR)), "Paused"),
        (Some(term(5).released()), "LeaseReleased"),
        (Some(term(6).held(HOUR)), "LeaseHeld"),
        (Some(term(6).crashed()), "LeaderCrashed"),
        (Some(Term("x", 7).held(HOUR)), "LeaseHeld"),
        (Some(Term("x", 7).released_with_empty_holder()), "LeaseReleased"),
        (Some(Term("f", 9).held(HOUR)), "LeaseHeld"),
    ];
    let (failing, job) = (Term("g", 10), Term("h", 11));
    let running = json!({"problem": "cannot follow", "lag_s": 120, "watchdog_ms": 60_000, "finished": 2});
    let failed = json!({"outcome": "failed", "failures": 1, "failure": "refused", "finished": 2});
    let again = json!({"failures": 2, "failure": "refused", "finished": 2, "never_renews": true});
    let finished = json!({"outcome": "finished", "finished": 3});
    let recovering = json!({"failures": 1, "failure": "refused", "finished": 3});
    steps.extend([
        (Some(with_work(failing.held(HOUR), running)), "LeaseHeld"),
        (Some(with_work(failing.released(), failed)), "LeaseReleased"),
        (Some(with_work(job.held(HOUR), again)), "LeaseHeld"),
        (Some(with_work(job.released(), finished)), "LeaseReleased"),
        (Some(Term("i", 12).held(HOUR)), "LeaseHeld"),
        (Some(with_work(Term("j", 13).held(HOUR), recovering)), "LeaseHeld"),
        (None, "LeaseNotFound"),
    ]);
    for side in &both {
        side.status("LeaseNotFound", None).await;
    }
    for (lease, reason) in steps {
        for side in &both {
            let namespace = side.readers[0].namespace();
            match &lease {
                Some(lease) => write(namespace, "orders", lease.clone()).await,
                None => namespace.delete("orders").await,
            }
        }
        let holder = lease
            .as_ref()
            .and_then(|lease| lease["spec"]["holderIdentity"].as_str());
        let holder = holder.filter(|holder| !holder.is_empty() && reason != "LeaseExpired");
        let statuses = [
            released.status(reason, holder).await,
            today.status(reason, holder).await,
        ];
        same(&statuses[0], &statuses[1], &VARYING).expect(reason);
        eventually(("the metrics are the same", reason), async || {
            let metrics = [released.metrics().await, today.metrics().await];
            (!metrics[0].is_empty() && metrics[0] == metrics[1])
                .then_some(())
                .ok_or(metrics)
        })
        .await;
        for line in ["history orders", "status orders -o json"] {
            answer_alike(readers, line).await;
        }
        let shown = |view: &Value| {
            let terms = &view["streams"][0]["terms"];
            terms.is_array()
                && terms[0]["holder"]
                    .as_str()
                    .filter(|_| terms[0]["ended"].is_null())
                    == holder
        };
        show_alike(&dashboards, "", shown, &["to", "since"]).await;
    }

    eventually("the Events are the same", async || {
        let events = [released.events().await, today.events().await];
        let is_complete = events[0].iter().any(|event| event.contains("was deleted"));
        (is_complete && events[0] == events[1])
            .then_some(())
            .ok_or(events)
    })
    .await;
    let [released, today] = both.each_ref().map(|side| facts::log(&side.operator.process));
    assert_kept(&released, &today);
}
