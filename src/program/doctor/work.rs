//! The findings about the work of a stream, in any store.

use jiff::Timestamp;

use crate::{
    lock::Outcome,
    program::{
        admin::Finding::{self, Fine, Fix, Hint},
        observe::{ObservedStream, work::State},
    },
};

/// Work that is in trouble is always reported. Healthy work is only reported if the user has named its stream.
pub(super) fn check(stream: &ObservedStream, is_named: bool, now: Timestamp) -> Option<Finding> {
    let (state, why) = stream.state(now);
    let work = stream.work.as_deref();
    let text = format!("{}: {state}. {why}", stream.name);
    let replica = stream.timeline.terms().find_map(|term| term.replica());
    let replica = replica.unwrap_or("the last leader");
    Some(match state {
        State::Overdue => Hint(format!(
            "{text} Check whether {replica} still runs, and can reach the store"
        )),
        // Each takeover after a lost node looks like this for a minute.
        State::Failing
            if stream.leader().is_some()
                && work.is_some_and(|work| {
                    work.failures == 1 && work.outcome.is_none() && work.problem.is_none()
                }) =>
        {
            Hint(format!("{text} If it fails again, read the logs of its replicas"))
        }
        State::Failing if work.is_some_and(|work| work.problem.is_some()) => Fix(format!(
            "{text} Read the log of {replica}. If its work hangs, restart it"
        )),
        State::Failing
            if stream.leader().is_none()
                && work.is_some_and(|work| work.outcome == Some(Outcome::Stalled)) =>
        {
            Fix(format!(
                "{text} Read the log of {replica}, its last leader. A replica whose work still hangs does not compete, so restart it"
            ))
        }
        State::Failing => Fix(format!(
            "{text} Read the logs of its replicas. The last leader was {replica}"
        )),
        State::Leading if is_named && work.is_none_or(|work| work.watchdog_ms.is_none()) => Hint(format!(
            "nothing watches the work of {}. If it hangs, its leader keeps the lock. Set a watchdog, for example with \
             `leasewarden run --watchdog` or `LeaderElector::watchdog`",
            stream.name
        )),
        State::Leading | State::Idle if is_named => Fine(text),
        State::NoLeader if is_named && stream.exists() => {
            Hint(format!("{text} Check whether its replicas run"))
        }
        _ => return None,
    })
}
