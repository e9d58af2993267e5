//! Finds the Pod of this process, and starts and stops the task that reconciles the labels.

use std::time::Duration;

use kube::Api;
use tokio::{
    runtime::Handle,
    select,
    sync::{Notify, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    marks::{Lead, LockTokens, Names},
    pods::Pods,
};
use crate::{
    StreamName,
    election::Permissions,
    lease::{Naming, lease_name},
    program::{options::store::Store, targets, usage::usage},
    support::log::{flush, log},
};

/// How long an exit waits until the labels are removed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The state that the two loops share.
pub(crate) struct Labeler {
    pub(super) pods: Pods,
    pub(super) names: Names,
    /// Set if this process can lead only one stream: the label of that stream. The Pod's other labels then belong to other processes.
    pub(super) only_label: Option<String>,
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
        let names = match store.identity()? {
            Some(identity) => Names {
                place: lease_name(&identity),
                naming: Naming::Derived,
            },
            None => Names {
                place: locks
                    .namespace
                    .as_ref()
                    .unwrap_or(&config.default_namespace)
                    .clone(),
                naming: Naming::new(locks.name_prefix.as_deref(), locks.exact_name)?,
            },
        };
        let client = crate::cluster::client(&config)?;
        let api = Api::namespaced(
            client,
            &variable("POD_NAMESPACE").unwrap_or(config.default_namespace),
        );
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
