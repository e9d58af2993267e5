//! The findings about the work of a stream, in any store.

use jiff::{SignedDuration, Timestamp};
use tokio::time::sleep;

use super::timing::LONGEST_HOLD;
use crate::{
    lock::{Outcome, Phase, Vacancy},
    program::{
        admin::Finding::{self, Fine, Fix, Hint},
        observe::{ObservedStream, observation::Observation, state::StreamState},
        print::short,
    },
};

/// A standby takes over within this time after a lock has become free, even if it has to poll.
const TAKEOVER: SignedDuration = SignedDuration::from_secs(5);

/// Gives standbys time to take over the locks that were lost just now. Returns whether it waited, so that the caller reads again.
pub(super) async fn wait_for_takeovers(streams: &[ObservedStream], now: Timestamp) -> bool {
    let is_due = streams.iter().any(|stream| may_be_taken_over(stream, now));
    if is_due {
        sleep(TAKEOVER.unsigned_abs()).await;
    }
    is_due
}

fn may_be_taken_over(stream: &ObservedStream, now: Timestamp) -> bool {
    // The expiry is in the future if a crash has freed the lock early. That counts as recent.
    let expiry = stream.lease().and_then(|lease| lease.lock.expiry);
    let is_recent = |at| now.duration_since(at) < TAKEOVER;
    is_lost(stream, now) && expiry.or(stream.timeline.since()).is_none_or(is_recent)
}

/// Whether the last leader has gone without a release, and a standby could have the lock by now.
fn is_lost(stream: &ObservedStream, now: Timestamp) -> bool {
    let lock = stream.lease().map(|lease| &lease.lock);
    match stream.phase {
        Phase::Free(Vacancy::Expired) => !lock.is_some_and(Observation::may_be_minimum_hold),
        Phase::Free(Vacancy::Crashed) => true,
        Phase::Free(Vacancy::Wiped) => lock.is_some_and(|lock| lock.has_expired(now)),
        _ => false,
    }
}

