//! Reports a change of leadership or a failure in the log and as a Kubernetes Event.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource, ResourceExt, runtime::events::EventType};

use super::{context::Operator, exits::Exit, work_change};
use crate::{
    crd::{ChangeStreamLeader, ChangeStreamLeaderStatus, HELD},
    lock::Outcome,
    program::{
        observe::{lease::ObservedLease, resource, state::Reason},
        targets,
        text::printable,
    },
};

/// Reports what has changed. `lease` is the version that `after` shows.
pub(crate) async fn report(
    operator: &Operator,
    object: &ChangeStreamLeader,
    before: &ChangeStreamLeaderStatus,
    after: &ChangeStreamLeaderStatus,
    lease: Option<&ObservedLease>,
) {
    let of_work = lease.and_then(|lease| work_change::between(before, after, &lease.lock));
    for change in of_work.into_iter().chain(Change::between(before, after)) {
        tracing::info!(
            target: targets::OPERATOR_CHANGE, stream = object.spec.stream_name,
            namespace = object.namespace(),
            lease = after.lease_name,
            holder = after.holder_identity,
            token = after.fencing_token,
            reason = change.reason,
            "{}",
            change.text
        );
        change.publish(operator, &object.object_ref(&())).await;
    }
}

pub(crate) struct Change {
    pub(crate) type_: EventType,
    pub(crate) reason: &'static str,
    pub(crate) text: String,
}

impl Change {
    pub(crate) fn crash(leader: &str, exit: &Exit) -> Self {
        let Exit {
            pod, reason, code, ..
        } = exit;
        let leader = printable(leader);
        Self {
            type_: EventType::Warning,
            reason: "LeaderCrashed",
            text: format!(
                "{leader} crashed in Pod {pod}: {reason}, exit code {code}. The operator released the lock."
            ),
        }
    }

    /// Sends the Event.
    pub(crate) async fn publish(self, operator: &Operator, regarding: &ObjectReference) {
        if let Some(events) = &operator.events {
            events
                .publish(regarding, self.type_, self.reason, &self.text)
                .await;
        }
    }

    /// `None` if the leader is still the same, or if there is still none, for the same reason.
    fn between(before: &ChangeStreamLeaderStatus, after: &ChangeStreamLeaderStatus) -> Option<Self> {
        let [was, is] = [before, after].map(|status| resource::reason(status, HELD));
        let leader =
            |status: &ChangeStreamLeaderStatus| (status.holder_identity.clone(), status.fencing_token);
        if leader(before) == leader(after) && (leader(after).0.is_some() || was == is) {
            return None;
        }
        let (type_, reason, text) = if let Some(leader) = &after.holder_identity {
            let (reason, text) = match &before.holder_identity {
                _ if is == Some(Reason::Paused) => ("StreamPaused", format!("The stream is {leader}.")),
                Some(last) if last != leader && was != Some(Reason::Paused) => {
                    ("LeaderChanged", format!("{leader} took over from {last}."))
                }
                _ => ("LeaderElected", format!("{leader} leads.")),
            };
            (EventType::Normal, reason, text + &missed(before, after))
        } else {
            let last = after.history.first();
            let last = last.map_or("The last leader", |last| &last.holder_identity);
            let outcome = work_change::last_outcome(after);
            match is {
                Some(Reason::LeaseReleased) if was == Some(Reason::Paused) => (
                    EventType::Normal,
                    "LeaderReleased",
                    "The pause has ended.".to_owned(),
                ),
                // The failure has an Event of its own, and this one would look like a clean end.
                Some(Reason::LeaseReleased) if outcome.is_some_and(Outcome::is_failure) => return None,
                Some(Reason::LeaseReleased) => (
                    EventType::Normal,
                    "LeaderReleased",
                    format!("{last} released the lock."),
                ),
                Some(Reason::LeaseExpired) if outcome == Some(Outcome::Stalled) => (
                    EventType::Warning,
                    "LeaseExpired",
                    format!("The lock of {last} has expired after its work stalled."),
                ),
                Some(Reason::LeaseExpired) => (
                    EventType::Warning,
                    "LeaseExpired",
                    format!("{last} did not renew the lock in time."),
                ),
                Some(Reason::HolderWiped) => {
                    let text = format!("Somebody removed the leader {last} from the Lease.");
                    (EventType::Warning, "HolderWiped", text)
                }
                Some(Reason::LeaseNotFound) if before.conditions.is_empty() => {
                    let text = "There is no Lease yet. The first instance creates it.";
                    (EventType::Normal, "LeaseNotFound", text.to_owned())
                }
                Some(Reason::LeaseNotFound) => (
                    EventType::Warning,
                    "LeaseNotFound",
                    "The Lease was deleted.".to_owned(),
                ),
                Some(Reason::LeaseConflict) => (
                    EventType::Warning,
                    "LeaseConflict",
                    "The Lease belongs to another stream.".to_owned(),
                ),
                // A crash is reported with its release, because a standby may lead before the next status.
                _ => return None,
            }
        };
        Some(Self { type_, reason, text })
    }
}

