//! Sends the requests of Lease observers, each with a timeout, and learns the API server's time from the replies.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use http::{Request, Response};
use jiff::Timestamp;
use kube::{Api, Client, Config, client::Body};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tower::{BoxError, service_fn};

use crate::{
    LockError,
    cluster::{self, ClusterError},
    lease::server_time,
    lock::chain,
    support::{mutex::lock, retry_after::obeying_retry_after},
};

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long to wait for the beginning of a reply.
const REPLY_LIMIT: Duration = Duration::from_secs(10);
/// The timeout between two reads of a reply. An idle watch ends before this has passed.
const READ_LIMIT: Duration = Duration::from_secs(75);

pub(crate) struct Connection {
    client: Client,
    /// The time of the API server when the last reply came.
    server_time: Mutex<Option<(Timestamp, Instant)>>,
}

impl Connection {
    pub(crate) fn new(mut config: Config) -> Result<Arc<Self>, ClusterError> {
        config.connect_timeout = Some(CONNECT_LIMIT);
        config.read_timeout = Some(READ_LIMIT);
        Ok(Arc::new(Self {
            client: cluster::client(&config)?,
            server_time: Mutex::default(),
        }))
    }

    /// A client that calls `send` for each request. It first waits for any `Retry-After` that the API server has sent.
    pub(crate) fn client<F>(
        self: &Arc<Self>,
        send: impl Fn(Arc<Self>, Request<Body>) -> F + Send + 'static,
    ) -> Client
    where
        F: Future<Output = Result<Response<Body>, BoxError>> + Send + 'static,
    {
        let connection = Arc::clone(self);
        let service = service_fn(move |request| send(Arc::clone(&connection), request));
        obeying_retry_after(Client::new(service, self.client.default_namespace()))
    }

    pub(crate) async fn send(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let sent = Instant::now();
        let reply = timeout(REPLY_LIMIT, self.client.send(request)).await;
        let reply = reply.map_err(|_| format!("no reply within {REPLY_LIMIT:?}"))??;
        if let Some(date) = server_time(reply.headers())
            && let Ok(date) = Timestamp::try_from(date)
        {
            self.learn_time(date, sent.elapsed());
        }
        Ok(reply)
    }

    /// Keeps the estimate of the server's time while it agrees with the `Date` header, which has only whole seconds. If each reply replaced
    /// the estimate, a busy operator's time would move in steps, and all work that is due within a second would start at once.
    fn learn_time(&self, date: Timestamp, round_trip: Duration) {
        let mut known = lock(&self.server_time);
        let estimate = known.and_then(|(time, at)| time.checked_add(at.elapsed()).ok());
        let latest = date
            .checked_add(Duration::from_secs(1) + round_trip)
            .unwrap_or(date);
        let time = estimate.filter(|estimate| (date..latest).contains(estimate));
        *known = Some((time.unwrap_or(date), Instant::now()));
    }

    /// The time of the API server. It may be up to a second behind.
    pub(crate) fn now(&self) -> Timestamp {
        match *lock(&self.server_time) {
            Some((said, at)) => said.checked_add(at.elapsed()).unwrap_or(Timestamp::MAX),
            None => Timestamp::now(),
        }
    }
}

/// Reads an object. `None` if the API server says that it does not exist.
///
/// This avoids `get_opt`, which from kube 5.2 also returns `None` for a proxy's 404 page. A stream would then seem to have no leader.
pub(crate) async fn get_if_exists<K>(api: &Api<K>, name: &str) -> kube::Result<Option<K>>
where
    K: Clone + DeserializeOwned + std::fmt::Debug,
{
    match api.get(name).await {
        Err(kube::Error::Api(status)) if status.reason == "NotFound" => Ok(None),
        found => found.map(Some),
    }
}

/// Says what went wrong, without the details that only a programmer needs.
pub(crate) fn explain(error: kube::Error) -> LockError {
    match error {
        kube::Error::Api(status) if status.code == 403 => LockError::ActionRequired(format!(
            "missing permission: {}. Ask an administrator for it",
            status.message
        )),
        kube::Error::Api(status) => LockError::Unknown(format!(
            "the API server answered {}: {}",
            status.code, status.message
        )),
        error => LockError::Unknown(format!("no usable answer from the API server: {}", chain(&error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_moves_evenly_between_whole_seconds_and_follows_a_clock_that_is_set() {
        let connection = Connection::new(Config::new("http://127.0.0.1:1".parse().unwrap())).unwrap();
        let mut times = Vec::new();
        for date in [100, 100, 101, 101, 101, 102, 50, 200] {
            connection.learn_time(Timestamp::from_second(date).unwrap(), Duration::ZERO);
            times.push(connection.now().as_millisecond() / 100);
            tokio::time::advance(Duration::from_millis(400)).await;
        }
        assert_eq!(times, [1000, 1004, 1010, 1014, 1018, 1022, 500, 2000]);
    }

    #[tokio::test]
    async fn the_time_comes_from_the_api_server() {
        let reply = |_: Request<Body>| async {
            let reply = Response::builder().header("date", "Fri, 01 Jan 2100 00:00:00 GMT");
            reply.body(Body::empty())
        };
        let client = Client::new(service_fn(reply), "default");
        let connection = Arc::new(Connection {
            client,
            server_time: Mutex::default(),
        });
        let version = Request::get("/version").body(Body::empty()).unwrap();
        Arc::clone(&connection).send(version).await.unwrap();
        let said: Timestamp = "2100-01-01T00:00:00Z".parse().unwrap();
        assert!((said..said + Duration::from_secs(600)).contains(&connection.now()));
    }
}
