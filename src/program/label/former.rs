//! Removes the labels of former leaders, and notices if this process's own Pod has lost a label.
//!
//! A selector cannot ask for any of several labels. So each round lists the Pods with one label, and checks all labels of those Pods. A new
//! leadership gets its round at once. After that, the labels take turns.

use std::{collections::VecDeque, future::ready, time::Duration};

use tokio::{
    select,
    time::{MissedTickBehavior, interval, sleep},
};

use super::{
    labeler::Labeler,
    marks::{LockTokens, outdated, shows},
    pods::{Error, RETRY},
};
use crate::{
    program::targets,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        log::log,
    },
};

/// The time between two rounds while no leadership begins.
const RESYNC: Duration = Duration::from_secs(3);
/// The least time between two rounds, because hundreds of leaderships may begin at once.
const ROUND_MIN: Duration = Duration::from_millis(100);
/// How often to ask again if the Role lacks `list`.
const FORBIDDEN_RETRY: Duration = Duration::from_secs(60);

/// Decides which label the next round lists.
#[derive(Default)]
struct Rounds {
    lock_tokens: LockTokens,
    /// The labels that are new, or whose round has failed.
    urgent: VecDeque<String>,
    resyncs: usize,
}

impl Rounds {
    fn update(&mut self, lock_tokens: LockTokens) {
        let is_new = |label: &String| lock_tokens.get(label) != self.lock_tokens.get(label);
        self.urgent.retain(|label| !is_new(label));
        for label in lock_tokens.keys().filter(|label| is_new(label)) {
            self.urgent.push_front(label.clone());
        }
        self.lock_tokens = lock_tokens;
    }

    fn next(&mut self, is_resync: bool) -> Option<String> {
        if !is_resync {
            return self.urgent.pop_front();
        }
        self.resyncs += 1;
        let index = self.resyncs.checked_rem(self.lock_tokens.len())?;
        self.lock_tokens.keys().nth(index).cloned()
    }
}

impl Labeler {
    /// Runs the rounds forever.
    pub(super) async fn unlabel_former_leaders(&self) {
        let mut lock_tokens = self.lock_tokens.subscribe();
        let mut rounds = Rounds::default();
        let mut resync = interval(RESYNC);
        resync.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_logged = LastLogged::default();
        loop {
            rounds.update(lock_tokens.borrow_and_update().clone());
            let is_resync = select! {
                _ = lock_tokens.changed() => continue,
                _ = resync.tick() => true,
                () = ready(()), if !rounds.urgent.is_empty() => false,
            };
            let Some(label) = rounds.next(is_resync) else {
                continue;
            };
            let Err(error) = self.round(&label, &rounds.lock_tokens, is_resync).await else {
                sleep(ROUND_MIN).await;
                continue;
            };
            let (pause, log_again) = match error {
                Error::Forbidden(_) => (FORBIDDEN_RETRY, Duration::MAX),
                _ => (RETRY, LOG_AGAIN),
            };
            // A conflict usually means that the former leader has just removed its label itself.
            if !matches!(error, Error::Conflict) && last_logged.is_due(log_again, log_again) {
                error.log(&format!(
                    "cannot remove the label {label} from former leaders, so a frozen one would stay behind its Service"
                ));
            }
            if !rounds.urgent.contains(&label) {
                rounds.urgent.push_back(label);
            }
            sleep(pause).await;
        }
    }

    /// Unlabels the former leaders among the Pods with `label`. If one Pod cannot be patched, the others still are. Returns the last error.
    async fn round(&self, label: &str, lock_tokens: &LockTokens, is_resync: bool) -> Result<(), Error> {
        let mut is_labelled = false;
        let mut result = Ok(());
        for pod in self.pods.with_label(label).await? {
            let name = pod.name.clone().unwrap_or_default();
            if name == self.pods.own {
                is_labelled = shows(&pod, lock_tokens);
                continue;
            }
            let labels = outdated(&pod, lock_tokens);
            if labels.is_empty() {
                continue;
            }
            match self.pods.unlabel(&pod, &labels).await {
                Ok(()) => {
                    log!(info, target: targets::LABEL, "removed the label from {name}, a former leader");
                }
                Err(Error::NotFound) => {}
                // A policy may refuse only this Pod, so avoid the long backoff that follows a forbidden `list`.
                Err(error @ Error::Forbidden(_)) => result = Err(Error::Other(error.to_string())),
                Err(error) => result = Err(error),
            }
        }
        // Ask for a repair only in a resync, because the label of a new leadership may not have been written yet.
        if is_resync && !is_labelled {
            self.label_missing.notify_one();
        }
        result
    }
}
