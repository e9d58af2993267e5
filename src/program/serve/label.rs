//! Labels the Pod while one of its programs leads, so that a Service can select the leader.

use std::{collections::BTreeSet, error::Error, time::Duration};

use k8s_openapi::api::core::v1;
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Map, Value, json};
use tokio::{
    select,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::held::Held;
use crate::{
    lease::lease_name,
    lock::chain,
    program::{cli::config::Cluster, targets, usage::usage},
    support::last_logged::{LOG_AGAIN, LastLogged},
};

/// The start of each label. The name of the stream's Lease follows, without its name prefix.
const PREFIX: &str = "leasewarden.dev/leads.";
/// How often to look for locks that have expired, and to try again after an error.
const PAUSE: Duration = Duration::from_secs(1);
const REQUEST_LIMIT: Duration = Duration::from_secs(5);

/// The longest name that fits into a label, which has 63 characters after the slash.
const NAME_MAX: usize = 63 - "leads.".len();

fn label_of(stream: &str, is_exact: bool) -> String {
    if is_exact && stream.len() <= NAME_MAX {
        format!("{PREFIX}{stream}")
    } else {
        format!("{PREFIX}{}", lease_name(stream))
    }
}

/// The Pod that this process runs in.
pub(crate) struct Pod {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl std::fmt::Debug for Pod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Pod {
    /// The Pod that this process runs in.
    pub(super) async fn of_this_process(cluster: Cluster) -> Result<Self, Box<dyn Error>> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let advice = "--label-leader needs the name of the Pod. Set the variable POD_NAME with a fieldRef to metadata.name";
        let name = variable("POD_NAME").ok_or_else(|| usage(advice))?;
        let config = cluster.config().await?;
        Ok(Self {
            client: crate::cluster::client(&config)?,
            name,
            namespace: variable("POD_NAMESPACE").unwrap_or(config.default_namespace),
        })
    }

    /// Keeps a label for each stream that callers lead. First removes those that an earlier process has left. When `ended` is
    /// cancelled, it removes all.
    pub(super) async fn label(self, held: Held, is_exact: bool, ended: CancellationToken) {
        let pods = Api::<v1::Pod>::namespaced(self.client.clone(), &self.namespace);
        let (mut changes, mut last_logged) = (held.changes(), LastLogged::default());
        // The labels that the Pod has, if we know.
        let mut present = None;
        loop {
            let ending = ended.is_cancelled();
            let streams = if ending { BTreeSet::new() } else { held.now() };
            let wanted: BTreeSet<_> = streams
                .iter()
                .map(|stream| label_of(stream.as_str(), is_exact))
                .collect();
            if present.as_ref() != Some(&wanted) {
                match timeout(REQUEST_LIMIT, self.write(&pods, present.as_ref(), &wanted)).await {
                    Ok(Ok(labels)) => {
                        let is_new = present.replace(labels).is_none();
                        if is_new {
                            continue; // the Pod may have old labels
                        }
                    }
                    failed => {
                        present = None;
                        let error = match failed {
                            Ok(Err(error)) => chain(&error),
                            _ => "the API server does not respond".to_owned(),
                        };
                        if last_logged.is_due(error.clone(), LOG_AGAIN) {
                            tracing::warn!(
                                target: targets::SERVE_LABEL, error,
                                "cannot label the Pod {self:?}. This needs the permission to patch Pods"
                            );
                        }
                    }
                }
            } else if ending {
                return;
            }
            select! {
                _ = changes.changed() => {}
                () = ended.cancelled(), if !ending => {}
                () = sleep(PAUSE) => {}
            }
        }
    }

    /// Changes the labels from `present` to `wanted`, and returns those that the Pod has then.
    async fn write(
        &self,
        pods: &Api<v1::Pod>,
        present: Option<&BTreeSet<String>>,
        wanted: &BTreeSet<String>,
    ) -> kube::Result<BTreeSet<String>> {
        let old = present
            .into_iter()
            .flatten()
            .map(|label| (label.clone(), Value::Null));
        let new = wanted.iter().map(|label| (label.clone(), "true".into()));
        let labels: Map<_, _> = old.chain(new).collect();
        let patch = Patch::Merge(json!({"metadata": {"labels": labels}}));
        let pod = pods.patch(&self.name, &PatchParams::default(), &patch).await?;
        let labels = pod.labels().keys().filter(|label| label.starts_with(PREFIX));
        Ok(labels.cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_name_is_in_the_label_if_it_fits() {
        let (fits, long) = ("a.b".repeat(19), "a".repeat(58));
        assert_eq!(label_of(&fits, true), format!("{PREFIX}{fits}"));
        assert_eq!(label_of(&fits, false), format!("{PREFIX}{}", lease_name(&fits)));
        assert_eq!(label_of(&long, true), label_of(&long, false));
    }
}
