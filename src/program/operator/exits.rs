//! Decides whether a Pod's status proves that a leader's container has ended, and remembers such exits. The proof is the
//! [mark](crate::lease::mark): a random line that the leader writes to its termination log, and whose hash is in the Lease.
//!
//! Phase, conditions, `restartCount`, container ids and a deleted Pod prove nothing. Each can say "ended" while the process runs on.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use k8s_openapi::{
    api::core::v1::{ContainerStateTerminated, Pod, PodStatus},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{Resource, ResourceExt, runtime::watcher::Event};
use serde::Deserialize;

use crate::lease::{mark::hash_in, protocol::wire::MarkHash};

/// How long an exit is remembered after its Pod last showed it. The kubelet deletes a Pod right after its last status, which may be
/// before the release has succeeded.
const RETENTION: Duration = Duration::from_secs(60);

/// The exit codes of a program that handles SIGTERM, and of one that does not.
const STOP_CODES: [i32; 2] = [0, 143];

/// A Pod without its spec.
#[derive(Debug, Clone, Deserialize, Resource)]
#[resource(inherit = "Pod")]
pub(crate) struct ObservedPod {
    metadata: ObjectMeta,
    #[serde(default)]
    status: PodStatus,
}

/// The end of a marked container.
#[derive(Debug, Clone)]
pub(crate) struct Exit {
    pub(crate) pod: String,
    pub(crate) reason: &'static str,
    pub(crate) code: i32,
    /// Whether the container has obeyed the SIGTERM for its Pod's deletion. It may have been unable to release its lock, because
    /// `kubectl delete` and `helm uninstall` remove its Role at the same time.
    pub(crate) is_stop: bool,
    /// `None` while the Pod's status still shows this exit.
    forget_at: Option<Instant>,
}

/// The containers whose end this status proves.
fn proven_exits(pod: &ObservedPod) -> impl Iterator<Item = (MarkHash, Exit)> {
    let proof = |end: &ContainerStateTerminated| {
        // If a runtime loses track of a process, which may live on, it reports another reason, or 255 (containerd) or -1 (CRI-O).
        let reason = ["Completed", "Error", "OOMKilled"]
            .into_iter()
            .find(|reason| end.reason.as_deref() == Some(reason))?;
        let code = end.exit_code;
        if !(0..255).contains(&code) {
            return None;
        }
        let exit = Exit {
            pod: pod.name_any(),
            reason,
            code,
            is_stop: pod.metadata.deletion_timestamp.is_some() && STOP_CODES.contains(&code),
            forget_at: None,
        };
        Some((hash_in(end.message.as_ref()?)?, exit))
    };
    let status = &pod.status;
    [
        &status.container_statuses,
        &status.init_container_statuses,
        &status.ephemeral_container_statuses,
    ]
    .into_iter()
    .flatten()
    .flatten()
    .flat_map(|container| [&container.state, &container.last_state])
    .filter_map(move |state| proof(state.as_ref()?.terminated.as_ref()?))
}

/// The exits in one namespace.
#[derive(Default)]
pub(crate) struct Exits(HashMap<MarkHash, Exit>);

impl Exits {
    pub(crate) fn get(&self, container: &str) -> Option<&Exit> {
        self.0.get(container)
    }

    /// Applies a watch event. Returns whether there may be new exits to compare with the holders of the Leases.
    pub(crate) fn apply(&mut self, event: &Event<ObservedPod>, now: Instant) -> bool {
        let known = self.0.len();
        match event {
            Event::Init => self.forget_later(None, now),
            Event::InitApply(pod) => {
                self.0.extend(proven_exits(pod));
                return false;
            }
            Event::InitDone => return true,
            Event::Apply(pod) => {
                self.forget_later(Some(&pod.name_any()), now);
                self.0.extend(proven_exits(pod));
            }
            Event::Delete(pod) => {
                self.0.extend(proven_exits(pod));
                self.forget_later(Some(&pod.name_any()), now);
            }
        }
        let is_new = self.0.len() > known;
        self.0.retain(|_, exit| exit.forget_at.is_none_or(|at| now < at));
        is_new
    }

    /// Starts the [`RETENTION`] period for the exits of one Pod, or of all Pods if `pod` is `None`.
    fn forget_later(&mut self, pod: Option<&str>, now: Instant) {
        for exit in self.0.values_mut() {
            if pod.is_none_or(|pod| pod == exit.pod) {
                exit.forget_at.get_or_insert(now + RETENTION);
            }
        }
    }
}

#[cfg(test)]
mod tests;
