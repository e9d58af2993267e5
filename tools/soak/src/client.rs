//! The clients of a [`Server`], which are tasks of the driver: services, jobs and plain locks.
//!
//! A job or a plain lock ignores `stopping`, as a migration does. It still ends when it has lost its lock, because a fault may cause
//! that. So the checker finds overlaps as for any leader, and this file finds the locks that a server has taken away without a fault.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use leasewarden::FencingToken;
use leasewarden_harness::now;
use serde::Deserialize;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::UnixStream,
    sync::oneshot,
    task::JoinSet,
    time::sleep,
};

use crate::{
    Error,
    node::Options,
    process::Output,
    server::{Server, socket},
    store,
    streams::{Group, Streams},
    work::{Line, Next, Work},
};

const JOB_ENDED: &str = "job run to its end";
const LOCK_ENDED: &str = "plain lock held to its end";
const OUTLASTED: &str = "job or plain lock kept for over a TTL after a stop request";
/// The runs that the report counts.
pub(crate) const RUNS: [&str; 3] = [JOB_ENDED, LOCK_ENDED, OUTLASTED];

/// Runs the clients of the process with this id, until the future is dropped.
pub(crate) async fn run(options: Options, output: Output, id: usize) -> Result<(), Error> {
    let store = Arc::new(store::Client::connect(&options.store, &options.name).await?);
    let mut random = fastrand::Rng::with_seed(options.seed);
    // With a few plain streams, the versions also hand over to each other often.
    let Streams { plain, spread } = options.streams;
    let plain = plain.min(spread);
    let groups: &[Group] = match options.server {
        Some(Server::Current) => &[Group::Spread, Group::Finite, Group::CommandedFinite],
        _ => &[Group::Plain, Group::Mixed],
    };
    let is_on_busy_server = matches!(options.server, Some(Server::Current)) && id.is_multiple_of(2);
    let mut clients = JoinSet::new();
    for &group in groups {
        for stream in (Streams { plain, spread }).names(&[group]) {
            let client = Client {
                group,
                is_on_busy_server,
                options: options.clone(),
                output: output.clone(),
            };
            let output = output.clone();
            clients.spawn(client.compete(Work {
                stream,
                store: Arc::clone(&store),
                report: Arc::new(move |line: &Line| output.add_line(id, line)),
                random: random.fork(),
            }));
        }
    }
    if is_on_busy_server {
        for n in 0..4 * spread {
            clients.spawn(lead_idly(options.clone(), format!("idle-{n:05}")));
        }
    }
    clients.join_all().await;
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Service,
    Job,
    Lock,
}

fn request(options: &Options, stream: &str, kind: Kind) -> String {
    let ttl_ms = options.ttl * 1000;
    let (header, body) = match kind {
        Kind::Service => ("", json!({"ttl_ms": ttl_ms})),
        Kind::Job => (
            "Leasewarden-Kind: job\r\n",
            json!({"ttl_ms": ttl_ms, "wait_ms": 60_000}),
        ),
        Kind::Lock => ("Leasewarden-Kind: lock\r\n", json!({"ttl_ms": ttl_ms})),
    };
    format!(
        "POST /v1/streams/{stream}/lead HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{header}\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.to_string().len()
    )
}

