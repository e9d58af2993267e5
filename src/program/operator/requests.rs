//! Middleware for the operator's clients. It counts API requests, and tracks which kinds of them fail, for the log, the readiness
//! probe and a metric. Error responses are logged here, so callers do not log them again.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use kube::{Client, client::Body, core::Status};
use tokio::time::Instant;
use tower::BoxError;

use super::metrics::Counters;
use crate::{
    cluster::advice_for,
    lease::{is_admission_error, is_terminating},
    lock::chain,
    program::{observe::connection::Connection, targets},
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        mutex::lock,
        text::{printable, shorten},
    },
};

/// The longest backoff between two reconciles of a failing key.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(16);

/// How often the warning about a refused request is repeated. The interval is long, because a refusal lasts until an
/// administrator acts.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(600);
/// How many bytes of the API server's message are logged. It may quote a whole field.
const MESSAGE_MAX: usize = 1024;

const NO_CRD: &str = "the CustomResourceDefinition changestreamleaders.leasewarden.dev is not installed. Install it with \
                      `leasewarden crd | kubectl apply --server-side -f -`";

/// Why requests of one kind fail.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    /// The API server refuses the requests until an administrator changes a permission or a setting.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Transient(String),
}

/// A kind of request, in RBAC terms.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestKind {
    pub(crate) verb: &'static str,
    /// The resource with its API group, such as `leases.coordination.k8s.io`.
    pub(crate) resource: String,
    /// `None` for all namespaces.
    pub(crate) namespace: Option<String>,
}

/// How much the operator depends on the requests of a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Need {
    /// Failures affect alerts and readiness.
    #[default]
    Required,
    /// A namespace may take back the permission at any time, so its refusal is not logged.
    Revocable,
    /// The operator can do without the requests, so their failures are not tracked.
    Optional,
}

/// The current failures of one client.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    sent: Counters<3>,
    need: Need,
    failing: Mutex<BTreeMap<RequestKind, Failure>>,
    /// When a denial of a single object was last logged. The key is the kind of request, and the quota, policy or field that
    /// denied it.
    denials: Mutex<BTreeMap<(RequestKind, String), Instant>>,
}

/// Why the last request of its kind failed.
#[derive(Debug)]
struct Failure {
    problem: Problem,
    at: Instant,
    last_logged: LastLogged<Problem>,
}

impl Failure {
    /// A needed request is retried within [`MAX_BACKOFF`]. Much older failures do not count, because no success may ever come to clear
    /// them.
    fn is_current(&self) -> bool {
        self.at.elapsed() < 2 * MAX_BACKOFF
    }
}

impl Requests {
    /// A client that counts its requests in `sent`, and the record of its failures.
    pub(crate) fn client(
        connection: &Arc<Connection>,
        sent: &Counters<3>,
        need: Need,
    ) -> (Client, Arc<Self>) {
        let requests = Arc::new(Self {
            sent: sent.clone(),
            need,
            ..Self::default()
        });
        let own = Arc::clone(&requests);
        let client = connection.client(move |connection, request| Arc::clone(&own).send(connection, request));
        (client, requests)
    }

    /// Which kinds of requests fail. This leaves out Events and adoptions, because no status depends on them.
    pub(crate) fn failing(&self) -> Vec<RequestKind> {
        let failing = lock(&self.failing);
        let needed = failing
            .iter()
            .filter(|(_, failure)| failure.is_current())
            .filter(|(kind, _)| !kind.resource.starts_with("events.") && kind.verb != "patch");
        needed.map(|(kind, _)| kind.clone()).collect()
    }

    /// Why the API server refuses requests for one of these resources, if it does.
    pub(crate) fn refusal(&self, namespace: &str, resources: &[&str]) -> Option<String> {
        let is_asked = |kind: &RequestKind| {
            kind.namespace.as_deref() == Some(namespace) && resources.contains(&kind.resource.as_str())
        };
        let failing = lock(&self.failing);
        failing.iter().find_map(|(kind, failure)| match &failure.problem {
            Problem::Refused(text) if is_asked(kind) && failure.is_current() => Some(text.clone()),
            _ => None,
        })
    }

