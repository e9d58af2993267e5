//! Asks the API server which permissions on Leases a user lacks, without trying them. `leasewarden doctor` uses this too.

use std::time::Duration;

use kube::{
    Client,
    api::{GetParams, PostParams},
    core::Request,
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use tokio::time::timeout;

use super::{
    api::{how_to_grant, leases},
    service::LeaseLockService,
};
use crate::lock::{LockError, StreamName, chain};

/// A leader cannot do without these. `list` and `watch` only save requests.
const NEEDED: [&str; 3] = ["get", "create", "update"];

/// The time limit of all requests of one check.
const LIMIT: Duration = Duration::from_secs(10);

/// The permissions of a client's user on the Leases of a namespace. With the name of a Lease, each method asks only about that one.
pub(crate) struct Access<'a> {
    pub(crate) user: &'a Client,
    pub(crate) namespace: &'a str,
}

#[derive(Deserialize)]
struct Review {
    status: Verdict,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Verdict {
    allowed: bool,
    #[serde(default)]
    denied: bool,
    #[serde(default)]
    evaluation_error: String,
}

impl Access<'_> {
    /// Returns the `verbs` that the user may not use.
    pub(crate) async fn missing(
        &self,
        verbs: &[&'static str],
        lease: Option<&str>,
    ) -> kube::Result<Vec<&'static str>> {
        let mut missing = Vec::new();
        for &verb in verbs {
            let is_fine = match (verb, lease) {
                // A Role cannot limit this verb to a name, and a Lease that exists does not need it.
                ("create", Some(lease)) => self.may(verb, None).await? || self.finds(lease).await?,
                _ => self.may(verb, lease).await?,
            };
            if !is_fine {
                missing.push(verb);
            }
        }
        Ok(missing)
    }

    pub(crate) async fn may(&self, verb: &str, lease: Option<&str>) -> kube::Result<bool> {
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": {
                "group": "coordination.k8s.io", "resource": "leases", "namespace": self.namespace, "verb": verb, "name": lease,
            }},
        });
        let request = Request::new("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews")
            .create(&PostParams::default(), review.to_string().into_bytes())
            .map_err(kube::Error::BuildRequest)?;
        let Review { status } = self.user.request(request).await?;
        // An evaluation error, such as an authorization webhook that is down, is not a denial.
        if !status.allowed && !status.denied && !status.evaluation_error.is_empty() {
            return Err(kube::Error::Service(status.evaluation_error.into()));
        }
        Ok(status.allowed)
    }

    async fn finds(&self, lease: &str) -> kube::Result<bool> {
        let request = leases(self.namespace).get(lease, &GetParams::default());
        let request = request.map_err(kube::Error::BuildRequest)?;
        match self.user.request::<IgnoredAny>(request).await {
            Err(error) if is_forbidden_or_absent(&error) => Ok(false),
            answer => answer.map(|_| true),
        }
    }
}

fn is_forbidden_or_absent(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 403 | 404))
}

impl LeaseLockService {
    /// Carries out `Backend::check_permissions`.
    pub(super) async fn review(&self, stream: &StreamName) -> Result<(), LockError> {
        // No permission helps if the stream can have no Lease.
        self.naming.check(stream.as_str())?;
        let client = self.api.client.clone();
        let namespace = self.namespace().to_owned();
        let lease = self.lease_name(stream);
        self.spawn(async move {
            let access = Access {
                user: &client,
                namespace: &namespace,
            };
            match timeout(LIMIT, access.missing(&NEEDED, Some(&lease))).await {
                Ok(Ok(missing)) if missing.is_empty() => Ok(()),
                Ok(Ok(missing)) => Err(LockError::ActionRequired(format!(
                    "missing permission: {} leases.coordination.k8s.io in namespace {namespace}, for the Lease {lease}. {}",
                    missing.join(", "),
                    how_to_grant(&namespace)
                ))),
                // This cluster forbids or lacks access reviews, so a retry would not help.
                Ok(Err(error)) if is_forbidden_or_absent(&error) => Ok(()),
                Ok(Err(error)) => Err(LockError::Unknown(chain(&error))),
                Err(_) => Err(LockError::Unknown(format!("the API server did not answer within {LIMIT:?}"))),
            }
        })
        .await
    }
}
