//! Events on `ChangeStreamLeader`s.

use k8s_openapi::api::events::v1::Event;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};

use super::{discovery::labels, *};

impl Stage {
    /// Waits until the operator has logged a change of this stream, and has published it as an Event whose note contains `says`.
    /// Returns `None` if the Event is missing and [a standstill excuses that](Self::excuses_dropped_event).
    pub(super) async fn reports(&self, name: &str, type_: &str, reason: &str, says: &str) -> Option<Event> {
        let operator = self.operator.as_ref().unwrap();
        eventually(("a log line", reason, says), async || {
            operator.events().iter().any(|line| {
                let message = line["message"].as_str().unwrap_or_default();
                line["stream"] == name && line["reason"] == reason && message.contains(says)
            })
        })
        .await;
        let events = self.ns.api::<Event>();
        let event = eventually(("an Event", reason, says), || async {
            let all = events.list(&Default::default()).await.ok()?;
            let found = all.items.into_iter().find(|event| {
                let on = event.regarding.as_ref().and_then(|object| object.name.as_deref());
                on == Some(name)
                    && event.reason.as_deref() == Some(reason)
                    && event.note.as_deref().is_some_and(|note| note.contains(says))
            });
            (found.is_some() || self.excuses_dropped_event(type_)).then_some(found)
        })
        .await?;
        assert_eq!(event.type_.as_deref(), Some(type_), "{event:?}");
        Some(event)
    }

    /// Whether the operator has logged the timeout of an Event of this type, and the machine stood still. The operator waits 3 s for
    /// each Event, and never retries. This records an excuse, so call it only after the strict check has failed.
    pub(super) fn excuses_dropped_event(&self, type_: &str) -> bool {
        let warning = format!("leaving out {type_} Events in this namespace, because the API server is slow");
        let operator = self.operator.as_ref().unwrap();
        operator.stderr().contains(&warning) && operator.standstill.excuses("the operator dropped an Event")
    }
}

#[tokio::test]
async fn each_transition_is_an_event_and_repetitions_are_counted() {
    let stage = Stage::new("events").await;
    stage.write_object("orders", spec("orders")).await;
    stage
        .reports("orders", "Normal", "LeaseNotFound", "There is no Lease yet")
        .await;
    let (a, b) = (stage.instance("a"), stage.instance("b"));
    a.acquire("orders", HOUR).await;
    if let Some(elected) = stage
        .reports("orders", "Normal", "LeaderElected", "a leads.")
        .await
    {
        assert_eq!(
            elected.reporting_controller.as_deref(),
            Some("leasewarden-operator")
        );
    }
    stage.holder_is("orders", Some("a")).await;
    a.release("orders").await;
    stage
        .reports("orders", "Normal", "LeaderReleased", "a released the lock.")
        .await;
    b.acquire("orders", HOUR).await;
    stage
        .reports("orders", "Normal", "LeaderElected", "b leads.")
        .await;
    stage.expire_soon("orders").await;
    stage
        .reports("orders", "Warning", "LeaseExpired", "b did not renew")
        .await;
    // A repetition is counted, and is not a new Event.
    a.acquire("orders", HOUR).await;
    eventually("it is counted", || async {
        let again = stage
            .reports("orders", "Normal", "LeaderElected", "a leads.")
            .await;
        let series = again.and_then(|event| event.series);
        series.is_some_and(|series| series.count >= 2) || stage.excuses_dropped_event("Normal")
    })
    .await;
    let events = stage.ns.api::<Event>();
    let all = events.list(&Default::default()).await.unwrap().items;
    let mut told: Vec<_> = all.iter().map(|event| event.reason.clone().unwrap()).collect();
    told.sort_unstable();
    let once = [
        "LeaderElected",
        "LeaderElected",
        "LeaderReleased",
        "LeaseExpired",
        "LeaseNotFound",
    ];
    // An Event that has timed out may be missing. Or it was stored after all, and its repetition is a second Event.
    let is_excused = || stage.excuses_dropped_event("Normal") || stage.excuses_dropped_event("Warning");
    assert!(told == once || is_excused(), "{all:#?}");
}

