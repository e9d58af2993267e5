//! Reports each `spec.paused` that the operator cannot begin or end. Only the object's condition `Ready` shows that.

use std::collections::BTreeMap;

use super::crash_takeover::first_few;
use crate::{
    StreamName,
    crd::{ChangeStreamLeader, READY},
    program::{
        admin::Finding::{self, Hint},
        observe::{
            LeaseReader,
            conditions::Reason::{LeaderDoesNotStop, PauseNotEnabled, RequestRefused},
            resource,
        },
    },
};

/// Checks the stream that the user has named, or else all. Those with the same message share a finding.
pub(super) async fn check(streams: &LeaseReader, only: Option<&StreamName>) -> Vec<Finding> {
    let objects = streams.api::<ChangeStreamLeader>(false);
    let params = only.map_or_default(|only| resource::of_stream(only.as_str()));
    // Ignore an error here. The check of the operator reports why the ChangeStreamLeaders cannot be read.
    let objects = objects.list(&params).await.into_iter().flatten();
    let mut problems = BTreeMap::<_, Vec<_>>::new();
    for ChangeStreamLeader { spec, status, .. } in objects {
        if let Some(ready) = status.and_then(|status| resource::condition(&status, READY))
            && matches!(
                ready.reason,
                Some(PauseNotEnabled | RequestRefused | LeaderDoesNotStop)
            )
        {
            problems.entry(ready.message).or_default().push(spec.stream_name);
        }
    }
    let finding = |(message, names): (_, Vec<_>)| Hint(format!("{}: {message}", first_few(&names)));
    problems.into_iter().map(finding).collect()
}
