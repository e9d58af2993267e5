//! The client of those who observe Leases. It counts requests, learns the API server's time from the replies, and remembers which kinds
//! of requests fail. The operator reports those in its log, its readiness probe and a metric.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use jiff::Timestamp;
use kube::{Client, Config, client::Body, core::Status};
use prometheus_client::metrics::{counter::Counter, family::Family};
use tokio::time::Instant;
use tower::{BoxError, service_fn};

use crate::{
    cluster::{self, ClusterError},
    lease::{is_admission_error, is_terminating, server_time},
    lock::chain,
    program::targets,
    support::{
        last_logged::{LOG_AGAIN, LastLogged},
        mutex::lock,
        retry_after::obeying_retry_after,
    },
};

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long to wait for the beginning of a reply.
const REPLY_LIMIT: Duration = Duration::from_secs(10);
/// How long a reply may pause. A watch ends earlier.
const READ_LIMIT: Duration = Duration::from_secs(75);
/// The longest pause between two attempts for an object.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(16);

const INSTALL_CRD: &str = "the CustomResourceDefinition changestreamleaders.leasewarden.dev is not installed. Install it with \
                           `leasewarden crd | kubectl apply --server-side -f -`";

/// How the problems begin that only a person can solve.
const FORBIDDEN: &str = "missing permission (403)";
const BAD_REQUEST: &str = "invalid request (400)";

