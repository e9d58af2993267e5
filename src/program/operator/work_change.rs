//! Finds what has happened to the work between two statuses. It compares the counts that leaders carry on, so it also notices failures of
//! leaderships that the operator has missed.

use kube::runtime::events::EventType;

use super::change::Change;
use crate::{
    crd::{ChangeStreamLeaderStatus, WORKING},
    lock::Outcome,
    program::observe::{observation::Observation, resource, work},
};

/// `lock` is the version of the Lease that `after` shows.
pub(super) fn between(
    before: &ChangeStreamLeaderStatus,
    after: &ChangeStreamLeaderStatus,
    lock: &Observation,
) -> Option<Change> {
    let (is, trouble) = (after.work.as_ref()?, work::trouble(lock.work.as_ref()?));
    let [old, new] = [before, after].map(|status| status.condition(WORKING).map(|working| &working.message));
    // The API server drops `work` if the CRD is older than the operator.
    if before.work.is_none() && old == new {
        return None;
    }
    let was = before.work.clone().unwrap_or_default();
    let Some(text) = trouble else {
        return (was.failures > 0 || was.problem.is_some()).then(|| Change {
            type_: EventType::Normal,
            reason: "WorkRecovered",
            text: "The work no longer fails.".to_owned(),
        });
    };
    let has_failed = is.failures > 0 && (is.failures, is.finished_runs) != (was.failures, was.finished_runs);
    let reason = match lock.outcome().or_else(|| last_outcome(after)) {
        Some(Outcome::Stalled) if has_failed => "WorkStalled",
        _ if has_failed => "WorkFailed",
        _ if is.problem.is_some() && is.problem != was.problem => "WorkProblem",
        _ => return None,
    };
    Some(Change {
        type_: EventType::Warning,
        reason,
        text,
    })
}

/// How the work of the latest leadership in the history ended.
pub(super) fn last_outcome(status: &ChangeStreamLeaderStatus) -> Option<Outcome> {
    status.history.first()?.outcome.as_deref().map(resource::outcome)
}
