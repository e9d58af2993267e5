//! Removes the labels of former leaders, and notices if the own Pod has lost one.
//!
//! A selector cannot ask for any of several labels. So each round lists the Pods with one label, and checks all labels of those Pods. A new
//! leadership gets its round at once. After that, the labels take turns.

use std::{collections::VecDeque, time::Duration};

use tokio::{
    select,
    time::{Instant, sleep, sleep_until},
};

use super::{
    labeler::Labeler,
    marks::{Terms, outdated, shows},
    pods::{Error, RETRY},
};
use crate::{
    program::targets,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        log::emit,
    },
};

/// The time between two rounds while no leadership begins.
const RESYNC: Duration = Duration::from_secs(3);
/// The least time between two rounds, because hundreds of leaderships may begin at once.
const ROUND_MIN: Duration = Duration::from_millis(100);
/// How often to ask again if the Role lacks `list`, as those of earlier releases do.
const FORBIDDEN_RETRY: Duration = Duration::from_secs(60);

/// Decides which label the next round lists.
#[derive(Default)]
struct Rounds {
    terms: Terms,
    /// The labels that are new, or whose round has failed.
    urgent: VecDeque<String>,
    resyncs: usize,
}

impl Rounds {
    fn update(&mut self, terms: Terms) {
        let is_new = |label: &String| terms.get(label) != self.terms.get(label);
        self.urgent.retain(|label| !is_new(label));
        for label in terms.keys().filter(|label| is_new(label)) {
            self.urgent.push_front(label.clone());
        }
        self.terms = terms;
    }

    fn next(&mut self) -> Option<String> {
        self.urgent.pop_front().or_else(|| {
            self.resyncs += 1;
            self.terms
                .keys()
                .nth(self.resyncs.checked_rem(self.terms.len())?)
                .cloned()
        })
    }
}

impl Labeler {
    /// It never completes.
    pub(super) async fn unlabel_former_leaders(&self) {
        let mut terms = self.terms.subscribe();
        let mut rounds = Rounds::default();
        let mut resync_at = Instant::now();
        let mut last_logged = LastLogged::default();
        let mut was_forbidden = false;
        loop {
            rounds.update(terms.borrow_and_update().clone());
            if rounds.urgent.is_empty() {
                select! {
                    _ = terms.changed() => continue,
                    () = sleep_until(resync_at) => {}
                }
            }
            // The label of a new leadership may still be on its way.
            let checks_own_pod = rounds.urgent.is_empty();
            resync_at = Instant::now() + RESYNC;
            let Some(label) = rounds.next() else { continue };
            let result = self.round(&label, &rounds.terms, checks_own_pod).await;
            let text = || {
                format!(
                    "cannot remove the label {label} from former leaders, so a frozen one would stay behind its Service"
                )
            };
            let pause = match &result {
                Ok(()) => ROUND_MIN,
                // Usually, the former leader has just removed its label itself.
                Err(Error::Conflict) => RETRY,
                Err(error @ Error::Forbidden(_)) => {
                    if !std::mem::replace(&mut was_forbidden, true) {
                        error.log(text());
                    }
                    FORBIDDEN_RETRY
                }
                Err(error) => {
                    if last_logged.is_due((), LOG_AGAIN) {
                        error.log(text());
                    }
                    RETRY
                }
            };
            if result.is_err() {
                rounds.urgent.push_back(label);
            }
            sleep(pause).await;
        }
    }

    /// Returns the last error. A Pod that cannot be changed does not keep the others from it.
    async fn round(&self, label: &str, terms: &Terms, checks_own_pod: bool) -> Result<(), Error> {
        let mut is_labelled = false;
        let mut result = Ok(());
        for pod in self.pods.with_label(label).await? {
            let name = pod.name.clone().unwrap_or_default();
            if name == self.pods.own {
                is_labelled = shows(&pod, terms);
                continue;
            }
            let labels = outdated(&pod, terms);
            if labels.is_empty() {
                continue;
            }
            match self.pods.unlabel(&pod, &labels).await {
                Ok(()) => emit(
                    move || tracing::info!(target: targets::LABEL, "removed the label from {name}, a former leader"),
                ),
                Err(Error::NotFound) => {}
                Err(error) => result = Err(error),
            }
        }
        if checks_own_pod && !is_labelled {
            self.label_missing.notify_one();
        }
        result
    }
}
