//! A process with a [`LeaseLockService`], its clock, and a network that records and disturbs its requests.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use futures_util::{Stream, StreamExt, stream};
use http::{Request, Response, Version};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use kube::client::Body;
use serde_json::Value;
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::server::{Server, failure, selects};
use crate::{
    LeaderElector, Leadership, LeaseLockService,
    cluster::Pool,
    lease::Naming,
    lock::{
        Clock, Grant, InstanceId, LockError, LockRequest, LockService, Moment, Operation, StreamName,
        TokioClock, Ttl,
    },
    support::mutex::lock,
};

pub(super) const HOUR: u64 = 3600;
pub(super) const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// The reply has this status code, and a `Retry-After` of so many seconds.
    Refuse(u16, u64),
    /// The reply has this status code, and comes after so many seconds.
    FailAfter(u16, u64),
    /// The request takes so many seconds to reach the server.
    Late(u64),
    /// The request waits this long in the server, which then handles it even if the client has gone.
    Queued(Duration),
    /// The request waits for a seat, and keeps it for this long. It leaves the queue if the client has gone.
    Seated(Duration),
    /// Each part of the reply's body takes so many seconds.
    SlowBody(u64),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Sent {
    pub(super) verb: &'static str,
    /// See [`selects`].
    pub(super) selects: &'static str,
    /// Connections are numbered from 0, in the order in which they were opened.
    pub(super) connection: usize,
    pub(super) at: Instant,
}

impl Sent {
    pub(super) fn is_write(self) -> bool {
        matches!(self.verb, "create" | "update")
    }
}

type Faults = Box<dyn FnMut(Sent) -> Option<Fault> + Send>;

#[derive(Default)]
struct Network {
    sent: Vec<Sent>,
    faults: Option<Faults>,
    connections: usize,
    /// The connections below this number lead to a server without etcd.
    cut: usize,
}

pub(super) struct Process {
    pub(super) locks: LeaseLockService,
    pub(super) clock: Arc<JumpingClock>,
    id: InstanceId,
    network: Arc<Mutex<Network>>,
}

impl Process {
    pub(super) fn new(server: &Server, id: &str) -> Self {
        Self::with_naming(server, id, Naming::Derived)
    }

    pub(super) fn with_naming(server: &Server, id: &str, naming: Naming) -> Self {
        let network = Arc::<Mutex<Network>>::default();
        let clients = std::array::from_fn(|_| {
            let server = server.clone();
            let network = Arc::clone(&network);
            let pool = Arc::new(Mutex::new(Pool::new()));
            let send = move |request| send(server.clone(), Arc::clone(&network), Arc::clone(&pool), request);
            kube::Client::new(tower::service_fn(send), "ns")
        });
        let clock = Arc::new(JumpingClock(server.clock.clone(), Mutex::default()));
        let locks = LeaseLockService::start(clients, "mock", naming, clock.clone());
        Self {
            locks,
            clock,
            id: InstanceId::new(id).unwrap(),
            network,
        }
    }

    /// Decides the fault of each request from now on, and forgets the earlier requests.
    pub(super) fn disturb(&self, faults: impl FnMut(Sent) -> Option<Fault> + Send + 'static) {
        let mut network = lock(&self.network);
        network.sent.clear();
        network.faults = Some(Box::new(faults));
    }

    /// The server of all present connections loses its etcd. Watches begin and end on time, without events. Other requests get no reply.
    pub(super) fn cut(&self) {
        let mut network = lock(&self.network);
        network.cut = network.connections;
    }

    /// How many connections it has opened.
    pub(super) fn connections(&self) -> usize {
        lock(&self.network).connections
    }

    /// Disturbs the next requests with this verb, so many `times`.
    pub(super) fn fail(&self, verb: &'static str, times: usize, fault: Fault) {
        let mut faults = std::iter::repeat_n(fault, times);
        self.disturb(move |sent| (sent.verb == verb).then(|| faults.next())?);
    }

    /// When the requests with this verb were sent, except those for notes.
    pub(super) fn sent(&self, verb: &str) -> Vec<Instant> {
        let network = lock(&self.network);
        network
            .sent
            .iter()
            .filter(|sent| sent.verb == verb && sent.selects != "notes")
            .map(|sent| sent.at)
            .collect()
    }

    /// The selection of each list and watch.
    pub(super) fn selected(&self) -> Vec<&'static str> {
        let network = lock(&self.network);
        let sent = network
            .sent
            .iter()
            .filter(|sent| matches!(sent.verb, "list" | "watch"));
        sent.map(|sent| sent.selects).collect()
    }

    pub(super) async fn acquire(&self, name: &str, ttl: u64) -> Result<Grant, LockError> {
        self.locks
            .try_acquire(&stream(name), &self.id, Ttl::from_secs(ttl).unwrap())
            .await
    }

    /// One try of a caller that waits without a limit.
    pub(super) async fn acquire_as_service(&self, name: &str) -> Result<Option<Grant>, LockError> {
        let stream = stream(name);
        let request = LockRequest {
            may_wait: true,
            ..LockRequest::new(Operation::Acquire, &stream, &self.id, Ttl::DEFAULT)
        };
        self.locks.lock_request(request).await
    }

    pub(super) async fn renew(&self, name: &str, ttl: u64) -> Result<Grant, LockError> {
        self.locks
            .renew(&stream(name), &self.id, Ttl::from_secs(ttl).unwrap())
            .await
    }

    /// Competes for the stream `orders`.
    pub(super) fn lead(&self, ttl: u64) -> JoinHandle<Leadership> {
        self.lead_stream("orders", ttl)
    }

    pub(super) fn lead_stream(&self, name: &'static str, ttl: u64) -> JoinHandle<Leadership> {
        let elector = LeaderElector::new(self.locks.clone())
            .name(self.id.as_str())
            .unwrap();
        let elector = elector.ttl(Ttl::from_secs(ttl).unwrap());
        tokio::spawn(async move { elector.lead(name).await.unwrap() })
    }
}

