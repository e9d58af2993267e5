//! Events on `ChangeStreamLeader`s.

use k8s_openapi::api::events::v1::Event;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};

use super::{discovery::labels, *};

impl Stage {
    /// Waits for an Event on this object whose note has this in it.
    pub(super) async fn event(&self, name: &str, reason: &str, says: &str) -> Event {
        let events = self.ns.api::<Event>();
        eventually(("an event", reason, says), || async {
            let all = events.list(&Default::default()).await.ok()?;
            all.items.into_iter().find(|event| {
                let on = event.regarding.as_ref().and_then(|object| object.name.as_deref());
                on == Some(name)
                    && event.reason.as_deref() == Some(reason)
                    && event.note.as_deref().is_some_and(|note| note.contains(says))
            })
        })
        .await
    }
}

#[tokio::test]
async fn each_transition_is_an_event_and_repetitions_are_counted() {
    let stage = Stage::new("events").await;
    stage.write_object("orders", spec("orders")).await;
    let waits = stage
        .event("orders", "LeaseNotFound", "There is no Lease yet")
        .await;
    assert_eq!(waits.type_.as_deref(), Some("Normal"), "nobody has led yet");
    let (a, b) = (stage.instance("a"), stage.instance("b"));
    a.acquire("orders", LIMIT).await;
    let elected = stage.event("orders", "LeaderElected", "a leads.").await;
    assert_eq!(elected.type_.as_deref(), Some("Normal"));
    assert_eq!(
        elected.reporting_controller.as_deref(),
        Some("leasewarden-operator")
    );
    stage.holder_is("orders", Some("a")).await;
    a.release("orders").await;
    stage
        .event("orders", "LeaderReleased", "a released the lock.")
        .await;
    b.acquire("orders", LIMIT).await;
    stage.event("orders", "LeaderElected", "b leads.").await;
    b.crash("orders").await;
    let expired = stage.event("orders", "LeaseExpired", "b did not renew").await;
    assert_eq!(expired.type_.as_deref(), Some("Warning"));
    // A repetition is counted, and is not a new Event.
    a.acquire("orders", LIMIT).await;
    eventually("it is counted", || async {
        let again = stage.event("orders", "LeaderElected", "a leads.").await;
        again.series.filter(|series| series.count >= 2)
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
    assert_eq!(told, once, "{all:#?}");
}

#[tokio::test]
async fn a_holder_with_a_very_long_name_has_an_event() {
    let stage = Stage::new("long-note").await;
    stage.instance("a").acquire("orders", LIMIT).await;
    stage.holder_is("orders", Some("a")).await;
    // A note may have 1024 bytes. This name has 1000 characters, but 2000 bytes.
    let holder = "é".repeat(1000);
    let spec = json!({"spec": {"holderIdentity": holder, "leaseTransitions": 7}});
    stage.patch_lease("orders", spec).await;
    let event = stage.event("orders", "LeaderChanged", "éé").await;
    assert!(event.note.unwrap().ends_with('…'));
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
        stage.instance("a").acquire(stream, LIMIT).await;
        stage.holder_is(stream, Some("a")).await;
    }
    refused.wait_fired(3, LIMIT).await.unwrap();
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
        stage.event(&name, "LeaderElected", "a leads.").await;
    }
}

#[tokio::test]
async fn many_short_jobs_cause_few_events_and_do_not_hide_a_warning() {
    let mut stage = Stage::new("many-jobs").await;
    for job in (0..15).map(|n| format!("job-{n}")) {
        let instance = stage.instance(&job);
        instance.acquire("orders", LIMIT).await;
        stage.holder_is("orders", Some(&job)).await;
        instance.release("orders").await;
        stage.holder_is("orders", None).await;
    }
    let last = stage.instance("last");
    last.acquire("orders", LIMIT).await;
    last.crash("orders").await;
    stage.event("orders", "LeaseExpired", "did not renew").await;
    let says = "leaving out Normal Events in this namespace";
    stage.operator().says(says).await;
    assert_eq!(stage.operator().stderr().matches(says).count(), 1);
    let normal = kube::api::ListParams::default().fields("type=Normal");
    let sent = stage.ns.api::<Event>().list(&normal).await.unwrap().items.len();
    // An Event whose reply came too late is not counted, but may be stored.
    assert!((20..25).contains(&sent), "{sent}");
}

#[tokio::test]
async fn a_repetition_of_a_deleted_event_is_a_new_event() {
    let stage = Stage::new("deleted-event").await;
    let a = stage.instance("a");
    for _ in 0..2 {
        a.acquire("orders", LIMIT).await;
        let name = stage
            .event("orders", "LeaderElected", "a leads.")
            .await
            .metadata
            .name;
        stage
            .ns
            .api::<Event>()
            .delete(&name.unwrap(), &Default::default())
            .await
            .unwrap();
        a.release("orders").await;
        stage.holder_is("orders", None).await;
    }
}