#[tokio::test]
async fn a_holder_with_a_very_long_name_has_an_event() {
    let stage = Stage::new("long-note").await;
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    // A note may have 1024 bytes. This name has 1000 characters, but 2000 bytes.
    let holder = "é".repeat(1000);
    let spec = json!({"spec": {"holderIdentity": holder, "leaseTransitions": 7}});
    stage.patch_lease("orders", spec).await;
    if let Some(event) = stage.reports("orders", "Normal", "LeaderChanged", "éé").await {
        assert!(event.note.unwrap().ends_with('…'));
    }
}

#[tokio::test]
async fn without_permission_for_events_the_log_says_so_once_and_statuses_are_written() {
    let mut stage = Stage::empty("no-events").await;
    let proxy = stage.ns.proxy();
    let refused = proxy.rule(
        Match::any().path("/events"),
        Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden")),
    );
    stage.start_behind(&proxy, &[]);
    for stream in ["orders", "payments", "returns"] {
        stage.instance("a").acquire(stream, HOUR).await;
        stage.holder_is(stream, Some("a")).await;
    }
    eventually("each Event is refused or dropped", async || {
        let refusals = refused.fired();
        refusals >= 3 || (refusals == 2 && stage.excuses_dropped_event("Normal"))
    })
    .await;
    let says = format!(
        "missing permission (403): create events.events.k8s.io in namespace {}",
        stage.ns.name()
    );
    stage.operator().says(&says).await;
    let log = stage.operator().stderr();
    assert_eq!(log.matches(&says).count(), 1, "{log}");
}

#[tokio::test]
async fn an_object_with_the_longest_name_has_events() {
    let stage = Stage::new("long-name").await;
    // In the last two, the name of the Event is cut after a character with which it must not end.
    for name in ["n".repeat(253), "n-".repeat(126) + "n", "n.".repeat(126) + "n"] {
        let spec = json!({"holderIdentity": "a", "leaseDurationSeconds": 600});
        stage
            .write_lease(json!({"metadata": {"name": name, "labels": labels()}, "spec": spec}))
            .await;
        stage.reports(&name, "Normal", "LeaderElected", "a leads.").await;
    }
}

#[tokio::test]
async fn a_repetition_of_a_deleted_event_is_a_new_event() {
    let stage = Stage::new("deleted-event").await;
    let a = stage.instance("a");
    for _ in 0..2 {
        a.acquire("orders", HOUR).await;
        stage.holder_is("orders", Some("a")).await;
        if let Some(event) = stage
            .reports("orders", "Normal", "LeaderElected", "a leads.")
            .await
        {
            let (events, name) = (stage.ns.api::<Event>(), event.metadata.name.unwrap());
            events.delete(&name, &Default::default()).await.unwrap();
        }
        a.release("orders").await;
        stage.holder_is("orders", None).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn many_short_jobs_cause_few_events_and_do_not_hide_a_warning() {
        let mut stage = Stage::new("many-jobs").await;
        for job in (0..15).map(|n| format!("job-{n}")) {
            let instance = stage.instance(&job);
            instance.acquire("orders", HOUR).await;
            stage.holder_is("orders", Some(&job)).await;
            instance.release("orders").await;
            stage.holder_is("orders", None).await;
        }
        stage.instance("last").acquire("orders", HOUR).await;
        stage.expire_soon("orders").await;
        stage
            .reports("orders", "Warning", "LeaseExpired", "did not renew")
            .await;
        let says = "leaving out Normal Events in this namespace";
        stage.operator().says(says).await;
        assert_eq!(stage.operator().stderr().matches(says).count(), 1);
        let normal = kube::api::ListParams::default().fields("type=Normal");
        let sent = stage.ns.api::<Event>().list(&normal).await.unwrap().items.len();
        // An Event whose reply came too late is not counted, but may be stored.
        assert!(
            sent == 20 || ((21..25).contains(&sent) && stage.excuses_dropped_event("Normal")),
            "{sent}"
        );
    }
}
