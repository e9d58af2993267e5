//! Handles the connections of clients: applies the rules to each request, and passes requests and replies on. If the handler
//! returns an error, hyper closes the connection without a reply.

use std::convert::identity;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::Client;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::record::Record;
use crate::rule::{Fault, Plan, Rules, State};
use crate::trickle::Trickle;
use crate::wire::{Line, Wire};

/// How many requests may wait for the server at once. Each has a connection of its own. Without a limit, a server that has just
/// started would be busy with thousands of TLS handshakes, for requests that their clients have given up.
pub(crate) const WAITING: usize = 100;

type Body = UnsyncBoxBody<Bytes, kube::Error>;

/// Whether clients can connect.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) up: bool,
    /// How often all connections were cut.
    pub(crate) cuts: u64,
}

/// Shared by the proxy's handle and its connections.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) rules: Rules,
    pub(crate) record: Record,
    pub(crate) link: watch::Sender<Link>,
    pub(crate) waiting: Semaphore,
}

/// The connection is closed, and the client gets no reply.
#[derive(Debug, thiserror::Error)]
#[error("the connection is cut")]
struct Cut;

/// Accepts connections until it is dropped.
pub(crate) async fn listen(listener: TcpListener, client: Client, shared: Arc<Shared>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let link = *shared.link.borrow();
                if link.up {
                    tokio::spawn(connection(stream, client.clone(), Arc::clone(&shared), link.cuts));
                }
            }
            // For example, there may be no free file descriptor until a connection ends.
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

async fn connection(stream: TcpStream, client: Client, shared: Arc<Shared>, cuts: u64) {
    // Without this, an event of a watch might wait for the next one.
    let _ = stream.set_nodelay(true);
    let mut link = shared.link.subscribe();
    let (wire, held) = Wire::new(stream);
    let service = service_fn(|request| handle(request, client.clone(), Arc::clone(&shared), held.clone()));
    // Add no `Date` header if the server sent none.
    let served = http1::Builder::new()
        .auto_date_header(false)
        .serve_connection(TokioIo::new(wire), service);
    tokio::select! {
        _ = served => {}
        _ = link.wait_for(|link| link.cuts != cuts) => {}
    }
}

async fn handle(
    request: Request<Incoming>,
    client: Client,
    shared: Arc<Shared>,
    line: Line,
) -> Result<Response<Body>, Cut> {
    let (parts, body) = request.into_parts();
    // Read the whole request first, because the client may go away.
    let body = body.collect().await.map_err(|_| Cut)?.to_bytes();
    // hyper drops this future when the client goes away. The request must still reach the server, so it needs a task of its
    // own.
    let (_present, gone) = oneshot::channel();
    let (response, manner) = tokio::spawn(exchange(parts, body, client, shared, gone))
        .await
        .map_err(|_| Cut)
        .and_then(identity)?;
    // A slow reply before this one may have set a pace.
    line.pace(None);
    match manner {
        Manner::Usual => {}
        Manner::Slow(pace) => line.pace(Some(pace)),
        Manner::Deaf(state) => line.turn_deaf(state),
        Manner::HalfClosed => {
            line.end_sending().await;
            // Wait until the client closes its direction too. Then hyper drops this future.
            pending::<()>().await;
        }
    }
    Ok(response)
}

/// How to send the reply.
enum Manner {
    Usual,
    Slow(Duration),
    /// Send nothing more on this connection.
    HalfClosed,
    /// Send the reply, and then ignore all that the client sends on this connection.
    Deaf(Arc<State>),
}