/// A service without work or a standby. One of the two servers has many, so that only moving its jobs and plain locks could even out
/// the load. Otherwise, an imbalance seldom lasts long enough for a claim.
async fn lead_idly(options: Options, stream: String) {
    let request = request(&options, &stream, Kind::Service);
    loop {
        if let Ok(mut connection) = UnixStream::connect(socket(&options)).await
            && connection.write_all(request.as_bytes()).await.is_ok()
        {
            let _ = tokio::io::copy(&mut connection, &mut tokio::io::sink()).await;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// The lines of `POST /v1/streams/STREAM/lead` that matter here.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Reply {
    Leading(Grant),
    Stopping(Grant),
    Ended,
}

#[derive(Deserialize)]
struct Grant {
    token: i64,
    sent_ms: u64,
    valid_ms: u64,
}

/// The deadline and the stop request from the server's lines, as times of the boot clock.
#[derive(Default)]
struct Leadership {
    valid_until: AtomicU64,
    stop_requested: OnceLock<u64>,
}

struct Client {
    group: Group,
    /// See [`lead_idly`].
    is_on_busy_server: bool,
    options: Options,
    output: Output,
}

impl Client {
    async fn compete(self, mut work: Work) {
        loop {
            let kind = match self.group {
                Group::Finite | Group::CommandedFinite => [Kind::Job, Kind::Lock][work.random.usize(..2)],
                _ => Kind::Service,
            };
            // It fails while the server starts. If it never works, the run fails because the clients have led too little.
            let _ = self.lead(&mut work, kind).await;
            sleep(Duration::from_millis(20)).await;
            work.stay_away().await;
        }
    }

    /// Waits to lead, and works. Closing the connection releases the lock.
    async fn lead(&self, work: &mut Work, kind: Kind) -> Result<(), Error> {
        let mut connection = UnixStream::connect(socket(&self.options)).await?;
        let who = format!("the client of {} for {}", self.options.name, work.stream);
        let asked = now();
        connection
            .write_all(request(&self.options, &work.stream, kind).as_bytes())
            .await?;
        let mut lines = BufReader::new(connection).lines();
        let leadership = Leadership::default();
        let (elect, elected) = oneshot::channel();
        let reading = async {
            let mut elect = Some(elect);
            while let Ok(Some(line)) = lines.next_line().await {
                let grant = match serde_json::from_str(&line) {
                    Ok(Reply::Leading(grant)) => grant,
                    Ok(Reply::Stopping(grant)) => {
                        if leadership.stop_requested.set(now()).is_ok() && self.group == Group::Finite {
                            self.output
                                .add_problem(format!("{who} was asked to stop without a command"));
                        }
                        grant
                    }
                    Ok(Reply::Ended) => {
                        self.output.log(format_args!("{who} gets {line}"));
                        break;
                    }
                    // A header, the size of a chunk, or `waiting`.
                    Err(_) => continue,
                };
                let valid_until = asked + (grant.sent_ms + grant.valid_ms) * 1_000_000;
                leadership.valid_until.store(valid_until, Relaxed);
                elect.take().map(|elect| elect.send(grant.token));
            }
            leadership.valid_until.store(0, Relaxed);
        };
        let mut working = std::pin::pin!(async {
            let token = FencingToken::new(elected.await?).ok_or("not a token")?;
            self.work(work, kind, token, &leadership).await;
            Ok(())
        });
        tokio::select! {
            biased;
            () = reading => working.await,
            done = &mut working => done,
        }
    }

    async fn work(&self, work: &mut Work, kind: Kind, token: FencingToken, leadership: &Leadership) {
        let ttl_ms = self.options.ttl * 1000;
        let end = match kind {
            Kind::Service if self.group == Group::Spread => u64::MAX,
            Kind::Service => work.end_of_term(self.options.term_ms),
            // A server claims a stream only after it has lacked its share for 30 s.
            _ if self.group == Group::Finite && self.is_on_busy_server => work.end_of_term(60_000),
            // A claim takes a few seconds to arrive, however short the TTL is.
            Kind::Job | Kind::Lock => work.end_of_term(ttl_ms + 2000),
        };
        let mut has_outlasted = false;
        let after_step = || match leadership.stop_requested.get() {
            None => Next::hand_over_if(now() >= end),
            Some(_) if kind == Kind::Service => Next::HandOver,
            // Work must keep its lock for longer than a TTL after the request. A random end would seldom come that late.
            Some(requested) => {
                has_outlasted = now() >= requested + ttl_ms * 5 / 4 * 1_000_000;
                Next::hand_over_if(has_outlasted)
            }
        };
        let is_valid = || now() < leadership.valid_until.load(Relaxed);
        let line = work.run(token, is_valid, after_step).await;
        if kind != Kind::Service && line.is_some_and(|line| line.handed_over) {
            self.output
                .count_run(if kind == Kind::Job { JOB_ENDED } else { LOCK_ENDED });
            if has_outlasted {
                self.output.count_run(OUTLASTED);
            }
        }
    }
}
