//! The names of the Pods that match the selector of crash takeover. They only explain a status, and never release a lock.

use std::{collections::HashSet, mem::take};

use kube::{ResourceExt, runtime::watcher::Event};

use super::exits::ObservedPod;

/// The selected Pods of one namespace.
#[derive(Default)]
pub(crate) struct SelectedPods {
    /// `None` before the first list, so that a restart of the operator changes no status.
    names: Option<HashSet<String>>,
    /// Collects the names while a paginated list is in progress.
    listed: HashSet<String>,
}

impl SelectedPods {
    /// Whether no Pod of this name matches the selector. False before the first list.
    pub(crate) fn lacks(&self, pod: &str) -> bool {
        self.names.as_ref().is_some_and(|names| !names.contains(pod))
    }

    /// Applies a watch event. Returns whether the names may have changed.
    pub(crate) fn apply(&mut self, event: &Event<ObservedPod>) -> bool {
        match (event, &mut self.names) {
            (Event::Apply(pod), Some(names)) => return names.insert(pod.name_any()),
            (Event::Delete(pod), Some(names)) => return names.remove(&pod.name_any()),
            (Event::Init, _) => self.listed.clear(),
            (Event::InitApply(pod), _) => self.listed.extend([pod.name_any()]),
            (Event::InitDone, names) => *names = Some(take(&mut self.listed)),
            (_, None) => {}
        }
        matches!(event, Event::InitDone)
    }
}
