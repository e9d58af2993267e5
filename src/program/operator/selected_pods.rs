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
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(pod) => {
                self.listed.insert(pod.name_any());
            }
            Event::InitDone => {
                self.names = Some(take(&mut self.listed));
                return true;
            }
            Event::Apply(pod) => {
                return self
                    .names
                    .as_mut()
                    .is_some_and(|names| names.insert(pod.name_any()));
            }
            Event::Delete(pod) => {
                return self
                    .names
                    .as_mut()
                    .is_some_and(|names| names.remove(&pod.name_any()));
            }
        }
        false
    }
}