/// Says how many leaders there were between two statuses, if there were any. Finished runs do not count: a job is often that short.
fn missed(before: &ChangeStreamLeaderStatus, after: &ChangeStreamLeaderStatus) -> String {
    let same_lease = before.lease_uid == after.lease_uid;
    let transitions = before
        .lease_transitions
        .zip(after.lease_transitions)
        .filter(|_| same_lease);
    let [ran, runs] = [before, after].map(|status| status.work.as_ref().map_or(0, |work| work.finished_runs));
    let missed = transitions.map_or(0, |(before, after)| i64::from(after) - i64::from(before) - 1);
    match missed.saturating_sub(runs.saturating_sub(ran).max(0)) {
        ..=0 => String::new(),
        1 => " The operator missed one short leadership in between.".to_owned(),
        missed => format!(" The operator missed {missed} short leaderships in between."),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn status(holder: Option<&str>, reason: &str, transitions: i32) -> ChangeStreamLeaderStatus {
        let held = if holder.is_some() { "True" } else { "False" };
        from_value(json!({
            "holderIdentity": holder, "leaseTransitions": transitions, "leaseUid": "u",
            "conditions": [{
                "type": HELD, "status": held, "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z",
            }],
            "history": [{"holderIdentity": "old", "ended": "Unknown"}],
        }))
        .unwrap()
    }

    #[test]
    fn each_change_is_reported_once() {
        let new = ChangeStreamLeaderStatus::default();
        let (a, b) = (
            status(Some("a"), "LeaseHeld", 1),
            status(Some("b"), "LeaseHeld", 2),
        );
        let nobody = |reason| status(None, reason, 1);
        let table = [
            (&new, &a, Some("LeaderElected: a leads.")),
            (&a, &a, None),
            (&a, &b, Some("LeaderChanged: b took over from a.")),
            (
                &a,
                &nobody("LeaseReleased"),
                Some("LeaderReleased: old released the lock."),
            ),
            (
                &a,
                &nobody("LeaseExpired"),
                Some("LeaseExpired: old did not renew the lock in time."),
            ),
            (
                &a,
                &nobody("LeaseNotFound"),
                Some("LeaseNotFound: The Lease was deleted."),
            ),
            (
                &new,
                &nobody("LeaseNotFound"),
                Some("LeaseNotFound: There is no Lease yet. The first instance creates it."),
            ),
            (&nobody("LeaseExpired"), &nobody("LeaseExpired"), None),
            (
                &nobody("LeaseFree"),
                &status(Some("a"), "LeaseHeld", 4),
                Some("LeaderElected: a leads. The operator missed 2 short leaderships in between."),
            ),
        ];
        for (before, after, expected) in table {
            let told =
                Change::between(before, after).map(|change| format!("{}: {}", change.reason, change.text));
            assert_eq!(told.as_deref(), expected);
        }
    }
}
