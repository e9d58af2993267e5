//! Obeys the header `Retry-After`, with which a busy API server asks for a pause.
//!
//! As in client-go, a pause applies only to the object or the list that was asked for. If one refusal paused all requests of a process,
//! all its locks would depend on their last try.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use http::{Request, Response, StatusCode, header::RETRY_AFTER};
use kube::{Client, client::Body};
use tokio::time::{Instant, sleep_until};
use tower::service_fn;

use super::mutex::lock;

/// The cap on a pause, so that one wrong reply of a proxy cannot leave a stream without a leader for hours. An API server asks for about
/// half a minute at most.
pub(crate) const LONGEST: Duration = Duration::from_secs(60);

/// When each pause ends, keyed by the name or path of the requested object or list.
#[derive(Debug, Default)]
pub(crate) struct Pauses(Mutex<HashMap<String, Instant>>);

impl Pauses {
    /// Begins a pause if the reply asks for one. A success ends it.
    pub(crate) fn note<B>(&self, name: &str, reply: &Response<B>) {
        let mut pauses = lock(&self.0);
        if let Some(pause) = retry_after(reply) {
            let now = Instant::now();
            if pauses.len() == pauses.capacity() {
                pauses.retain(|_, end| now < *end);
                // Leave spare capacity, or a sweep that frees few entries would run again after a few inserts.
                let kept = pauses.len();
                pauses.reserve(kept);
            }
            pauses.insert(name.to_owned(), now + pause);
        } else if reply.status().is_success() {
            pauses.remove(name);
        }
    }

    /// When the pause for `name` ends. `None` if there is no pause now.
    pub(crate) fn end(&self, name: &str) -> Option<Instant> {
        lock(&self.0)
            .get(name)
            .copied()
            .filter(|end| Instant::now() < *end)
    }
}

/// As client-go does, this reads only a number of seconds, and not a date.
fn retry_after<B>(reply: &Response<B>) -> Option<Duration> {
    let seconds = reply.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    let is_busy = reply.status() == StatusCode::TOO_MANY_REQUESTS || reply.status().is_server_error();
    is_busy.then(|| Duration::from_secs(seconds).min(LONGEST))
}

/// A client that holds back each request until the pause for its path has ended. It repeats no request.
pub(crate) fn obeying_retry_after(client: Client) -> Client {
    let (namespace, pauses) = (client.default_namespace().to_owned(), Arc::<Pauses>::default());
    let send = move |request: Request<Body>| {
        let (client, pauses) = (client.clone(), Arc::clone(&pauses));
        async move {
            let path = request.uri().path().to_owned();
            if let Some(end) = pauses.end(&path) {
                sleep_until(end).await;
            }
            client
                .send(request)
                .await
                .inspect(|reply| pauses.note(&path, reply))
        }
    };
    Client::new(service_fn(send), namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_server_gets_a_pause_and_at_most_a_minute() {
        for (code, header, seconds) in [
            (429, "8", Some(8)),
            (503, "1", Some(1)),
            (429, "18446744073709551615", Some(60)),
            (429, "-1", None),
            (429, "soon", None),
            (401, "8", None),
            (200, "8", None),
        ] {
            let reply = Response::builder().status(code).header(RETRY_AFTER, header);
            let pause = retry_after(&reply.body(()).unwrap());
            assert_eq!(pause, seconds.map(Duration::from_secs), "{code} {header}");
        }
    }
}
