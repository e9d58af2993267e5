//! Chooses the connection for each request, and decides when to replace it. This does no I/O.
//!
//! An API server that has lost its etcd still answers pings, and a load balancer leaves its connections open. Only a new connection can
//! reach another server. But a new one does not help if all servers are slow, so replacements are rate-limited. A replaced connection gets
//! no more requests, and closes when its last reply has ended. It is used again if no new one can be opened.

use std::{sync::Arc, time::Duration};

use http::{Request, Response, StatusCode, Version};
use tokio::time::Instant;

/// How many requests may be open on one connection, watches included. An API server allows 100.
const REQUESTS: usize = 64;

/// How long a connection may leave a request unanswered before it is replaced.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum [`ReplyTimeout`]. A new connection needs time for its handshake.
const REPLY_TIMEOUT_MIN: Duration = Duration::from_millis(300);

/// How many replacements may follow each other quickly: enough for a short stall, and for a server that breaks soon after it.
const BURST: u32 = 5;
/// After a burst, one replacement is allowed per interval.
const INTERVAL: Duration = Duration::from_secs(15);

/// If a connection has had no success for this long, the next watch replaces it. The watches themselves prove nothing, because a broken
/// server also ends empty watches on time. With watches of 40 s, a process leaves such a server within a minute.
const TRUST: Duration = Duration::from_secs(15);

/// A request extension that sets a shorter timeout than [`REPLY_TIMEOUT`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyTimeout(pub(crate) Duration);

/// The connections that get new requests. Another one is added when all are busy.
pub(crate) struct Pool<C> {
    entries: Vec<Entry<C>>,
    /// The replaced connection, until a new one has had a reply. It may still work while DNS, for example, does not.
    spare: Option<Arc<C>>,
    /// How long the last answer took. This extends the timeout, because behind a slow webhook a new connection would be just as slow.
    latency: Duration,
    replaced: Option<Instant>,
    /// When a whole [`BURST`] is allowed again.
    burst_refilled_at: Instant,
    is_http1: bool,
}

struct Entry<C> {
    connection: Arc<C>,
    /// When the first request since the last answer was sent. It still counts if its caller has given up.
    unanswered_since: Option<Instant>,
    /// Whether there was a 5xx since the last answer.
    has_failed: bool,
    /// When the connection was opened, or last had a successful reply that needed etcd.
    trusted: Instant,
}

impl<C> Entry<C> {
    fn new(connection: Arc<C>) -> Self {
        Self {
            connection,
            unanswered_since: None,
            has_failed: false,
            trusted: Instant::now(),
        }
    }
}

/// A request that waits for its reply.
pub(crate) struct Pending<C> {
    pub(crate) connection: Arc<C>,
    sent: Instant,
    needs_etcd: bool,
}

impl<C> Pool<C> {
    pub(crate) fn new() -> Self {
        Self {
            entries: Vec::new(),
            spare: None,
            latency: Duration::ZERO,
            replaced: None,
            burst_refilled_at: Instant::now(),
            is_http1: false,
        }
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.spare = None;
    }

    fn replace(&mut self) {
        let first = self.entries.drain(..).next();
        self.spare = self.spare.take().or(first.map(|entry| entry.connection));
    }

    /// Goes back to the replaced connection, if there is one, because a new connection could not be opened.
    pub(super) fn cannot_connect(&mut self, pending: &Pending<C>) {
        if let Some(spare) = self
            .spare
            .take_if(|spare| !Arc::ptr_eq(spare, &pending.connection))
        {
            self.entries = vec![Entry::new(spare)];
        }
    }

