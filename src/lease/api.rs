//! Sends requests to the API server, and classifies the replies.
//!
//! A slow request is *hedged*: it stays in flight while the same request is sent again, and the first reply wins. The pool replaces a
//! silent connection, so the hedge uses a new one.
//!
//! Each write names a resourceVersion, so the server applies at most one attempt. Hedges help if a connection
//! or its server is broken, but add load to a busy server, so they have a budget.

use std::{
    mem::DropGuard,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use http::{HeaderMap, Method, Request, StatusCode, header, response::Parts};
use http_body_util::{BodyExt, Limited};
use kube::{
    api::{GetParams, PostParams},
    client::Body,
    core::{Status, request::Error as RequestError},
};
use serde::Deserialize;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::{protocol::wire::Lease, slow::SlowWrites, throttle::admission::Admission};
use crate::{
    cluster::{ReplyTimeout, advice_for},
    lock::{LockError, chain},
    support::{
        request_log::{RequestLog, Subject},
        retry_after::Pauses,
        runtime::return_after,
    },
};

/// The longest body that is read. etcd stores no object beyond 1.5 MiB, so a longer body does not come from an API server.
const BODY_MAX: usize = 16 << 20;

/// How many hedges of one request may be in flight beside its oldest attempt.
const MAX_HEDGES: usize = 3;

/// How many requests may hedge at once. A request whose hedges did not win keeps its permit for up to 10 s after its end.
const HEDGE_BUDGET: usize = 8;

/// The longest wait before the next hedge.
const HEDGE_DELAY_MAX: Duration = Duration::from_secs(10);

/// Builds requests for the Leases of a namespace.
pub(super) fn leases(namespace: &str) -> kube::core::Request {
    kube::core::Request::new(format!(
        "/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
    ))
}

/// The Leases of a namespace.
pub(super) struct Api {
    pub(super) client: kube::Client,
    pub(super) namespace: String,
    pub(super) slow: Mutex<SlowWrites>,
    pub(super) admission: Arc<Admission>,
    hedge_budget: Arc<Semaphore>,
    /// Whether the latest reply came from a hedge. If so, the delay comes from a broken connection, and not from a queue in the server.
    hedge_won: AtomicBool,
    /// The `Retry-After` deadlines, keyed by the name of the Lease.
    pub(super) retry_after: Pauses,
}

/// The Lease as it is now. `None` if a read has found no Lease, or if a write was not applied because the Lease has changed.
pub(super) type Reply<E = LockError> = Result<Option<Box<Lease>>, E>;

enum Failure {
    /// RBAC denies the request. The text says how to grant it.
    Forbidden(String),
    Other(LockError),
}

impl Failure {
    /// A hedge without an answer does not disprove an `earlier` refusal.
    fn after(self, earlier: Option<Self>) -> Self {
        let is_unknown = |failure: &Self| matches!(failure, Self::Other(LockError::Unknown(_)));
        earlier
            .filter(|earlier| is_unknown(&self) && !is_unknown(earlier))
            .unwrap_or(self)
    }
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Other(error)
    }
}

impl From<Failure> for LockError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Forbidden(text) => Self::ActionRequired(text),
            Failure::Other(error) => error,
        }
    }
}

impl Api {
    pub(super) fn new(client: kube::Client, namespace: &str) -> Self {
        Self {
            client,
            namespace: namespace.to_owned(),
            slow: Mutex::default(),
            admission: Admission::new(),
            hedge_budget: Arc::new(Semaphore::new(HEDGE_BUDGET)),
            hedge_won: AtomicBool::new(false),
            retry_after: Pauses::default(),
        }
    }

    /// See [`Admission::queue_time`].
    pub(super) fn queue_time(&self) -> Option<Duration> {
        if self.hedge_won.load(Relaxed) {
            return None;
        }
        self.admission.queue_time()
    }

    pub(super) async fn get(&self, name: &str, limit: Duration) -> Reply {
        let request = leases(&self.namespace).get(name, &GetParams::default());
        Ok(self.send(name, request, limit).await?)
    }

    /// Like [`get`](Self::get), but a Lease that this process may not read counts as missing.
    pub(super) async fn get_if_permitted(&self, name: &str, limit: Duration) -> Reply {
        let request = leases(&self.namespace).get(name, &GetParams::default());
        match self.send(name, request, limit).await {
            Err(Failure::Forbidden(_)) => Ok(None),
            reply => Ok(reply?),
        }
    }

