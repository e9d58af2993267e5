//! Leads a stream for a client, as long as its connection is open.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use futures_util::{FutureExt, stream::unfold};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::{
    select,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    app::{App, ClientLock},
    held::{Activity, ClientTerm, Grant, millis},
    json::Post,
    options::{Lead, Options},
    problem::{Code, Problem},
    session,
    shutdown::STEP_TIMEOUT,
    work::ClientWork,
};
use crate::{
    Leadership, StreamName,
    election::{Ending, WorkKind},
    lock::Moment,
};

/// A shutdown does not wait for a release that is due later than this. An immediate renewal then reports the outcome, because the release
/// may never be sent.
const MAX_RELEASE_DELAY: Duration = Duration::from_secs(15);

/// A session's reply begins at most this late, so that the client of a free lock has only one line to wait for.
const FIRST_LINE_DELAY: Duration = Duration::from_millis(50);

/// A line of the response. There is one at least every 5 seconds. If none arrives for longer, the connection is broken.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(super) enum Line {
    /// Another instance leads, or the API server does not respond.
    Waiting {
        /// Why the server cannot compete for you, while its store fails. It keeps trying.
        #[serde(skip_serializing_if = "Option::is_none")]
        detail: Option<String>,
    },
    /// You lead. Later lines extend the time.
    Leading(Term),
    /// You still lead, but the server is shutting down, or the stream is being moved or paused. Finish your work, and close the connection.
    Stopping(Term),
    /// You do not lead, or no longer lead. This is the last line.
    Ended(Problem),
}

/// Until when you lead. You may read a line late, so count the time from your request: you lead until `sent_ms` + `valid_ms` after it.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct Term {
    /// When this line was sent, in milliseconds since your request arrived.
    sent_ms: u64,
    #[serde(flatten)]
    grant: Grant,
    /// Your name for /progress and /outcome. It is there if you have announced an outcome, or have a watchdog.
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<String>,
    /// With a watchdog: after you have sent progress, wait this many milliseconds. Then send new progress as soon as there is some.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress_ms: Option<u64>,
    /// True if you have a session. Your work counts as begun, and your outcome releases the lock and ends this reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<bool>,
}

/// The server's end of a request to lead. Dropping it ends the reply.
pub(super) struct Client {
    pub(super) lines: watch::Sender<Line>,
    /// Cancelled by the outcome of a session.
    done: CancellationToken,
}

impl Client {
    /// Completes when the client has closed its connection, or has ended its session.
    pub(super) async fn left(&self) {
        self.done.run_until_cancelled(self.lines.closed()).await;
    }
}

/// The lines of a reply. If the client reads too slowly, it gets only the latest.
pub(super) struct Lines(watch::Receiver<Line>);

impl IntoResponse for Lines {
    fn into_response(self) -> Response {
        let lines = unfold(self.0, |mut lines| async move {
            lines.changed().await.ok()?;
            let mut line = serde_json::to_string(&*lines.borrow_and_update()).ok()?;
            line.push('\n');
            Some((Ok::<_, Infallible>(line), lines))
        });
        let kind = [(CONTENT_TYPE, "application/jsonl")];
        (kind, Body::from_stream(lines)).into_response()
    }
}

pub(super) async fn lead(app: Arc<App>, post: Post<Lead>) -> Result<Lines, Problem> {
    let (asked, stream) = (app.now(), post.stream);
    let options = Options::new(&post.body, &post.headers)?;
    app.shutdown.admit(options.kind)?;
    let Ok(permit) = Arc::clone(&app.client_permits).try_acquire_owned() else {
        return Err(Problem::unavailable(
            Code::Busy,
            "too many clients lead or wait. Try again later",
        ));
    };
    let session = session::name(&post.headers)?
        .map(|name| session::open(Arc::clone(&app), (stream.clone(), name.to_owned())))
        .transpose()?;
    let (sender, mut lines) = watch::channel(Line::Waiting { detail: None });
    tokio::spawn(async move {
        let done = session.as_deref().cloned().unwrap_or_default();
        app.lead(&stream, options, asked, Client { lines: sender, done })
            .await;
        drop((permit, session));
    });
    if options.has_session {
        let _ = timeout(FIRST_LINE_DELAY, lines.changed()).await;
    }
    lines.mark_changed(); // so that the first line is sent too
    Ok(Lines(lines))
}

