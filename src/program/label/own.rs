//! Labels the Pod of this process while it leads.

use kube::api::ObjectMeta;
use tokio::{select, sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    labeler::Labeler,
    marks::{Labels, Lead, PREFIX},
    pods::{Error, RETRY},
};
use crate::{
    program::targets,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        log::log,
    },
};

impl Labeler {
    /// Returns once `stop` is cancelled, and the labels are removed.
    pub(super) async fn label_own_pod(
        &self,
        mut changes: watch::Receiver<impl Sized>,
        leads: impl Fn() -> Vec<Lead>,
        stop: CancellationToken,
    ) {
        let mut last_logged = LastLogged::default();
        // The labels on the Pod. `None` at the start, and after a request that may or may not have been applied.
        let mut written = None;
        let mut announced = Labels::new();
        let mut needs_repair = false;
        loop {
            let is_stopping = stop.is_cancelled();
            let (wanted, lock_tokens) = self.names.wanted(if is_stopping { Vec::new() } else { leads() });
            if *self.lock_tokens.borrow() != lock_tokens {
                self.lock_tokens.send_replace(lock_tokens);
            }
            if written.as_ref() != Some(&wanted) || (needs_repair && !wanted.is_empty()) {
                match self.write(written.take(), &wanted).await {
                    Ok(()) => {
                        log_new(&wanted, &announced);
                        announced.clone_from(&wanted);
                        written = Some(wanted);
                    }
                    Err(error) if last_logged.is_due(error.to_string(), LOG_AGAIN) => {
                        error.log(&format!(
                            "cannot update the labels of the Pod {}. Trying again",
                            self.pods.own
                        ));
                    }
                    Err(_) => {}
                }
            }
            if is_stopping && written.is_some() {
                return;
            }
            needs_repair = select! {
                () = self.label_missing.notified() => true,
                Ok(()) = changes.changed() => false,
                () = stop.cancelled(), if !is_stopping => false,
                // The periodic check also notices locks that have expired.
                () = sleep(RETRY) => false,
            };
        }
    }

    async fn write(&self, written: Option<Labels>, wanted: &Labels) -> Result<(), Error> {
        let old = match written {
            Some(written) => written,
            None => {
                // The reply to a patch shows the Pod, so the Role needs no `get`.
                let pod = self.pods.relabel_own(&Labels::new(), wanted).await?;
                let leftovers = self.leftovers(pod, wanted);
                if leftovers.is_empty() {
                    return Ok(());
                }
                leftovers
            }
        };
        self.pods.relabel_own(&old, wanted).await.map(drop)
    }

    /// The unwanted labels of ours on `pod`. They remain after a failed request, or after a restart of this process.
    fn leftovers(&self, pod: ObjectMeta, wanted: &Labels) -> Labels {
        let is_ours = |label: &String| match &self.only_label {
            Some(only) => label == only,
            None => label.starts_with(PREFIX),
        };
        let labels = pod.labels.unwrap_or_default().into_keys();
        labels
            .filter(|label| is_ours(label) && !wanted.contains_key(label))
            .map(|label| (label, None))
            .collect()
    }
}

/// Logs each label that the Pod has just received, because users cannot guess the label of a stream whose name is encoded.
fn log_new(written: &Labels, announced: &Labels) {
    for label in written.keys().filter(|label| !announced.contains_key(*label)) {
        log!(info, target: targets::LABEL, "a Service can select the leader with {label}=true");
    }
}
