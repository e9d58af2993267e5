//! Checks what only the operator's conditions show: whether it offers crash takeover, and whether it can carry out `spec.paused`.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, HashMap},
};

use kube::{ResourceExt, api::ListParams};

use crate::{
    StreamName,
    crd::{CRASH_TAKEOVER, ChangeStreamLeader, READY},
    program::{
        admin::Finding::{self, Fine, Hint},
        observe::{
            LeaseReader,
            conditions::{Condition, Reason},
            explain,
            lease::ObservedLease,
            resource,
        },
    },
};

/// How many streams a finding names.
const NAMES: usize = 3;

/// Checks that each leader has asked for crash takeover, which its Lease shows, and that the operator offers it. Streams in a minimum hold
/// are left out. Those with the same result share a finding.
pub(super) async fn crash_takeover(streams: &LeaseReader, leases: &[ObservedLease]) -> Vec<Finding> {
    let held: Vec<_> = leases
        .iter()
        .filter(|lease| !lease.is_hidden && lease.lock.end(streams.now()).is_none())
        .filter(|lease| lease.foreign.is_none() && !lease.lock.phase(streams.now()).is_flagged_hold())
        .collect();
    let params = match held[..] {
        [] => return Vec::new(),
        [lease] => resource::of_stream(lease.stream()),
        _ => ListParams::default(),
    };
    let objects = match streams.api::<ChangeStreamLeader>(false).list(&params).await {
        Ok(list) => list.items,
        Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
        Err(error) => return vec![Hint(format!("cannot check crash takeover: {}", explain(error)))],
    };
    let conditions: HashMap<_, _> = objects
        .iter()
        .filter_map(|object| {
            let status = object.status.as_ref()?;
            let condition = resource::condition(status, CRASH_TAKEOVER)?;
            Some((status.lease_name.as_ref()?, condition))
        })
        .collect();
    let mut results = BTreeMap::<_, Vec<_>>::new();
    for lease in held {
        let result = judge(lease, conditions.get(&lease.name_any()));
        results.entry(result).or_default().push(lease.stream());
    }
    let findings = results.into_iter().map(|(result, names)| {
        let names = first_few(&names);
        match result {
            Ok(terms) => Fine(format!("crash takeover is in effect for {names}. {terms}")),
            Err(missing) => Hint(format!(
                "the operator does not release {names} after a crash. Unless the restarted container does, as by default in a Pod, standbys wait for the TTL. {missing}"
            )),
        }
    });
    findings.collect()
}

/// Returns the message of the operator's condition if crash takeover is in effect, or else what is missing.
fn judge(lease: &ObservedLease, operator: Option<&Condition>) -> Result<String, String> {
    let mut missing = Vec::new();
    if lease.container.is_none() {
        missing.push("The leader has not asked for it: use `run --crash-takeover` or crash_takeover(true) in a Pod, without a \
                      minimum hold. If you have, the leader's log says why it fails");
    }
    match operator {
        // The condition may be absent until a leader asks, so its absence says nothing about the operator.
        None if !missing.is_empty() => {}
        None => missing.push(
            "No ChangeStreamLeader shows that an operator offers it. Check that the operator runs, serves this namespace, and is up to date",
        ),
        Some(condition) if condition.reason == Some(Reason::RequestRefused) => {
            missing.extend(["The operator cannot do its part", &condition.message]);
        }
        Some(_) if !missing.is_empty() => {}
        Some(condition) if condition.is_true == Some(true) => return Ok(condition.message.to_string()),
        Some(condition) if matches!(condition.reason, Some(Reason::NotEnabled | Reason::PodNotFound)) => {
            missing.push(&condition.message);
        }
        Some(_) => missing.push("The operator has not seen this leader yet"),
    }
    Err(missing.join(". "))
}

/// Reports each `spec.paused` that the operator cannot begin or end, for the stream that the user has named, or else for all. Those with the
/// same message share a finding.
pub(super) async fn pauses(streams: &LeaseReader, only: Option<&StreamName>) -> Vec<Finding> {
    let objects = streams.api::<ChangeStreamLeader>(false);
    let params = only.map_or_default(|only| resource::of_stream(only.as_str()));
    // Ignore an error here. The check of the operator reports why the ChangeStreamLeaders cannot be read.
    let objects = objects.list(&params).await.into_iter().flatten();
    let mut problems = BTreeMap::<_, Vec<_>>::new();
    for ChangeStreamLeader { spec, status, .. } in objects {
        if let Some(ready) = status.and_then(|status| resource::condition(&status, READY))
            && matches!(
                ready.reason,
                Some(Reason::PauseNotEnabled | Reason::RequestRefused | Reason::LeaderDoesNotStop)
            )
        {
            problems.entry(ready.message).or_default().push(spec.stream_name);
        }
    }
    let finding = |(message, names): (_, Vec<_>)| Hint(format!("{}: {message}", first_few(&names)));
    problems.into_iter().map(finding).collect()
}

/// The first names, and how many follow.
fn first_few(names: &[impl Borrow<str>]) -> String {
    match names.split_at_checked(NAMES) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