    async fn send(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request<Body>,
    ) -> Result<Response<Body>, BoxError> {
        let kind = RequestKind::of(&request);
        let is_tracked = self.need != Need::Optional;
        let began = Instant::now();
        let reply = connection.send(request).await.inspect_err(|error| {
            self.count(&kind, began, "error".to_owned());
            let problem = Problem::Transient(format!("cannot {kind}: {}", chain(&**error)));
            self.report(&kind, is_tracked.then_some(problem));
        })?;
        self.count(&kind, began, reply.status().as_u16().to_string());
        if reply.status().is_success() {
            self.report(&kind, None);
            return Ok(reply);
        }
        let (head, body) = reply.into_parts();
        let body = body.collect().await?.to_bytes();
        let mut status: Status = serde_json::from_slice(&body).unwrap_or_default();
        status.code = head.status.as_u16();
        status.message = printable(&shorten(&status.message, MESSAGE_MAX));
        let problem = problem(&kind, &status).filter(|_| is_tracked);
        if problem.is_none() && self.is_new_denial(&kind, &status) {
            let Status { code, message, .. } = &status;
            tracing::warn!(
                target: targets::OPERATOR_REQUESTS,
                "the API server refuses to {kind} ({code}), maybe for more objects too: {message}"
            );
        }
        self.report(&kind, problem);
        Ok(Response::from_parts(head, Body::from(body)))
    }

    /// Whether a reply about a single object needs a line in the log. Thousands may be refused for the same reason, while others succeed.
    fn is_new_denial(&self, kind: &RequestKind, status: &Status) -> bool {
        // These are routine: a deleted object, a write conflict, an expired resourceVersion, and a terminating namespace.
        if [404, 409, 410].contains(&status.code) || is_terminating(status) {
            return false;
        }
        // Deduplicate by the text before the first colon. The rest varies with the object's name or the usage of a quota.
        let refuser = cause(status).split(": ").next().unwrap_or_default();
        let mut denials = lock(&self.denials);
        let key = (kind.clone(), refuser.to_owned());
        denials.retain(|_, logged| logged.elapsed() < REFUSAL_LOG_INTERVAL);
        let is_new = !denials.contains_key(&key);
        denials.entry(key).or_insert_with(Instant::now);
        is_new
    }

    fn count(&self, kind: &RequestKind, began: Instant, code: String) {
        tracing::debug!(
            target: targets::OPERATOR_REQUESTS,
            operation = %kind,
            duration_ms = i64::try_from(began.elapsed().as_millis()).ok(),
            result = code,
            "API request"
        );
        let labels = [
            ("verb", kind.verb.to_owned()),
            ("resource", kind.resource.clone()),
            ("code", code),
        ];
        self.sent.get_or_create(&labels).inc();
    }

    /// Records the result of a request, where `None` clears a failure. Logs a new problem, a periodic reminder, and the recovery.
    fn report(&self, kind: &RequestKind, problem: Option<Problem>) {
        let mut failing = lock(&self.failing);
        let Some(problem) = problem else {
            if failing.remove(kind).is_some() {
                tracing::info!(target: targets::OPERATOR_REQUESTS, "this request works again: {kind}");
            }
            return;
        };
        failing.retain(|_, failure| failure.at.elapsed() < REFUSAL_LOG_INTERVAL);
        let known = failing.remove(kind);
        let mut last_logged = known.map_or_default(|known| known.last_logged);
        let is_refusal = matches!(problem, Problem::Refused(_));
        let every = if is_refusal {
            REFUSAL_LOG_INTERVAL
        } else {
            LOG_AGAIN
        };
        let is_expected = is_refusal && self.need == Need::Revocable && kind.namespace.is_some();
        if !is_expected && last_logged.is_due(problem.clone(), every) {
            tracing::warn!(target: targets::OPERATOR_REQUESTS, "{problem}");
        }
        let failure = Failure {
            problem,
            at: Instant::now(),
            last_logged,
        };
        failing.insert(kind.clone(), failure);
    }
}

