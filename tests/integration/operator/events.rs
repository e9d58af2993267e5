//! Events on `ChangeStreamLeader`s.

use k8s_openapi::api::events::v1::Event;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};

use super::*;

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
async fn a_leader_that_is_overwritten_is_named() {
    let stage = Stage::new("events-changed").await;
    stage.instance("a").acquire("orders", LIMIT).await;
    stage.holder_is("orders", Some("a")).await;
    let spec = json!({"spec": {"holderIdentity": "intruder", "leaseTransitions": 2}});
    stage.patch_lease("orders", spec).await;
    let changed = stage
        .event("orders", "LeaderChanged", "intruder took over from a.")
        .await;
    assert_eq!(changed.type_.as_deref(), Some("Normal"));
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
