//! Distinguishes the elections of other tools from our Leases, and from heartbeats. We never write to the Leases of other tools.

use crate::lease::protocol::wire;

/// With [`ELECTION_LABELS`], this selects the Leases for `--all-leases`. It leaves out the heartbeats of nodes, which may be hundreds a second.
pub(crate) const ELECTION_FIELDS: &str = "metadata.namespace!=kube-node-lease";
/// Leaves out the identity Leases of API servers. The second label is the one that they have in Kubernetes 1.26.
pub(crate) const ELECTION_LABELS: &str = "!apiserver.kubernetes.io/identity,k8s.io/component!=kube-apiserver";

/// The use that another tool makes of a Lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Foreign {
    Election,
    /// The Lease is only renewed, and never acquired. Many agents show in this way that they are alive.
    Heartbeat,
}

impl Foreign {
    /// `None` if the Lease is ours, or if nobody has used it.
    pub(super) fn of(lease: &wire::Lease) -> Option<Self> {
        let spec = &lease.spec;
        if lease.is_ours() || lease.note().is_some() {
            None
        } else if spec.acquire_time.is_some() || spec.lease_transitions.is_some() {
            Some(Self::Election)
        } else {
            (spec.renew_time.is_some() || !lease.holder().is_empty()).then_some(Self::Heartbeat)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Foreign::*, *};

    #[test]
    fn an_election_is_told_from_a_heartbeat_and_from_our_own_leases() {
        let at = "2026-01-01T00:00:00.000000Z";
        let elected =
            json!({"holderIdentity": "a", "acquireTime": at, "renewTime": at, "leaseTransitions": 0});
        let term = |holder: &str| {
            let term = json!({"id": "w", "holder": holder, "transitions": 0});
            json!({"name": "x", "annotations": {"leasewarden.dev/term": term.to_string()}})
        };
        let labels: Value = wire::LABELS.into_iter().collect();
        let plain = json!({"name": "x"});
        for (metadata, spec, expected) in [
            (&plain, &elected, Some(Election)),
            // Some libraries remove all else when they release the lock.
            (&plain, &json!({"leaseTransitions": 4}), Some(Election)),
            (
                &plain,
                &json!({"holderIdentity": "a", "renewTime": at}),
                Some(Heartbeat),
            ),
            (&plain, &json!({}), None),
            (&json!({"name": "x", "labels": labels}), &elected, None),
            (&term("a"), &elected, None),
            (&term("earlier"), &elected, Some(Election)),
        ] {
            let lease = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
            assert_eq!(Foreign::of(&lease), expected, "{metadata} {spec}");
        }
    }
}
