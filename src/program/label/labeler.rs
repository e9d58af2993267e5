//! Labels the Pod of this process while it leads. The same task runs the rounds of [`former`](super::former).

use std::time::Duration;

use kube::{Api, api::ObjectMeta};
use tokio::{
    runtime::Handle,
    select,
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    marks::{Labels, Lead, LockTokens, Names, PREFIX},
    pods::{Error, Pods, RETRY},
};
use crate::{
    StreamName,
    election::Permissions,
    lease::{Naming, lease_name},
    program::{options::store::Store, targets, usage::usage},
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        log::{flush, log},
    },
};

/// How long an exit waits until the labels are removed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The state that the two loops share.
pub(crate) struct Labeler {
    pub(super) pods: Pods,
    names: Names,
    /// Set if this process can lead only one stream: the label of that stream. The Pod's other labels then belong to other processes.
    only_label: Option<String>,
    pub(super) lock_tokens: watch::Sender<LockTokens>,
    /// Notified when a list of Pods shows that our own Pod lacks a label.
    pub(super) label_missing: Notify,
}

impl Labeler {
    /// Creates the labeler for the Pod that this process runs in. This sends no request yet.
    pub(crate) async fn new(store: &Store, only_stream: Option<&StreamName>) -> anyhow::Result<Self> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let advice = "--label-leader needs the name of the Pod. Set the variable POD_NAME with a fieldRef to metadata.name";
        let own = variable("POD_NAME").ok_or_else(|| usage(advice))?;
        let locks = &store.locks;
        let config = locks.cluster.config().await?;
        let lease_namespace = locks.namespace.as_ref().unwrap_or(&config.default_namespace);
        let names = match store.identity()? {
            Some(identity) => Names {
                place: lease_name(&identity),
                naming: Naming::Derived,
            },
            None => Names {
                place: lease_namespace.clone(),
                naming: Naming::new(locks.name_prefix.as_deref(), locks.exact_name)?,
            },
        };
        let client = crate::cluster::client(&config)?;
        let pod_namespace = variable("POD_NAMESPACE").unwrap_or(config.default_namespace);
        let api = Api::namespaced(client, &pod_namespace);
        Ok(Self {
            pods: Pods { api, own },
            only_label: only_stream.map(|stream| names.label(stream.as_str())),
            names,
            lock_tokens: watch::Sender::default(),
            label_missing: Notify::new(),
        })
    }

    /// Starts to check whether this process may label its own Pod. The permission to `list` Pods is optional, and is not checked.
    ///
    /// A service must wait for this check before it competes. A leader without the label would leave the Service empty.
    pub(crate) fn check_permissions(&self) -> Permissions {
        let pods = self.pods.clone();
        Permissions::check_with(&Handle::current(), "label its Pod", None, move || {
            pods.clone().check_patch()
        })
    }

    /// Reconciles the labels with `leads`, which it calls after each of the `changes`, and once a second.
    pub(crate) fn start(
        self,
        changes: watch::Receiver<impl Send + Sync + 'static>,
        leads: impl Fn() -> Vec<Lead> + Send + 'static,
    ) -> LabelTask {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            select! {
                () = self.label_own_pod(changes, leads, stopped) => {}
                () = self.unlabel_former_leaders() => {}
            }
        }));
        LabelTask { task, stop }
    }

    /// Labels the Pod of this process while it leads. Returns once `stop` is cancelled, and the labels are removed.
    async fn label_own_pod(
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

pub(crate) struct LabelTask {
    task: AbortOnDropHandle<()>,
    stop: CancellationToken,
}

impl LabelTask {
    /// Removes the labels of this process.
    pub(crate) async fn stop(self) {
        self.stop.cancel();
        if timeout(STOP_TIMEOUT, self.task).await.is_err() {
            log!(warn, target: targets::LABEL, "could not update the labels of this Pod before the exit");
            flush().await;
        }
    }
}
