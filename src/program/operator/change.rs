//! Finds the changes of leadership and the failures that a new status shows. All of it is pure.

use kube::runtime::events::EventType::{self, Normal, Warning};

use super::cached_object::CachedObject;
use crate::{
    crd::{ChangeStreamLeaderStatus, Ended},
    lock::Outcome,
    program::observe::{ObservedStream, conditions::Reason, state},
};

/// A change to report, as a Kubernetes Event and as a log line.
pub(crate) struct Change {
    pub(crate) type_: EventType,
    pub(crate) reason: &'static str,
    pub(crate) text: String,
}

/// The changes since the status of `object`. `after` is the status that shows `stream`.
pub(super) fn changes(
    object: &CachedObject,
    after: &ChangeStreamLeaderStatus,
    stream: &ObservedStream,
) -> Vec<Change> {
    // Users alert on Warning Events, and most foreign Leases that expire are merely abandoned. So a discovered object for a
    // foreign Lease gets only Normal Events, and none for its first status.
    let is_informational = object.is_discovered && stream.is_foreign() && !object.was_ours();
    if is_informational && object.status.conditions.is_empty() {
        return Vec::new();
    }
    let change = |(type_, reason, text)| Change {
        type_: if is_informational { Normal } else { type_ },
        reason,
        text,
    };
    let found = work_change(&object.status, after, stream).into_iter();
    found
        .chain(leader_change(object, after, stream))
        .map(change)
        .collect()
}

/// The type, reason and text of a [`Change`], if there is one.
type Found = Option<(EventType, &'static str, String)>;

/// Finds a new failure or a recovery of the work. Each leader inherits the counters in the Lease, so comparing them also reveals
/// failures of leaderships that the operator has missed.
fn work_change(
    before: &ChangeStreamLeaderStatus,
    after: &ChangeStreamLeaderStatus,
    stream: &ObservedStream,
) -> Found {
    let is = after.work.as_ref()?;
    let lock = &stream.lease()?.lock;
    let was = before.work.clone().unwrap_or_default();
    let Some(text) = state::trouble(lock.work.as_ref()?) else {
        let had_trouble = was.failures > 0 || was.problem.is_some();
        return had_trouble.then(|| (Normal, "WorkRecovered", "The work no longer fails.".into()));
    };
    let has_failed = is.failures > 0 && (is.failures, is.finished_runs) != (was.failures, was.finished_runs);
    let reason = match lock.outcome().or_else(|| last_outcome(stream)) {
        Some(Outcome::Stalled) if has_failed => "WorkStalled",
        _ if has_failed => "WorkFailed",
        _ if is.problem.is_some() && is.problem != was.problem => "WorkProblem",
        _ => return None,
    };
    Some((Warning, reason, text))
}

/// Finds a change of leader. `None` if the leader is the same, or if there is still no leader and the reason of `Held` is the
/// same.
fn leader_change(object: &CachedObject, after: &ChangeStreamLeaderStatus, stream: &ObservedStream) -> Found {
    let before = &object.status;
    let held = stream.held()?.reason?;
    let was_paused = object.held == Some(Reason::Paused);
    let is_same =
        (&before.holder_identity, before.fencing_token) == (&after.holder_identity, after.fencing_token);
    if is_same && (after.holder_identity.is_some() || object.held == Some(held)) {
        return None;
    }
    if let Some(leader) = &after.holder_identity {
        let (reason, text) = match &before.holder_identity {
            _ if held == Reason::Paused => ("StreamPaused", format!("The stream is {leader}.")),
            Some(last) if last != leader && !was_paused => {
                ("LeaderChanged", format!("{leader} took over from {last}."))
            }
            _ => ("LeaderElected", format!("{leader} leads.")),
        };
        return Some((Normal, reason, text + &missed(before, after)));
    }
    let last = after.history.first();
    let last = last.map_or("The last leader", |last| &last.holder_identity);
    let outcome = last_outcome(stream);
    Some(match held {
        Reason::LeaseReleased if was_paused => (Normal, "LeaderReleased", "The pause has ended.".into()),
        // `work_change` reports the failure. `LeaderReleased` would suggest a clean end.
        Reason::LeaseReleased if outcome.is_some_and(Outcome::is_failure) => return None,
        Reason::LeaseReleased => (Normal, "LeaderReleased", format!("{last} released the lock.")),
        // Other tools leave no trace of the holder that has released the lock.
        Reason::LeaseFree
            if before.holder_identity.is_some()
                && stream.timeline.past.first()?.ended() == Some(Ended::Released) =>
        {
            (Normal, "LeaderReleased", format!("{last} released the lock."))
        }
        Reason::LeaseExpired if outcome == Some(Outcome::Stalled) => {
            let text = format!("The lock of {last} has expired after its work stalled.");
            (Warning, "LeaseExpired", text)
        }
        Reason::LeaseExpired => {
            let text = format!("{last} did not renew the lock in time.");
            (Warning, "LeaseExpired", text)
        }
        Reason::HolderWiped => {
            let text = format!("Somebody removed the leader {last} from the Lease.");
            (Warning, "HolderWiped", text)
        }
        Reason::LeaseNotFound if before.conditions.is_empty() => {
            let text = "There is no Lease yet. The first instance creates it.";
            (Normal, "LeaseNotFound", text.into())
        }
        Reason::LeaseNotFound => (Warning, "LeaseNotFound", "The Lease was deleted.".into()),
        Reason::LeaseConflict => {
            let text = "The Lease belongs to another stream.";
            (Warning, "LeaseConflict", text.into())
        }
        // `crash_takeover` reports a crash when it releases the lock, because a standby may take over before the next reconcile.
        _ => return None,
    })
}

/// How the work of the latest past leadership ended.
fn last_outcome(stream: &ObservedStream) -> Option<Outcome> {
    stream.timeline.past.first()?.end.as_ref()?.outcome
}

/// A sentence on how many leaderships the operator missed between two statuses, or an empty string. Finished runs do not count,
/// because a job often begins and ends between two reconciles.
fn missed(before: &ChangeStreamLeaderStatus, after: &ChangeStreamLeaderStatus) -> String {
    if before.lease_uid != after.lease_uid {
        return String::new();
    }
    let transitions = before.lease_transitions.zip(after.lease_transitions);
    let [ran, runs] = [before, after].map(|status| status.work.as_ref().map_or(0, |work| work.finished_runs));
    let missed = transitions.map_or(0, |(before, after)| i64::from(after) - i64::from(before) - 1);
    match missed.saturating_sub(runs.saturating_sub(ran).max(0)) {
        ..=0 => String::new(),
        1 => " The operator missed one short leadership in between.".to_owned(),
        missed => format!(" The operator missed {missed} short leaderships in between."),
    }
}