/// Work that is in trouble is always reported. Healthy work is only reported if the user has named its stream.
pub(super) fn check(stream: &ObservedStream, is_named: bool, now: Timestamp) -> Option<Finding> {
    let (state, why) = stream.state(now);
    let work = stream.work.as_deref();
    let text = format!("{}: {state}. {why}", stream.name);
    let last_leader = stream.timeline.terms().find_map(|term| term.replica());
    let replica = last_leader.unwrap_or("the last leader");
    let left = stream
        .expires_at
        .and_then(|at| at.duration_since(now).try_into().ok());
    let left = left.unwrap_or_default();
    Some(match state {
        StreamState::Overdue => Hint(format!(
            "{text} Check whether {replica} still runs, and can reach the store"
        )),
        StreamState::Leading if stream.runs_after_one_failure() => Hint(format!(
            "{text} Only failures in a row count, so look for earlier ones in the logs of its replicas"
        )),
        StreamState::Failing => {
            let advice = match (stream.leader(), last_leader) {
                _ if work.is_some_and(|work| work.problem.is_some()) => {
                    format!("Read the log of {replica}. If its work hangs, restart it")
                }
                (Some(_), _) => format!("Read the logs of its replicas. {replica} has the lock now"),
                _ if work.is_some_and(|work| work.outcome == Some(Outcome::Stalled)) => format!(
                    "Read the log of {replica}, its last leader. A replica whose work still hangs does not compete, so restart it"
                ),
                (_, Some(last)) => format!("Read the logs of its replicas. The last leader was {last}"),
                (_, None) => "Read the logs of its replicas".to_owned(),
            };
            Fix(format!("{text} {advice}"))
        }
        StreamState::Leading | StreamState::Idle if stream.recent_skips(now).is_some() => {
            Hint(format!("{text} The logs of its replicas name each skipped event"))
        }
        StreamState::Leading
            if is_named && !stream.is_foreign() && work.is_none_or(|work| work.watchdog_ms.is_none()) =>
        {
            Hint(format!(
                "nothing watches the work of {}. If it hangs, its leader keeps the lock. Set a watchdog, for example with \
             `leasewarden run --watchdog` or `LeaderElector::watchdog`",
                stream.name
            ))
        }
        StreamState::Idle if stream.phase.is_flagged_hold() && left > LONGEST_HOLD => Hint(format!(
            "{text} The job cannot run for another {}. To run it earlier, use `leasewarden release --force`",
            short(left)
        )),
        StreamState::Leading | StreamState::Idle if is_named => Fine(text),
        StreamState::NoLeader if is_lost(stream, now) => {
            let retire = match stream.lease_name().zip(stream.namespace()) {
                Some((name, namespace)) if !stream.is_foreign() => {
                    format!(
                        ". If the stream is no longer used, run `kubectl delete lease {name} -n {namespace}`"
                    )
                }
                _ => String::new(),
            };
            Fix(format!(
                "{text} Find out why {replica} has gone, and start a replica. If replicas run, their logs say why they wait{retire}"
            ))
        }
        StreamState::NoLeader if is_named && (stream.exists() || stream.is_declared) => {
            Hint(format!("{text} Check whether its replicas run"))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::program::observe::lease::{
        ObservedLease,
        tests::{lasting, lease, reporting, second, wiped},
    };

    fn stream(lease: &ObservedLease, now: i64) -> ObservedStream {
        ObservedStream::of_lease(
            "orders",
            "shop",
            "orders",
            Some(Arc::new(lease.clone())),
            second(now),
        )
    }

    #[test]
    fn a_stream_without_a_leader_fails_only_if_its_lock_was_lost() {
        let hold = json!({"outcome": "finished", "minimum_hold": true});
        let mut crashed = lease("", 1, 100);
        crashed.lock.crash_reason = Some("OOMKilled".to_owned());
        // The findings for all streams, for this one, and for this one if it is declared.
        for (lease, now, expected) in [
            (reporting(lease("a", 1, 100), json!({})), 200, ["fix"; 3]),
            (lease("a", 1, 100), 200, ["fix"; 3]),
            (crashed, 200, ["fix"; 3]),
            (wiped(1, 100), 200, ["fix"; 3]),
            (wiped(1, 100), 110, ["", "hint", "hint"]),
            (lease("", 1, 100), 200, ["", "ok", "hint"]),
            (lease("paused: why (kim)", 1, 100), 200, ["", "ok", "hint"]),
            (lasting(59_975, 60, &hold), 200, ["", "ok", "ok"]),
            (lasting(302_399_975, 302_400, &hold), 200, ["", "ok", "ok"]),
            (lasting(9_000_000_000, 9_000_000, &hold), 200, ["hint"; 3]),
            // A minimum hold without a flag is over.
            (lasting(59_975, 60, &Value::Null), 200, ["", "hint", "hint"]),
        ] {
            let found = [(false, false), (true, false), (true, true)].map(|(is_named, is_declared)| {
                let stream = ObservedStream {
                    is_declared,
                    ..stream(&lease, now)
                };
                match check(&stream, is_named, second(now)) {
                    None => "",
                    Some(Fine(_)) => "ok",
                    Some(Hint(_)) => "hint",
                    Some(Fix(_)) => "fix",
                }
            });
            assert_eq!(found, expected, "{now} {lease:?}");
        }
    }

    #[test]
    fn the_advice_names_the_last_leader_only_if_it_is_known() {
        let lease = reporting(lease("", 1, 100), json!({"outcome": "failed", "failures": 3}));
        let mut stream = stream(&lease, 110);
        for is_known in [true, false] {
            let Some(Fix(advice)) = check(&stream, false, second(110)) else {
                panic!("a failing stream needs a fix");
            };
            assert_eq!(advice.contains("The last leader was"), is_known, "{advice}");
            stream.timeline.past.clear();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn standbys_get_time_only_right_after_an_expiry() {
        for (holder, now, waits) in [
            ("a", 114, false),
            ("a", 115, true),
            ("a", 120, false),
            ("", 115, false),
        ] {
            let begun = tokio::time::Instant::now();
            let streams = [stream(&lease(holder, 1, 100), now)];
            assert_eq!(
                wait_for_takeovers(&streams, second(now)).await,
                waits,
                "{holder} {now}"
            );
            assert_eq!(begun.elapsed() >= TAKEOVER.unsigned_abs(), waits);
        }
    }
}
