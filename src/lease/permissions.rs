//! Asks the API server which permissions on Leases a user lacks, without trying them. `leasewarden doctor` uses this too.

use std::{sync::Arc, time::Duration};

use kube::{
    Client,
    api::{GetParams, PostParams},
    core::Request,
};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    api::{how_to_grant, leases},
    service::LeaseLockService,
};
use crate::{
    cluster::rejected_credentials,
    lock::{LockError, StreamName, chain},
};

const GROUP: &str = "coordination.k8s.io";

/// The verbs that a leader needs. `list` and `watch` only save requests.
const NEEDED: [&str; 3] = ["get", "create", "update"];
/// The verbs that a leader needs even if its Lease already exists.
const ALWAYS_NEEDED: [&str; 2] = ["get", "update"];

/// The time limit of all requests of one check.
const LIMIT: Duration = Duration::from_secs(10);

/// The permissions of a client's user on the Leases of a namespace. With the name of a Lease, each method asks only about that one.
pub(crate) struct Access<'a> {
    pub(crate) user: &'a Client,
    pub(crate) namespace: &'a str,
}

#[derive(Deserialize)]
struct Review<T> {
    status: T,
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

/// All that RBAC lets a user do in a namespace. The reply's `evaluationError` is ignored, because a binding of a deleted Role causes one.
/// So is `incomplete`, which any authorization webhook causes, as on managed clusters. Such a list still has all rules of RBAC.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rules {
    resource_rules: Option<Vec<Rule>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    api_groups: Vec<String>,
    resources: Vec<String>,
    verbs: Vec<String>,
}

impl Rule {
    /// Whether this rule allows `verb` on at least one Lease.
    fn allows(&self, verb: &str) -> bool {
        let has = |list: &[String], item: &str| list.iter().any(|one| one == item || one == "*");
        has(&self.api_groups, GROUP) && has(&self.resources, "leases") && has(&self.verbs, verb)
    }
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
                // Ask about `create` without a name, because a Role cannot limit it to one. If the Lease exists, `create` is not needed.
                ("create", Some(lease)) => self.may(verb, None).await? || self.finds(lease).await?,
                _ => self.may(verb, lease).await?,
            };
            if !is_fine {
                missing.push(verb);
            }
        }
        Ok(missing)
    }

    /// Returns the verbs that a leader needs, and that the user may not use on any Lease.
    async fn missing_for_all(&self) -> kube::Result<Vec<&'static str>> {
        let mut missing = self.missing(&ALWAYS_NEEDED, None).await?;
        if missing.is_empty() {
            return Ok(missing);
        }
        // Check the user's rules too: a Role may grant a verb only for named Leases, which the check above does not show.
        let spec = json!({"namespace": self.namespace});
        let rules: Rules = self.review("SelfSubjectRulesReview", spec).await?;
        let rules = rules.resource_rules.unwrap_or_default();
        missing.retain(|verb| !rules.iter().any(|rule| rule.allows(verb)));
        Ok(missing)
    }

    pub(crate) async fn may(&self, verb: &str, lease: Option<&str>) -> kube::Result<bool> {
        let spec = json!({"resourceAttributes": {
            "group": GROUP, "resource": "leases", "namespace": self.namespace, "verb": verb, "name": lease,
        }});
        let status: Verdict = self.review("SelfSubjectAccessReview", spec).await?;
        // An evaluation error, such as an authorization webhook that is down, is not a denial.
        if !status.allowed && !status.denied && !status.evaluation_error.is_empty() {
            return Err(kube::Error::Service(status.evaluation_error.into()));
        }
        Ok(status.allowed)
    }

    async fn review<T: DeserializeOwned>(&self, kind: &str, spec: Value) -> kube::Result<T> {
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});
        let request = Request::new(format!("/apis/authorization.k8s.io/v1/{}s", kind.to_lowercase()))
            .create(&PostParams::default(), review.to_string().into_bytes())
            .map_err(kube::Error::BuildRequest)?;
        Ok(self.user.request::<Review<T>>(request).await?.status)
    }

    /// Fails if the user may not lead with this Lease, or with any.
    async fn check(&self, lease: Option<&str>) -> Result<(), LockError> {
        let missing = match lease {
            Some(_) => self.missing(&NEEDED, lease).await,
            None => self.missing_for_all().await,
        };
        match missing {
            Ok(missing) if missing.is_empty() => Ok(()),
            Ok(missing) => Err(LockError::ActionRequired(format!(
                "missing permission: {} leases.{GROUP} in namespace {}{}. {}",
                missing.join(", "),
                self.namespace,
                lease.map_or_default(|lease| format!(", for the Lease {lease}")),
                how_to_grant(self.namespace)
            ))),
            // Let the check pass: this cluster forbids or lacks access reviews, so a retry would not help.
            Err(error) if is_forbidden_or_absent(&error) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 401 => {
                Err(LockError::ActionRequired(rejected_credentials()))
            }
            Err(error) => Err(LockError::Unknown(chain(&error))),
        }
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
    pub(super) async fn review(&self, stream: Option<&StreamName>) -> Result<(), LockError> {
        if let Some(stream) = stream {
            // No permission helps if the stream can have no Lease.
            self.naming.check(stream.as_str())?;
        }
        let api = Arc::clone(&self.api);
        let lease = stream.map(|stream| self.lease_name(stream));
        self.spawn(async move {
            let access = Access {
                user: &api.client,
                namespace: &api.namespace,
            };
            let silence = |_| LockError::Unknown(format!("the API server did not answer within {LIMIT:?}"));
            let answer = timeout(LIMIT, access.check(lease.as_deref())).await;
            answer.map_err(silence)?
        })
        .await
    }
}