    /// Chooses the connection for a request. `open` makes a new one, and is told whether that must stay open while it is idle.
    pub(crate) fn choose<B>(&mut self, request: &Request<B>, open: impl FnOnce(bool) -> C) -> Pending<C> {
        let now = Instant::now();
        let is_watch = has_parameter(request, "watch=true");
        let pending = |connection| Pending {
            connection,
            sent: now,
            needs_etcd: !is_watch && !is_answered_from_memory(request),
        };
        if is_watch && self.is_http1 {
            // With HTTP/1.1, a watch occupies a whole connection, so other replies say nothing about its server. Open a new connection for
            // it, and keep the idle ones for a takeover.
            return pending(Arc::new(open(false)));
        }
        let is_stale = |entry: &Entry<C>| now >= entry.trusted + TRUST;
        if self.is_broken(request, now) && self.burst_refilled_at <= now + INTERVAL * (BURST - 1) {
            self.burst_refilled_at = self.burst_refilled_at.max(now) + INTERVAL;
            self.replaced = Some(now);
            self.replace();
        } else if is_watch && self.entries.first().is_some_and(is_stale) {
            // The watch opens the next connection, so a standby has one when it takes over.
            self.replace();
        }
        let is_free = |entry: &Entry<C>| Arc::strong_count(&entry.connection) <= REQUESTS;
        let is_first = self.entries.is_empty();
        let entry = match self.entries.iter().position(is_free) {
            Some(index) => &mut self.entries[index],
            None => self.entries.push_mut(Entry::new(Arc::new(open(is_first)))),
        };
        entry.unanswered_since.get_or_insert(now);
        pending(Arc::clone(&entry.connection))
    }

    fn is_broken<B>(&self, request: &Request<B>, now: Instant) -> bool {
        let wanted = request.extensions().get::<ReplyTimeout>();
        let timeout = wanted
            .map_or(REPLY_TIMEOUT, |wanted| {
                wanted.0.clamp(REPLY_TIMEOUT_MIN, REPLY_TIMEOUT)
            })
            .max((self.latency * 5 / 4).min(INTERVAL));
        let is_long_ago = |at: Instant| now >= at + timeout;
        // Wait between replacements. Otherwise quick failures would use up the burst before the load balancer has noticed them.
        self.replaced.is_none_or(is_long_ago)
            && self
                .entries
                .iter()
                .any(|entry| entry.has_failed || entry.unanswered_since.is_some_and(is_long_ago))
    }

    /// Updates the health of a connection from the status of a reply.
    pub(crate) fn replied<B>(&mut self, pending: &Pending<C>, reply: &Response<B>) {
        let (now, status) = (Instant::now(), reply.status());
        self.is_http1 = reply.version() < Version::HTTP_2;
        // A broken server sends 429 too, when its queues are full of requests that wait for etcd.
        let is_answer = !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS;
        let is_refusal = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status);
        let is_proof = is_answer && pending.needs_etcd && !is_refusal;
        if is_proof {
            self.latency = now - pending.sent;
        }
        let is_used = |entry: &&mut Entry<C>| Arc::ptr_eq(&entry.connection, &pending.connection);
        let used = self.entries.iter_mut().find(is_used);
        self.spare.take_if(|_| used.is_some());
        match used {
            Some(entry) if is_proof => {
                (entry.unanswered_since, entry.has_failed) = (None, false);
                if status.is_success() {
                    entry.trusted = now;
                }
            }
            // This reply did not need etcd, so it clears only its own request. Earlier requests still count as unanswered.
            Some(entry) if is_answer => {
                entry.unanswered_since = entry.unanswered_since.filter(|at| *at != pending.sent);
            }
            Some(entry) => entry.has_failed |= status.is_server_error(),
            // The replaced connection was only slow. The caller now drops its hedged requests on the new ones, so do not wait for those.
            None if is_proof => self
                .entries
                .iter_mut()
                .for_each(|entry| entry.unanswered_since = None),
            None => {}
        }
    }
}

/// Whether this is a list from the watch cache, or a review of a token or a permission.
fn is_answered_from_memory<B>(request: &Request<B>) -> bool {
    let groups = ["/apis/authentication.k8s.io/", "/apis/authorization.k8s.io/"];
    has_parameter(request, "resourceVersion=")
        || groups.iter().any(|group| request.uri().path().contains(group))
}

fn has_parameter<B>(request: &Request<B>, start: &str) -> bool {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').any(|parameter| parameter.starts_with(start))
}

#[cfg(test)]
mod tests;