impl App {
    /// Leads until the client has left, or until leadership is lost.
    async fn lead(&self, stream: &StreamName, options: Options, asked: Moment, client: Client) {
        // A shutdown waits for `drain_guard` up to its drain timeout, and for `work_guard` without a timeout.
        let mut drain_guard = Some(self.shutdown.track(options.kind));
        let leadership = match self.compete(stream, options, &client).await {
            Ok(leadership) => leadership,
            Err(_) if client.done.is_cancelled() => return,
            Err(problem) => {
                client.lines.send_replace(Line::Ended(problem));
                return;
            }
        };
        let mut work_guard = Some(self.shutdown.working.token());
        let key = (stream.clone(), leadership.instance().to_owned());
        let released = CancellationToken::new();
        let lock = ClientLock {
            work: Some(ClientWork::new(leadership.clone(), options, client.done.clone())),
            released: released.clone(),
        };
        self.leads().insert(key.clone(), lock);
        let (ending, promised) = self.send_terms(&leadership, options, asked, client).await;
        self.held.end_work(stream, leadership.instance());
        let work = self.leads().get_mut(&key).and_then(|lock| lock.work.take());
        // A job or plain lock that has sent its outcome is released at once, even for a remote client. Otherwise the next client
        // would wait for up to a TTL, and runs of a frequent job would be skipped.
        let is_done = options.may_be_job() && work.as_ref().is_some_and(ClientWork::has_ended);
        let has_stalled = ending == Some(Ending::Stalled);
        let is_abandoned = matches!(ending, Some(Ending::Failed(_)));
        if let Some(work) = work {
            work.end(ending);
        }
        // Keep the lock until the promised time if the client may still work: a remote client may not have noticed the closed
        // connection, and a client that has stalled or was abandoned may not be reading the response.
        if !(self.is_local || is_done) || has_stalled || is_abandoned {
            if is_abandoned || self.now() + MAX_RELEASE_DELAY < promised {
                if !has_stalled && options.has_reports() {
                    let before = leadership.renewed(None).await;
                    leadership.report_now();
                    let _ = timeout(STEP_TIMEOUT, leadership.renewed(Some(before))).await;
                }
                drop(work_guard.take());
            }
            if is_abandoned {
                drop(drain_guard.take());
            }
            self.locks.clock().sleep_until(promised).await;
        }
        let mut release = pin!(leadership.release());
        if timeout(STEP_TIMEOUT, &mut release).await.is_err() {
            // A store that does not answer must not block a shutdown.
            drop(work_guard);
            release.await;
        }
        self.leads().remove(&key);
        released.cancel();
    }

    /// Streams the client's deadline after each renewal and as a keepalive, until the leadership or the connection ends.
    ///
    /// Returns how the work has ended, and the latest deadline that was promised to the client. The ending is `None` if the
    /// client has disconnected without being asked to stop.
    async fn send_terms(
        &self,
        leadership: &Leadership,
        options: Options,
        asked: Moment,
        client: Client,
    ) -> (Option<Ending>, Moment) {
        let stream = leadership.stream();
        let stop = leadership.stop();
        let client_term = ClientTerm {
            token: leadership.token(),
            began: self.now(),
            reports: options.reports,
            is_service: options.kind == WorkKind::Service,
        };
        let (_work_guard, asked_to_stop) = self.shutdown.begin_work(options);
        let mut asked_to_stop = Box::pin(asked_to_stop.fuse());
        let mut promised = Moment::ORIGIN;
        let ending = loop {
            let seen = leadership.renewed(None).await;
            let now = self.now();
            let left = leadership.remaining();
            // Never lower `promised`: `left` is zero right after a stall, but the client may still rely on a deadline that we sent earlier.
            promised = promised.max(now + left);
            self.held.insert(
                stream,
                leadership.instance(),
                Activity::Works(client_term),
                now + left,
            );
            if (&mut asked_to_stop).now_or_never().is_some() {
                leadership.request_shutdown();
            }
            let term = Term {
                sent_ms: millis(now.since(asked)),
                grant: Grant::new(leadership.token(), left),
                instance: options.has_reports().then(|| leadership.instance().to_owned()),
                progress_ms: options.progress_interval().map(millis),
                session: options.has_session.then_some(true),
            };
            let stopping = stop.reason().is_some();
            client.lines.send_replace(if stopping {
                Line::Stopping(term)
            } else {
                Line::Leading(term)
            });
            select! {
                () = client.left() => break stopping.then_some(Ending::Stopped),
                lost = leadership.lost() => {
                    client.lines.send_replace(Line::Ended(Problem::of(&lost.reason, lost.to_string())));
                    break Some(if lost.is_stall() { Ending::Stalled } else { Ending::Unknown });
                }
                () = self.shutdown.abandoned.cancelled() => {
                    let text = format!("the server is shutting down, and no longer waits for the work on {stream}");
                    client.lines.send_replace(Line::Ended(Problem::unavailable(Code::Stopping, text)));
                    break Some(Ending::failed("did not stop before its server"));
                }
                // Send each renewal at once, because after an outage the client's last deadline is about to pass.
                _ = leadership.renewed(Some(seen)) => {}
                () = &mut asked_to_stop => leadership.request_shutdown(),
                () = stop.requested(), if !stopping => {}
                () = sleep(options.keepalive_interval()) => {}
            }
        };
        (ending, promised)
    }
}