    /// A read without hedges, and without a timeout.
    pub(super) async fn get_once(&self, name: &str) -> Reply {
        let request = leases(&self.namespace).get(name, &GetParams::default());
        let request = request.map_err(|error| LockError::Unknown(error.to_string()))?;
        Ok(self.send_once(name, &request).await?)
    }

    pub(super) async fn create(&self, lease: &Lease, limit: Duration) -> Reply {
        let request = leases(&self.namespace).create(&params(), body(lease));
        Ok(self.send(&lease.metadata.name, request, limit).await?)
    }

    pub(super) async fn update(&self, lease: &Lease, limit: Duration) -> Reply {
        let name = &lease.metadata.name;
        let request = leases(&self.namespace).replace(name, &params(), body(lease));
        Ok(self.send(name, request, limit).await?)
    }

    /// Sends a request, and waits up to `limit` for a reply. Hedges after each quarter of `limit`, if the budget allows it.
    async fn send(
        &self,
        name: &str,
        request: Result<Request<Vec<u8>>, RequestError>,
        limit: Duration,
    ) -> Reply<Failure> {
        let mut request = request.map_err(|error| LockError::Unknown(error.to_string()))?;
        let hedge_delay = (limit / 4).min(HEDGE_DELAY_MAX);
        // Just below the hedge delay, so that the pool replaces a silent connection when the hedge is sent.
        request
            .extensions_mut()
            .insert(ReplyTimeout(hedge_delay * 9 / 10));
        let send = |is_first: bool| {
            let request = &request;
            async move { (is_first, self.send_once(name, request).await) }
        };
        // Send the first attempt directly, because even a timer of zero takes a millisecond or two.
        let mut attempts = FuturesUnordered::from_iter([send(true)]);
        let mut next = pin!(sleep(hedge_delay));
        let mut end = pin!(sleep(limit));
        let mut budget = pin!(async {
            sleep(hedge_delay).await;
            Arc::clone(&self.hedge_budget).acquire_owned().await
        });
        // The permit goes back to the budget only some time after the request has ended or was cancelled.
        let mut hedge_permit = DropGuard::new(None, |permit| {
            if let Some(permit) = permit {
                return_after(permit, limit.min(HEDGE_DELAY_MAX));
            }
        });
        let mut failure = None;
        loop {
            tokio::select! {
                // The semaphore is never closed.
                permit = &mut budget, if hedge_permit.is_none() => *hedge_permit = permit.ok(),
                () = &mut next, if hedge_permit.is_some() && attempts.len() <= MAX_HEDGES => {
                    if self.retry_after.end(name).is_none() && self.queue_time().is_none() {
                        attempts.push(send(false));
                    }
                    next.as_mut().reset(Instant::now() + hedge_delay);
                }
                Some((is_first, reply)) = attempts.next() => match reply.map_err(|error| error.after(failure.take())) {
                    // Another attempt may still succeed. The next hedge waits for its timer, because quick retries would overload a busy
                    // server.
                    Err(error) if !attempts.is_empty() => failure = Some(error),
                    reply => {
                        let has_hedge_won = reply.is_ok() && !is_first;
                        self.hedge_won.store(has_hedge_won, Relaxed);
                        if has_hedge_won {
                            *hedge_permit = None;
                        }
                        return reply;
                    }
                },
                () = &mut end => {
                    let busy = if self.admission.is_overloaded() { "has been too busy, and " } else { "" };
                    let silence = LockError::Unknown(format!("the API server {busy}did not answer within the remaining {limit:.1?}"));
                    // Prefer the error of an earlier attempt, which may name the cause, such as a webhook.
                    return Err(failure.unwrap_or(silence.into()));
                }
            }
        }
    }

    async fn send_once(&self, name: &str, request: &Request<Vec<u8>>) -> Reply<Failure> {
        let method = request.method();
        let log = RequestLog::begin(Subject::Lease, name, method.as_str());
        let exchange = async {
            let reply = self.client.send(request.clone().map(Body::from)).await;
            let reply =
                reply.map_err(|error| format!("the request to the API server failed: {}", chain(&error)))?;
            self.retry_after.note(name, &reply);
            let (head, body) = reply.into_parts();
            match Limited::new(body, BODY_MAX).collect().await {
                Ok(body) => Ok((head, body.to_bytes())),
                Err(error) => Err(format!("the API server's reply was cut off: {error}")),
            }
        };
        let reply = exchange.await;
        match &reply {
            Ok((head, _)) => log.end(head.status),
            Err(error) => log.end(error),
        }
        let (head, body) = reply.map_err(LockError::Unknown)?;
        self.classify(method, name, &head, &body)
    }