/// Why requests of this kind fail. `None` if the reply is only about a single object.
fn problem(kind: &RequestKind, status: &Status) -> Option<Problem> {
    let message = cause(status);
    if is_terminating(status) || is_admission_error(message) {
        return None;
    }
    match status.code {
        403 => Some(Problem::Refused(format!(
            "missing permission (403): {kind}. Grant it to the operator's service account ({message})"
        ))),
        // For example, the user has configured an invalid label selector.
        400 if kind.verb == "list" => Some(Problem::Refused(format!(
            "invalid request (400): {kind}: {message}"
        ))),
        404 if ["list", "watch"].contains(&kind.verb) => Some(Problem::Transient(NO_CRD.to_owned())),
        401 | 429 | 500.. => Some(Problem::Transient(format!(
            "cannot {kind}: the API server answered {}: {message}{}",
            status.code,
            advice_for(status.code)
        ))),
        _ => None,
    }
}

/// The message without the prefix `KIND "NAME" is forbidden: `, so that it is the same for all objects.
fn cause(status: &Status) -> &str {
    let starts = ["\" is forbidden: ", "\" is invalid: "];
    let parts = starts
        .into_iter()
        .find_map(|start| status.message.split_once(start));
    parts.map_or(&status.message, |(_, cause)| cause)
}

impl RequestKind {
    /// Reads the path, such as `/apis/GROUP/VERSION/namespaces/NAMESPACE/RESOURCE/NAME/SUBRESOURCE`.
    fn of<B>(request: &Request<B>) -> Self {
        let parts: Vec<_> = request.uri().path().split('/').skip(1).collect();
        let (group, rest) = match &parts[..] {
            ["apis", group, _version, rest @ ..] => (format!(".{group}"), rest),
            // Pods are below `/api/v1`, and have no group.
            other => (String::new(), other.get(2..).unwrap_or_default()),
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] => (Some((*namespace).to_owned()), rest),
            rest => (None, rest),
        };
        let resource = match rest {
            [resource, _name, subresource, ..] => format!("{resource}/{subresource}{group}"),
            _ => format!("{}{group}", rest.first().unwrap_or(&"")),
        };
        let query = request.uri().query().unwrap_or_default();
        let verb = match *request.method() {
            Method::GET if query.contains("watch=") => "watch",
            Method::GET if rest.len() < 2 => "list",
            Method::GET => "get",
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            _ => "delete",
        };
        Self {
            verb,
            resource,
            namespace,
        }
    }
}

impl fmt::Display for RequestKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)?;
        match &self.namespace {
            Some(namespace) => write!(f, " in namespace {namespace}"),
            None => f.write_str(" in all namespaces"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_named_as_in_a_role() {
        let lease = "/apis/coordination.k8s.io/v1/namespaces/shop/leases";
        let object = "/apis/leasewarden.dev/v1beta1/namespaces/shop/changestreamleaders/orders/status";
        for (method, path, kind) in [
            (
                Method::GET,
                format!("{lease}?watch=true"),
                "watch leases.coordination.k8s.io in namespace shop",
            ),
            (
                Method::GET,
                format!("{lease}/orders"),
                "get leases.coordination.k8s.io in namespace shop",
            ),
            (
                Method::PUT,
                object.to_owned(),
                "update changestreamleaders/status.leasewarden.dev in namespace shop",
            ),
            (
                Method::GET,
                "/apis/leasewarden.dev/v1beta1/changestreamleaders?limit=500".to_owned(),
                "list changestreamleaders.leasewarden.dev in all namespaces",
            ),
        ] {
            let request = Request::builder().method(method).uri(path).body(()).unwrap();
            assert_eq!(RequestKind::of(&request).to_string(), kind);
        }
    }

    #[test]
    fn a_kind_of_request_fails_until_one_succeeds() {
        let requests = Requests::default();
        let request = Request::get("/apis/coordination.k8s.io/v1/leases?watch=true")
            .body(())
            .unwrap();
        let status = |code, message: &str| Status {
            code,
            message: message.to_owned(),
            ..Status::default()
        };
        let kind = RequestKind::of(&request);
        let reply = |status| requests.report(&kind, problem(&kind, &status));
        reply(status(403, "forbidden"));
        assert_eq!(requests.failing(), std::slice::from_ref(&kind));
        let why = lock(&requests.failing)[&kind].problem.to_string();
        let text = "missing permission (403): watch leases.coordination.k8s.io in all namespaces";
        assert!(why.starts_with(text), "{why}");
        for about_one_object in [status(409, ""), status(403, "a webhook denied the request")] {
            reply(about_one_object);
            assert!(requests.failing().is_empty());
        }
    }
}
