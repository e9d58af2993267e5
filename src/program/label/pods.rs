//! Lists and patches Pods. The requests read only metadata, so they never see the environment variables of a container.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api,
    api::{ListParams, ObjectMeta, PartialObjectMeta, Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::marks::Labels;
use crate::{
    cluster::rejected_credentials,
    lock::{LockError, chain},
    program::targets,
    support::log::log,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed request.
pub(super) const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{}", rejected_credentials())]
    Unauthorized,
    /// Some admission policies also answer with 403, so the message begins with the server's text.
    #[error("{0}. Check that the Pod's Role allows `patch` and `list` on pods")]
    Forbidden(String),
    /// The usual answer of an admission policy or a webhook.
    #[error("the API server refused the request: {0}")]
    Refused(String),
    #[error("there is no such Pod. Check the variables POD_NAME and POD_NAMESPACE")]
    NotFound,
    #[error("the Pod has changed meanwhile")]
    Conflict,
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(super) fn log(&self, text: &str) {
        let error = self.to_string();
        log!(warn, target: targets::LABEL, error, "{text}");
    }
}

#[derive(Clone)]
pub(super) struct Pods {
    pub(super) api: Api<PartialObjectMeta<Pod>>,
    /// The name of the Pod that this process runs in.
    pub(super) own: String,
}

impl Pods {
    /// Lists from the API server's cache. Before Kubernetes 1.31, an uncached list reads all Pods of the namespace from etcd.
    pub(super) async fn with_label(&self, label: &str) -> Result<Vec<ObjectMeta>, Error> {
        let params = ListParams::default().labels(label).match_any();
        let pods = send(self.api.list(&params)).await?;
        Ok(pods.into_iter().map(|pod| pod.metadata).collect())
    }

    /// Replaces the labels `old` of the own Pod with `new`, and returns the Pod.
    pub(super) async fn relabel_own(&self, old: &Labels, new: &Labels) -> Result<ObjectMeta, Error> {
        let mut metadata = removal(old.keys());
        for (label, lock_token) in new {
            metadata["labels"][label] = "true".into();
            metadata["annotations"][label] = lock_token.as_ref().map(ToString::to_string).into();
        }
        self.patch(&self.own, metadata).await
    }

    /// Sends a patch that changes nothing. Unlike an access review, it also finds a wrong `POD_NAME`.
    pub(super) async fn check_patch(self) -> Result<(), LockError> {
        match self.relabel_own(&Labels::new(), &Labels::new()).await {
            Ok(_) => Ok(()),
            Err(
                error @ (Error::Unauthorized | Error::Forbidden(_) | Error::Refused(_) | Error::NotFound),
            ) => Err(LockError::ActionRequired(format!(
                "no service competes for its lock until this process can patch the Pod {}: {error}",
                self.own
            ))),
            Err(error) => Err(LockError::Unknown(error.to_string())),
        }
    }

    /// Removes labels from `pod` only if its resourceVersion is unchanged, because a Pod that has changed may lead again.
    pub(super) async fn unlabel(&self, pod: &ObjectMeta, labels: &[&String]) -> Result<(), Error> {
        let mut metadata = removal(labels.iter().copied());
        metadata["resourceVersion"] = pod.resource_version.clone().into();
        self.patch(pod.name.as_deref().unwrap_or_default(), metadata)
            .await
            .map(drop)
    }

    async fn patch(&self, pod: &str, metadata: Value) -> Result<ObjectMeta, Error> {
        let patch = Patch::Merge(json!({"metadata": metadata}));
        Ok(send(self.api.patch(pod, &PatchParams::default(), &patch))
            .await?
            .metadata)
    }
}

fn removal<'a>(labels: impl Iterator<Item = &'a String>) -> Value {
    let nulls: Value = labels.map(|label| (label, Value::Null)).collect();
    json!({"labels": nulls, "annotations": nulls})
}

async fn send<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    let Ok(reply) = timeout(REQUEST_TIMEOUT, request).await else {
        return Err(Error::Other("the API server does not respond".to_owned()));
    };
    reply.map_err(|error| match error {
        kube::Error::Api(status) => match status.code {
            400 | 422 => Error::Refused(status.message),
            401 => Error::Unauthorized,
            403 => Error::Forbidden(status.message),
            404 => Error::NotFound,
            409 => Error::Conflict,
            code => Error::Other(format!("the API server answered {code}: {}", status.message)),
        },
        error => Error::Other(chain(&error)),
    })
}