    /// Turns an HTTP response into a [`Reply`]. An error code is trusted only if the body is a `Status`, which comes from the API server
    /// itself. A plain 404 may come from a proxy.
    fn classify(&self, method: &Method, name: &str, head: &Parts, body: &[u8]) -> Reply<Failure> {
        let code = head.status;
        if code.is_success() {
            let date = server_time(&head.headers);
            return match serde_json::from_slice::<Lease>(body) {
                Ok(lease) if lease.metadata.name == name => Ok(Some(Box::new(Lease { date, ..lease }))),
                _ => unusable(code, body),
            };
        }
        let Ok(Answer::Status(status)) = serde_json::from_slice(body) else {
            return unusable(code, body);
        };
        let message = &status.message;
        match code {
            StatusCode::NOT_FOUND if is_not_found(&status, name) => Ok(None),
            StatusCode::CONFLICT if *method != Method::GET => Ok(None),
            StatusCode::FORBIDDEN if !is_terminating(&status) && !is_admission_error(message) => {
                Err(Failure::Forbidden(self.missing_permission(method, message)))
            }
            StatusCode::UNAUTHORIZED => {
                let advice = advice_for(code.as_u16());
                let text =
                    format!("the API server rejected this program's credentials (401): {message}{advice}");
                Err(LockError::ActionRequired(text).into())
            }
            StatusCode::CONFLICT | StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => {
                unusable(code, message.as_bytes())
            }
            code if code.is_client_error() => Err(LockError::ActionRequired(format!(
                "the API server refused a request for Lease {}/{name}: {message}",
                self.namespace
            ))
            .into()),
            _ => unusable(code, message.as_bytes()),
        }
    }

    fn missing_permission(&self, method: &Method, message: &str) -> String {
        let namespace = &self.namespace;
        let verb = match *method {
            Method::GET => "get",
            Method::POST => "create",
            _ => "update",
        };
        format!(
            "missing permission (403): {verb} leases.coordination.k8s.io in namespace {namespace}. {} ({message})",
            how_to_grant(namespace)
        )
    }
}

pub(super) fn how_to_grant(namespace: &str) -> String {
    format!(
        "Grant it with a Role: kubectl create role leasewarden --verb=get,list,watch,create,update \
         --resource=leases.coordination.k8s.io --namespace={namespace}, and bind it to this program's service account"
    )
}

/// The `Date` header of a reply: the API server's time in whole seconds, rounded down.
pub(crate) fn server_time(headers: &HeaderMap) -> Option<SystemTime> {
    let date = headers.get(header::DATE)?.to_str().ok()?;
    httpdate::parse_http_date(date).ok()
}

/// Our writes own their fields under this name in `managedFields`.
fn params() -> PostParams {
    PostParams {
        field_manager: Some("leasewarden".to_owned()),
        ..PostParams::default()
    }
}

fn body(lease: &Lease) -> Vec<u8> {
    // The default is never used, because a struct of strings always serialises.
    serde_json::to_vec(lease).unwrap_or_default()
}

#[derive(Deserialize)]
#[serde(tag = "kind")]
enum Answer {
    Status(Status),
}

fn is_not_found(status: &Status, name: &str) -> bool {
    status.reason == "NotFound"
        && status
            .details
            .as_ref()
            .is_some_and(|details| details.name == name && details.kind == "leases")
}

/// Whether a 403 says that the namespace is being deleted.
pub(crate) fn is_terminating(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == "NamespaceTerminating")
}

/// Whether a 403 comes from a quota or an admission webhook, so that no permission would help.
pub(crate) fn is_admission_error(message: &str) -> bool {
    [
        "exceeded quota",
        "unknown for quota",
        "denied the request",
        "denied request",
    ]
    .iter()
    .any(|text| message.contains(text))
}

fn unusable(status: StatusCode, body: &[u8]) -> Reply<Failure> {
    let text: String = String::from_utf8_lossy(body).chars().take(200).collect();
    Err(LockError::Unknown(format!("the API server answered {status}: {text}")).into())
}
