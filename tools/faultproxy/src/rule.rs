//! Rules: which requests get which fault. If several rules match a request, the one that was added first applies, and the
//! others do not count the request. Faults of the `Date` header are the exception: they apply as well.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A fault of a request, of its reply, or of its connection.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Fault {
    /// The request reaches the server this much later.
    Delay(Duration),
    /// The request reaches the server when the rule is [released](Rule::release), even if the client has gone by then.
    Hold,
    /// This many requests per second reach the server, in order of arrival. The others wait until their turn, or until the rule is
    /// [released](Rule::release). A request uses up its turn even if the client has gone.
    Capacity(u32),
    /// The server handles the request. Then the connection is cut, and the client gets no reply.
    DropReply,
    /// The server handles the request. The client gets the reply this much later.
    DelayReply(Duration),
    /// The server handles the request. The client gets the reply when the rule is [released](Rule::release).
    HoldReply,
    /// The request does not reach the server. The client gets this reply.
    Respond(Canned),
    /// The request does not reach the server, and the connection is cut.
    Cut,
    /// The server handles the request. The client gets the reply byte by byte, with this pause after each.
    SlowReply(Duration),
    /// The server handles the request. The client gets the head of the reply at once, and the body byte by byte, with this
    /// pause after each.
    SlowBody(Duration),
    /// The server handles the request. Instead of a reply, the client gets the end of the stream. The other direction of the
    /// connection stays open.
    HalfClose,
    /// The client gets its reply. After that, the connection stays open, but nobody reads it. It is as if the other end had
    /// crashed without closing the connection.
    TurnDeaf,
    /// The server ends the watch after this many seconds, whatever the client asked for.
    ShortWatch(u32),
    /// The reply's `Date` header is wrong by this many seconds, as if the server's clock were.
    ShiftDate(i64),
    /// The reply has no `Date` header.
    NoDate,
}

impl Fault {
    fn is_about_date(&self) -> bool {
        matches!(self, Self::ShiftDate(_) | Self::NoDate)
    }
}

/// A reply that the proxy makes up.
#[derive(Debug, Clone)]
pub struct Canned {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Canned {
    /// A plain text, as proxies and load balancers send it.
    pub fn plain(status: StatusCode, text: &str) -> Self {
        let body = Bytes::copy_from_slice(text.as_bytes());
        let headers = HeaderMap::new();
        Self {
            status,
            headers,
            body,
        }
        .header(header::CONTENT_TYPE.as_str(), "text/plain; charset=utf-8")
    }

    /// A `Status` object with this reason, such as `TooManyRequests`, as the API server sends it.
    pub fn status(status: StatusCode, reason: &str) -> Self {
        let object = serde_json::json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": format!("{reason} (forged by a test)"),
            "reason": reason,
            "code": status.as_u16(),
        });
        Self {
            body: object.to_string().into(),
            ..Self::plain(status, "")
        }
        .header(header::CONTENT_TYPE.as_str(), "application/json")
    }

    /// Adds a header, such as `Retry-After`.
    ///
    /// # Panics
    /// If the name or the value is invalid.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        match (name.parse::<header::HeaderName>(), value.parse()) {
            (Ok(name), Ok(value)) => self.headers.insert(name, value),
            _ => panic!("{name:?}: {value:?} is not a valid header"),
        };
        self
    }
}

/// Selects requests. Without further conditions, it selects all of them.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Match {
    method: Option<Method>,
    path: Vec<String>,
    user_agent: Option<String>,
    body: Option<String>,
    skip: u64,
    times: Option<u64>,
}

impl Match {
    /// Every request.
    pub fn any() -> Self {
        Self::default()
    }

    /// Requests with this method.
    pub fn method(mut self, method: Method) -> Self {
        self.method = Some(method);
        self
    }

    /// Requests whose path or query contains this text. If you call it several times, all texts must be there.
    pub fn path(mut self, part: impl Into<String>) -> Self {
        self.path.push(part.into());
        self
    }

    /// `GET` requests whose path contains this text: reads, lists and watches.
    pub fn get(path: impl Into<String>) -> Self {
        Self::any().method(Method::GET).path(path)
    }

    /// `PUT` requests whose path contains this text: full updates.
    pub fn put(path: impl Into<String>) -> Self {
        Self::any().method(Method::PUT).path(path)
    }

    /// `POST` requests whose path contains this text: creations.
    pub fn post(path: impl Into<String>) -> Self {
        Self::any().method(Method::POST).path(path)
    }

    /// Watches whose path contains this text.
    pub fn watch(path: impl Into<String>) -> Self {
        Self::get(path).path("watch=")
    }

    /// Requests whose `User-Agent` header contains this text.
    pub fn user_agent(mut self, part: impl Into<String>) -> Self {
        self.user_agent = Some(part.into());
        self
    }

    /// Requests whose body contains this text.
    pub fn body(mut self, part: impl Into<String>) -> Self {
        self.body = Some(part.into());
        self
    }

    /// Leaves out the first `count` requests that match.
    pub fn skip(mut self, count: u64) -> Self {
        self.skip = count;
        self
    }

    /// Selects at most `count` requests, after those that [`skip`](Self::skip) leaves out.
    pub fn times(mut self, count: u64) -> Self {
        self.times = Some(count);
        self
    }

    /// Selects only the `n`th request that matches, counted from 1.
    pub fn nth(self, n: u64) -> Self {
        self.skip(n.saturating_sub(1)).times(1)
    }