/// A kind of request, in the words of a Role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Action {
    pub(crate) verb: &'static str,
    /// With its API group.
    pub(crate) resource: String,
    /// `None` for all namespaces.
    namespace: Option<String>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(crate) sent: Family<[(&'static str, String); 3], Counter>,
    /// The time in the last reply, and when that reply came.
    server_time: Mutex<Option<(Timestamp, Instant)>>,
    failing: Mutex<BTreeMap<Action, Failure>>,
}

/// Why the last request of its kind failed.
#[derive(Debug)]
struct Failure {
    problem: String,
    at: Instant,
    last_logged: LastLogged<String>,
}

impl Requests {
    pub(crate) fn client(self: &Arc<Self>, mut config: Config) -> Result<Client, ClusterError> {
        config.connect_timeout = Some(CONNECT_LIMIT);
        config.read_timeout = Some(READ_LIMIT);
        let namespace = config.default_namespace.clone();
        let client = cluster::client(&config)?;
        let requests = Arc::clone(self);
        let send = move |request| {
            let (requests, client) = (Arc::clone(&requests), client.clone());
            async move { requests.send(client, request).await }
        };
        Ok(obeying_retry_after(Client::new(service_fn(send), namespace)))
    }

    /// The time of the API server. It may be up to a second behind, but is never ahead.
    pub(crate) fn now(&self) -> Timestamp {
        match *lock(&self.server_time) {
            Some((said, at)) => said.checked_add(at.elapsed()).unwrap_or(Timestamp::MAX),
            None => Timestamp::now(),
        }
    }

    /// Which kinds of requests fail, and why. This leaves out Events, because nothing else depends on them.
    pub(crate) fn failing(&self) -> Vec<(Action, String)> {
        let mut failing = lock(&self.failing);
        // Some kinds are rare. If nobody has tried again, the request is no longer needed.
        failing.retain(|_, failure| failure.at.elapsed() < 2 * LONGEST_PAUSE);
        let needed = failing
            .iter()
            .filter(|(action, _)| !action.resource.starts_with("events."));
        needed
            .map(|(action, failure)| (action.clone(), failure.problem.clone()))
            .collect()
    }

    /// Why the API server refuses requests for one of these resources, if it does.
    pub(crate) fn refusal(&self, namespace: &str, resources: &[&str]) -> Option<String> {
        self.failing()
            .into_iter()
            .filter(|(action, _)| {
                action.namespace.as_deref() == Some(namespace)
                    && resources.contains(&action.resource.as_str())
            })
            .map(|(_, problem)| problem)
            .find(|problem| problem.starts_with(FORBIDDEN) || problem.starts_with(BAD_REQUEST))
    }

    async fn send(&self, client: Client, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let action = Action::of(&request);
        let reply = tokio::time::timeout(REPLY_LIMIT, client.send(request)).await;
        let reply = match reply {
            Ok(Ok(reply)) => reply,
            failed => {
                let error: BoxError = match failed {
                    Ok(Err(error)) => error.into(),
                    _ => format!("no reply within {REPLY_LIMIT:?}").into(),
                };
                self.count(&action, "error".to_owned());
                self.report(action, |action| {
                    Some(format!("cannot {action}: {}", chain(&*error)))
                });
                return Err(error);
            }
        };
        self.count(&action, reply.status().as_u16().to_string());
        if let Some(date) = server_time(reply.headers())
            && let Ok(date) = Timestamp::try_from(date)
        {
            *lock(&self.server_time) = Some((date, Instant::now()));
        }
        if reply.status().is_success() {
            self.report(action, |_| None);
            return Ok(reply);
        }
        let (head, body) = reply.into_parts();
        let body = body.collect().await?.to_bytes();
        let mut status: Status = serde_json::from_slice(&body).unwrap_or_default();
        status.code = head.status.as_u16();
        self.report(action, |action| problem(action, &status));
        Ok(Response::from_parts(head, Body::from(body)))
    }

    fn count(&self, action: &Action, code: String) {
        let labels = [
            ("verb", action.verb.to_owned()),
            ("resource", action.resource.clone()),
            ("code", code),
        ];
        self.sent.get_or_create(&labels).inc();
    }

    /// Remembers whether this kind of request fails, and logs it if it is new or lasts.
    fn report(&self, action: Action, problem: impl FnOnce(&Action) -> Option<String>) {
        let mut failing = lock(&self.failing);
        let Some(problem) = problem(&action) else {
            if failing.remove(&action).is_some() {
                tracing::info!(target: targets::OPERATOR_REQUESTS, "this request works again: {action}");
            }
            return;
        };
        let known = failing.remove(&action);
        let mut last_logged = known.map(|known| known.last_logged).unwrap_or_default();
        if last_logged.is_due(problem.clone(), LOG_AGAIN) {
            tracing::warn!(target: targets::OPERATOR_REQUESTS, "{problem}");
        }
        let failure = Failure {
            problem,
            at: Instant::now(),
            last_logged,
        };
        failing.insert(action, failure);
    }
}

/// Why requests of this kind fail. `None` if the reply is only about a single object.
fn problem(action: &Action, status: &Status) -> Option<String> {
    let message = &status.message;
    match status.code {
        403 if !is_terminating(status) && !is_admission_error(message) => Some(format!(
            "{FORBIDDEN}: {action}. Grant it to the operator's service account ({message})"
        )),
        // Such as a label selector with a mistake.
        400 if action.verb == "list" => Some(format!("{BAD_REQUEST}: {action}: {message}")),
        404 if ["list", "watch"].contains(&action.verb) => Some(INSTALL_CRD.to_owned()),
        401 | 429 | 500.. => Some(format!(
            "cannot {action}: the API server answered {}: {message}",
            status.code
        )),
        _ => None,
    }
}

impl Action {
    /// Reads the path, such as `/apis/GROUP/VERSION/namespaces/NAMESPACE/RESOURCE/NAME/SUBRESOURCE`.
    fn of<B>(request: &Request<B>) -> Self {
        let mut parts = request.uri().path().split('/').skip(1).peekable();
        // Pods are below `/api/v1`, and have no group.
        let group = match parts.next() {
            Some("apis") => format!(".{}", parts.next().unwrap_or_default()),
            _ => String::new(),
        };
        parts.next();
        let namespace = parts
            .next_if_eq(&"namespaces")
            .and_then(|_| parts.next())
            .map(str::to_owned);
        let resource = parts.next().unwrap_or_default();
        let (name, subresource) = (parts.next(), parts.next());
        let is_watch = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("watch="));
        let verb = match *request.method() {
            Method::GET if is_watch => "watch",
            Method::GET if name.is_none() => "list",
            Method::GET => "get",
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            _ => "delete",
        };
        let resource = match subresource {
            Some(subresource) => format!("{resource}/{subresource}{group}"),
            None => format!("{resource}{group}"),
        };
        Self {
            verb,
            resource,
            namespace,
        }
    }
}

impl fmt::Display for Action {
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
        for (method, path, action) in [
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
            assert_eq!(Action::of(&request).to_string(), action);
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
        let reply = |status| requests.report(Action::of(&request), |action| problem(action, &status));
        reply(status(403, "forbidden"));
        let failing = requests.failing();
        let text = "missing permission (403): watch leases.coordination.k8s.io in all namespaces";
        assert!(failing[0].1.starts_with(text), "{failing:?}");
        for about_one_object in [status(409, ""), status(403, "a webhook denied the request")] {
            reply(about_one_object);
            assert!(requests.failing().is_empty());
        }
    }

    #[tokio::test]
    async fn the_time_comes_from_the_api_server() {
        let reply = |_: Request<Body>| async {
            let reply = Response::builder().header("date", "Fri, 01 Jan 2100 00:00:00 GMT");
            reply.body(Body::empty())
        };
        let client = Client::new(service_fn(reply), "default");
        let requests = Requests::default();
        let version = Request::get("/version").body(Body::empty()).unwrap();
        requests.send(client, version).await.unwrap();
        let said: Timestamp = "2100-01-01T00:00:00Z".parse().unwrap();
        assert!((said..said + Duration::from_secs(600)).contains(&requests.now()));
    }
}
