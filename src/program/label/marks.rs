//! The label of a stream, and the annotation beside it. All of it is pure.
//!
//! The label leaves out the name prefix, so two applications may share it. An annotation with the same key has the [`LockToken`], which
//! tells a former leader from the leader of another lock.

use std::{collections::BTreeMap, fmt};

use kube::api::ObjectMeta;

use crate::{
    FencingToken, StreamName,
    lease::{Naming, lease_name},
};

/// The start of each label. The name of the stream's Lease follows, without its name prefix.
pub(super) const PREFIX: &str = "leasewarden.dev/leads.";
/// The longest name that fits into a label, which has 63 characters after the slash.
const NAME_MAX: usize = 63 - "leads.".len();

/// A stream that this process leads.
#[derive(Debug, Clone)]
pub(crate) struct Lead {
    pub(crate) stream: StreamName,
    pub(crate) token: Option<FencingToken>,
    /// False for a job or a plain lock. These get a label too, but we do not list Pods to find their former leaders.
    pub(crate) is_service: bool,
    /// Whether the program accepts requests. Our Pod gets the label only then, but former leaders lose theirs without waiting for it.
    pub(crate) is_ready: bool,
}

/// A lock and a fencing token, which together identify one leadership. Its annotation is `TOKEN LOCK`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LockToken {
    token: i64,
    lock: String,
}

impl LockToken {
    fn supersedes(&self, annotation: &str) -> bool {
        annotation.split_once(' ').is_some_and(|(token, lock)| {
            lock == self.lock && token.parse().is_ok_and(|token: i64| token < self.token)
        })
    }
}

impl fmt::Display for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.token, self.lock)
    }
}

/// The lock tokens of the services that this process leads, by their labels.
pub(super) type LockTokens = BTreeMap<String, LockToken>;
/// The labels of a Pod, each with its annotation.
pub(super) type Labels = BTreeMap<String, Option<LockToken>>;

/// Derives the names of this process's labels and locks.
#[derive(Debug)]
pub(super) struct Names {
    /// The namespace of the Leases, or a name for another store.
    pub(super) place: String,
    pub(super) naming: Naming,
}

impl Names {
    pub(super) fn label(&self, stream: &str) -> String {
        if self.naming == Naming::Exact && stream.len() <= NAME_MAX {
            format!("{PREFIX}{stream}")
        } else {
            format!("{PREFIX}{}", lease_name(stream))
        }
    }

    /// The labels that the own Pod should have, and the lock tokens by which to find former leaders.
    pub(super) fn wanted(&self, leads: Vec<Lead>) -> (Labels, LockTokens) {
        let mut labels = Labels::new();
        let mut lock_tokens = LockTokens::new();
        for lead in leads {
            let label = self.label(lead.stream.as_str());
            let lock_token = lead.token.map(|token| LockToken {
                token: token.get(),
                lock: format!("{}/{}", self.place, self.naming.lease(lead.stream.as_str())),
            });
            if lead.is_service
                && let Some(lock_token) = &lock_token
            {
                lock_tokens.insert(label.clone(), lock_token.clone());
            }
            if lead.is_ready {
                labels.insert(label, lock_token);
            }
        }
        (labels, lock_tokens)
    }
}

/// The labels that `pod` still has from leaderships older than `lock_tokens`. A label without an annotation never counts as outdated.
pub(super) fn outdated<'a>(pod: &'a ObjectMeta, lock_tokens: &LockTokens) -> Vec<&'a String> {
    let annotations = pod.annotations.iter().flatten();
    annotations
        .filter(|(label, annotation)| {
            lock_tokens
                .get(*label)
                .is_some_and(|lock_token| lock_token.supersedes(annotation))
        })
        .map(|(label, _)| label)
        .collect()
}

/// Whether `pod` has the label and the annotation of each lock token.
pub(super) fn shows(pod: &ObjectMeta, lock_tokens: &LockTokens) -> bool {
    let (Some(labels), Some(annotations)) = (&pod.labels, &pod.annotations) else {
        return false;
    };
    lock_tokens.iter().all(|(label, lock_token)| {
        labels.get(label).is_some_and(|value| value == "true")
            && annotations.get(label) == Some(&lock_token.to_string())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_name_is_in_the_label_if_it_fits() {
        let [exact, derived] = [Naming::Exact, Naming::Derived].map(|naming| Names {
            place: "shop".to_owned(),
            naming,
        });
        let (fits, long) = ("a.b".repeat(19), "a".repeat(58));
        assert_eq!(exact.label(&fits), format!("{PREFIX}{fits}"));
        assert_eq!(derived.label(&fits), format!("{PREFIX}{}", lease_name(&fits)));
        assert_eq!(exact.label(&long), derived.label(&long));
    }

    #[test]
    fn a_lock_token_supersedes_only_lower_tokens_of_its_own_lock() {
        let lock_token = LockToken {
            token: 10,
            lock: "shop/orders".to_owned(),
        };
        assert!(lock_token.supersedes("9 shop/orders"));
        for kept in [
            "10 shop/orders",
            "11 shop/orders",
            "9 shop/blog.orders",
            "9 test/orders",
            "x shop/orders",
            "9",
            "",
        ] {
            assert!(!lock_token.supersedes(kept), "{kept}");
        }
    }
}