    fn matches(&self, request: &Parts, body: &[u8]) -> bool {
        let path = request.uri.to_string();
        let agent = request
            .headers
            .get(header::USER_AGENT)
            .and_then(|v| v.to_str().ok())
            .unwrap_or_default();
        self.method
            .as_ref()
            .is_none_or(|method| *method == request.method)
            && self.path.iter().all(|part| path.contains(part))
            && self.user_agent.as_ref().is_none_or(|part| agent.contains(part))
            && self
                .body
                .as_ref()
                .is_none_or(|part| String::from_utf8_lossy(body).contains(part))
    }

    /// Whether a request is selected if `matched` others have matched before it.
    fn is_meant(&self, matched: u64) -> bool {
        matched >= self.skip && self.times.is_none_or(|times| matched - self.skip < times)
    }
}

/// A rule of a proxy. It stays in force if you drop this.
#[derive(Debug, Clone)]
pub struct Rule {
    state: Arc<State>,
    runtime: Handle,
}

/// The fault did not happen often enough.
#[derive(Debug, thiserror::Error)]
#[error("the rule fired {fired} times within {within:?}, not {wanted} times: {rule}")]
pub struct NotFired {
    fired: u64,
    wanted: u64,
    within: Duration,
    rule: String,
}

#[derive(Debug)]
pub(crate) struct State {
    matching: Match,
    pub(crate) fault: Fault,
    matched: Mutex<u64>,
    /// The last turn that [`Fault::Capacity`] has given out.
    last_turn: Mutex<Option<Instant>>,
    fired: watch::Sender<u64>,
    /// Whether the rule was removed. Then it does not fire any more.
    over: watch::Sender<Over>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Over {
    No,
    /// It still holds its requests and replies.
    Removed,
    Released,
}

impl Rule {
    pub(crate) fn new(matching: Match, fault: Fault, runtime: Handle) -> Self {
        let state = State {
            matching,
            fault,
            matched: Mutex::new(0),
            last_turn: Mutex::default(),
            fired: watch::Sender::new(0),
            over: watch::Sender::new(Over::No),
        };
        Self {
            state: Arc::new(state),
            runtime,
        }
    }

    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state)
    }

    /// How often the fault has happened. If it is about the reply, it counts once the server has answered. [`Fault::TurnDeaf`]
    /// counts once the client has sent something that nobody reads. All others count as soon as the request has arrived.
    pub fn fired(&self) -> u64 {
        *self.state.fired.borrow()
    }

    /// Waits until the fault has happened `n` times. The timeout is in real time, even if the test has paused its clock.
    pub async fn wait_fired(&self, n: u64, timeout: Duration) -> Result<(), NotFired> {
        let mut fired = self.state.fired.subscribe();
        let wait = async move {
            let enough = fired.wait_for(|fired| *fired >= n);
            matches!(tokio::time::timeout(timeout, enough).await, Ok(Ok(_)))
        };
        // The proxy's runtime always uses real time.
        if self.runtime.spawn(wait).await.unwrap_or(false) {
            return Ok(());
        }
        let rule = format!("{:?} on {:?}", self.state.fault, self.state.matching);
        Err(NotFired {
            fired: self.fired(),
            wanted: n,
            within: timeout,
            rule,
        })
    }

    /// Removes the rule, and passes on the requests and replies that it holds.
    pub fn release(&self) {
        self.state.over.send_replace(Over::Released);
    }

    /// Removes the rule. It keeps the requests and replies that it holds, until [`release`](Self::release).
    pub fn remove(&self) {
        self.state.over.send_if_modified(|over| {
            let modified = *over == Over::No;
            if modified {
                *over = Over::Removed;
            }
            modified
        });
    }
}

impl State {
    /// Whether the rule applies to this request. Also counts the request if it matches.
    fn takes(&self, request: &Parts, body: &[u8]) -> bool {
        if *self.over.borrow() != Over::No || !self.matching.matches(request, body) {
            return false;
        }
        let mut matched = self.matched.lock().unwrap_or_else(PoisonError::into_inner);
        let meant = self.matching.is_meant(*matched);
        *matched += 1;
        meant
    }

    /// Counts the fault.
    pub(crate) fn fire(&self) {
        self.fired.send_modify(|fired| *fired += 1);
    }

    /// Waits for a request's turn under [`Fault::Capacity`].
    pub(crate) async fn turn(&self, per_second: u32) {
        let Some(each) = Duration::from_secs(1).checked_div(per_second) else {
            return self.released().await;
        };
        let turn = {
            let mut last = self.last_turn.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            let turn = last.map_or(now, |last| now.max(last + each));
            *last.insert(turn)
        };
        tokio::select! {
            () = sleep_until(turn) => {}
            () = self.released() => {}
        }
    }

    pub(crate) async fn released(&self) {
        // This cannot fail, because `self` has the sender.
        let _ = self
            .over
            .subscribe()
            .wait_for(|over| *over == Over::Released)
            .await;
    }
}

/// All rules of a proxy.
#[derive(Debug, Default)]
pub(crate) struct Rules(Mutex<Vec<Arc<State>>>);

/// The rules that apply to one request.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) main: Option<Arc<State>>,
    pub(crate) dates: Vec<Arc<State>>,
}

impl Rules {
    pub(crate) fn add(&self, rule: &Rule) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(rule.state());
    }

    pub(crate) fn clear(&self) {
        for state in self.0.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            state.over.send_replace(Over::Released);
        }
    }

    pub(crate) fn plan(&self, request: &Parts, body: &[u8]) -> Plan {
        let mut plan = Plan::default();
        for state in self.0.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            if !state.takes(request, body) {
                continue;
            }
            if state.fault.is_about_date() {
                plan.dates.push(Arc::clone(state));
            } else {
                plan.main = Some(Arc::clone(state));
                break;
            }
        }
        plan
    }
}