async fn send(
    server: Server,
    network: Arc<Mutex<Network>>,
    pool: Arc<Mutex<Pool<usize>>>,
    request: Request<Body>,
) -> http::Result<Response<StreamBody<impl Stream<Item = Result<Frame<Bytes>, Infallible>>>>> {
    let pending = lock(&pool).choose(&request, |_| {
        let mut network = lock(&network);
        network.connections += 1;
        network.connections - 1
    });
    let (head, body) = request.into_parts();
    let body: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap_or_default();
    let last = head.uri.path().rsplit('/').next().unwrap();
    let query = head.uri.query().unwrap_or_default();
    let name = body["metadata"]["name"].as_str().unwrap_or(last).to_owned();
    let verb = match head.method.as_str() {
        "PUT" => "update",
        "POST" if last == "selfsubjectaccessreviews" => "review",
        "POST" => "create",
        _ if query.contains("watch=true") => "watch",
        _ if last == "leases" => "list",
        _ => "get",
    };
    let sent = Sent {
        verb,
        selects: selects(query),
        connection: *pending.connection,
        at: Instant::now(),
    };
    lock(&network).sent.push(sent);
    let fault = lock(&network).faults.as_mut().and_then(|faults| faults(sent));
    let is_cut = move || sent.connection < lock(&network).cut;
    let mut late = 0;
    let mut slow = 0;
    let mut reply = Response::builder();
    match fault {
        Some(Fault::Late(seconds) | Fault::FailAfter(_, seconds)) => late = seconds,
        Some(Fault::SlowBody(seconds)) => slow = seconds,
        Some(Fault::Refuse(_, seconds)) => reply = reply.header("retry-after", seconds),
        None if is_cut() && verb != "watch" => late = HOUR,
        Some(Fault::Seated(time)) => {
            // The server has several queues, so requests overtake each other.
            if server.seats.available_permits() == 0 {
                sleep(Duration::from_millis(fastrand::u64(..2000))).await;
            }
            let _seat = server.seats.acquire().await;
            sleep(time).await;
        }
        Some(Fault::Queued(_)) | None => {}
    }
    // Each request takes some time. Otherwise a loop of requests would keep the paused clock from moving.
    sleep(Duration::from_secs(late) + Duration::from_millis(1)).await;
    let whole = |(code, body)| (code, stream::iter([body]).boxed());
    let (code, parts) = match fault {
        Some(Fault::Refuse(code, _) | Fault::FailAfter(code, _)) => whole(failure(code, "Refused", &name)),
        _ if verb == "watch" => (200, server.watch(query)),
        _ if verb == "list" => whole((200, server.list(query))),
        Some(Fault::Queued(time)) => {
            let server = server.clone();
            let handled = tokio::spawn(async move {
                sleep(time).await;
                server.answer(verb, &name, body)
            });
            whole(handled.await.unwrap())
        }
        _ => whole(server.answer(verb, &name, body)),
    };
    // The empty part makes the end of a watch as slow as its events.
    let parts = parts
        .filter(move |_| std::future::ready(verb != "watch" || !is_cut()))
        .map(|part| format!("{part}\n"))
        .chain(stream::iter((verb == "watch").then(String::new)));
    let frames = parts.then(move |part| async move {
        sleep(Duration::from_secs(slow)).await;
        Ok(Frame::data(Bytes::from(part)))
    });
    let date = httpdate::fmt_http_date(server.clock.wall());
    let reply = reply.status(code).version(Version::HTTP_2).header("date", date);
    let reply = reply.body(StreamBody::new(frames));
    reply.inspect(|reply| lock(&pool).replied(&pending, reply))
}

/// Has the time that the machine was suspended, and the seconds by which the wall clock is ahead.
#[derive(Debug)]
pub(super) struct JumpingClock(TokioClock, pub(super) Mutex<(Duration, i64)>);

impl Clock for JumpingClock {
    fn now(&self) -> Moment {
        self.0.now() + lock(&self.1).0
    }

    fn wall(&self) -> SystemTime {
        let wall = jiff::Timestamp::try_from(self.0.wall()).unwrap();
        (wall + jiff::SignedDuration::from_secs(lock(&self.1).1)).into()
    }

    fn runtime(&self) -> Handle {
        self.0.runtime()
    }
}

pub(super) fn stream(name: &str) -> StreamName {
    StreamName::new(name).unwrap()
}

/// The whole seconds until a standby leads.
pub(super) async fn leads_after(standby: JoinHandle<Leadership>) -> u64 {
    let began = Instant::now();
    drop(timeout(SECOND * 600, standby).await.expect("it leads").unwrap());
    began.elapsed().as_secs()
}