async fn exchange(
    mut parts: Parts,
    body: Bytes,
    client: Client,
    shared: Arc<Shared>,
    gone: oneshot::Receiver<()>,
) -> Result<(Response<Body>, Manner), Cut> {
    let entry = shared.record.add(&parts);
    let Plan { main, dates } = shared.rules.plan(&parts, &body);
    let before = main.as_ref().map(|state| (state, &state.fault));
    let mut response = match before {
        Some((state, Fault::Respond(canned))) => {
            state.fire();
            let mut response = Response::new(
                Full::new(canned.body.clone())
                    .map_err(|never| match never {})
                    .boxed_unsync(),
            );
            *response.status_mut() = canned.status;
            *response.headers_mut() = canned.headers.clone();
            response
        }
        Some((state, Fault::Cut)) => {
            state.fire();
            return Err(Cut);
        }
        other => {
            match other {
                Some((state, Fault::Delay(delay))) => {
                    state.fire();
                    tokio::time::sleep(*delay).await;
                }
                Some((state, Fault::Hold)) => {
                    state.fire();
                    state.released().await;
                }
                Some((state, Fault::Capacity(per_second))) => {
                    state.fire();
                    state.turn(*per_second).await;
                }
                Some((state, Fault::ShortWatch(seconds))) => {
                    state.fire();
                    parts.uri = with_time_limit(&parts.uri, *seconds);
                }
                _ => {}
            }
            let _turn = match shared.waiting.try_acquire() {
                Ok(turn) => turn,
                Err(_) => tokio::select! {
                    turn = shared.waiting.acquire() => turn.map_err(|_| Cut)?,
                    _ = gone => return Err(Cut),
                },
            };
            // If the server cannot be reached, close the connection. Without a proxy, the client would get no reply either.
            forward(parts, body, &client).await.map_err(|_| Cut)?
        }
    };
    entry.answered(response.status());
    let mut manner = Manner::Usual;
    if let Some(state) = &main {
        match &state.fault {
            Fault::DropReply => {
                state.fire();
                return Err(Cut);
            }
            Fault::DelayReply(delay) => {
                state.fire();
                tokio::time::sleep(*delay).await;
            }
            Fault::HoldReply => {
                state.fire();
                state.released().await;
            }
            Fault::SlowReply(pace) => {
                state.fire();
                manner = Manner::Slow(*pace);
            }
            Fault::SlowBody(pace) => {
                state.fire();
                let pace = *pace;
                response = response.map(|body| Trickle::new(body, pace).boxed_unsync());
            }
            Fault::HalfClose => {
                state.fire();
                manner = Manner::HalfClosed;
            }
            Fault::TurnDeaf => manner = Manner::Deaf(Arc::clone(state)),
            _ => {}
        }
    }
    for state in dates {
        state.fire();
        set_date(response.headers_mut(), &state.fault);
    }
    Ok((response, manner))
}

/// Adds a time limit to the request of a watch, so that the server ends it.
fn with_time_limit(uri: &Uri, seconds: u32) -> Uri {
    let kept = uri.query().unwrap_or_default().split('&');
    let kept = kept.filter(|part| !part.is_empty() && !part.starts_with("timeoutSeconds="));
    let query: String = kept.flat_map(|part| [part, "&"]).collect();
    let limited = format!("{}?{query}timeoutSeconds={seconds}", uri.path());
    // This always parses, because it consists of parts of a URI and a number.
    limited.parse().unwrap_or_else(|_| uri.clone())
}

async fn forward(mut parts: Parts, body: Bytes, client: &Client) -> Result<Response<Body>, kube::Error> {
    remove_hop_by_hop(&mut parts.headers);
    // The header names the proxy. kube sets the server's name.
    parts.headers.remove(header::HOST);
    parts.version = http::Version::HTTP_11;
    let mut response = client
        .send(Request::from_parts(parts, body.into()))
        .await?
        .map(http_body_util::BodyExt::boxed_unsync);
    remove_hop_by_hop(response.headers_mut());
    Ok(response)
}

/// Removes the headers that are only for the connection between the client and the proxy.
fn remove_hop_by_hop(headers: &mut HeaderMap) {
    for name in [
        header::CONNECTION,
        header::TRANSFER_ENCODING,
        HeaderName::from_static("keep-alive"),
    ] {
        headers.remove(name);
    }
}

fn set_date(headers: &mut HeaderMap, fault: &Fault) {
    let date = match fault {
        Fault::ShiftDate(seconds) => {
            let real = headers
                .get(header::DATE)
                .and_then(|value| httpdate::parse_http_date(value.to_str().ok()?).ok());
            let by = Duration::from_secs(seconds.unsigned_abs());
            let from = real.unwrap_or_else(SystemTime::now);
            if *seconds < 0 {
                from.checked_sub(by)
            } else {
                from.checked_add(by)
            }
        }
        _ => None,
    };
    match date.and_then(|date| HeaderValue::from_str(&httpdate::fmt_http_date(date)).ok()) {
        Some(value) => drop(headers.insert(header::DATE, value)),
        None => drop(headers.remove(header::DATE)),
    }
}
