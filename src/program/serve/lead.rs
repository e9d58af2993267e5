//! Leads a stream for a caller, as long as its connection is open.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use futures_util::stream::unfold;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{select, sync::watch, time::sleep};

use super::{
    app::App,
    held::{Grant, until_now},
    json::{Json, StreamPath},
    locks::ttl,
    problem::{Code, Problem},
};
use crate::{
    StreamName, Ttl,
    election::StopReason,
    lock::{Clock, Moment, SystemClock},
};

/// Half of the 5 seconds that [`Line`] promises, so that a line that is late still keeps the promise.
const LONGEST_PAUSE: Duration = Duration::from_millis(2500);

/// Options for leading a stream.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Lead {
    /// How long the lock stays held if the server crashes, in milliseconds. Default: 15000.
    ttl_ms: Option<u64>,
}

/// A line of the response. There is one at least every 5 seconds. If none arrives for longer, the connection is broken.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(super) enum Line {
    /// Another instance leads, or the API server does not respond.
    Waiting,
    /// You lead. Later lines extend the time.
    Leading(Term),
    /// You still lead, but the server is shutting down, or the stream is being moved or paused. Finish your work, and close the connection.
    Stopping(Term),
    /// You do not lead, or no longer lead. This is the last line.
    Ended(Problem),
}

/// Until when you lead. You may read a line late, so count the time from your request: you lead until `sent_ms` + `valid_ms` after it.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
pub(super) struct Term {
    /// When this line was sent, in milliseconds since your request arrived.
    #[serde(rename = "sent_ms", serialize_with = "until_now")]
    #[schemars(with = "u64")]
    asked: Moment,
    #[serde(flatten)]
    grant: Grant,
}

/// The lines of a reply. If the caller reads too slowly, it gets only the latest.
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

pub(super) async fn lead(
    State(app): State<Arc<App>>,
    StreamPath(stream): StreamPath,
    Json(lead): Json<Lead>,
) -> Result<Lines, Problem> {
    let asked = SystemClock.now();
    app.takes_new_locks()?;
    let ttl = ttl(lead.ttl_ms)?;
    let Ok(place) = Arc::clone(&app.callers).try_acquire_owned() else {
        return Err(Problem::unavailable(
            Code::Busy,
            "too many clients lead or wait. Try again later",
        ));
    };
    let (tell, mut lines) = watch::channel(Line::Waiting);
    lines.mark_changed(); // so that the first line is sent too
    let leads = app.leads.clone();
    leads.spawn(async move {
        app.lead(&stream, ttl, asked, tell).await;
        drop(place);
    });
    Ok(Lines(lines))
}

impl App {
    /// Leads until the caller has closed its connection, which also closes `tell`, or until leadership is lost.
    async fn lead(&self, stream: &StreamName, ttl: Ttl, asked: Moment, tell: watch::Sender<Line>) {
        let pause = (ttl.as_duration() / 6).clamp(Duration::from_millis(50), LONGEST_PAUSE);
        let give_up = async {
            loop {
                select! {
                    () = tell.closed() => return,
                    () = self.stop.cancelled() => return,
                    () = sleep(pause) => tell.send_modify(|_| {}),
                }
            }
        };
        let leadership = match self
            .elector
            .clone()
            .without_reports()
            .ttl(ttl)
            .lead_unless(stream, give_up)
            .await
        {
            Some(Ok(leadership)) => leadership,
            Some(Err(error)) => {
                tell.send_replace(Line::Ended(error.into()));
                return;
            }
            None => {
                tell.send_replace(Line::Ended(Problem::stopping()));
                return;
            }
        };
        let lock = (stream.clone(), leadership.instance().to_owned());
        self.led().insert(lock.clone());
        let stop = leadership.stop();
        let mut overdue = Box::pin(async {
            stop.requested_for(StopReason::Moved).await;
            sleep(ttl.as_duration()).await;
        });
        // A remote caller may still work when its connection has closed. So may one that does not read its lines.
        let mut may_work = !self.is_local;
        let promised = loop {
            let seen = leadership.renewed(None).await;
            let grant = Grant {
                token: leadership.token(),
                valid_until: SystemClock.now() + leadership.remaining(),
            };
            self.held.insert(stream, leadership.instance(), grant);
            if self.stop.is_cancelled() {
                stop.request(StopReason::Shutdown);
            }
            let (term, stopping) = (Term { asked, grant }, stop.reason().is_some());
            tell.send_replace(if stopping {
                Line::Stopping(term)
            } else {
                Line::Leading(term)
            });
            select! {
                () = tell.closed() => break grant.valid_until,
                lost = leadership.lost() => {
                    tell.send_replace(Line::Ended(Problem::of(&lost.reason, lost.to_string())));
                    break grant.valid_until;
                }
                () = &mut overdue => {
                    let text = format!("{stream} is being moved or paused, and its client did not finish within the TTL");
                    tell.send_replace(Line::Ended(Problem::new(StatusCode::CONFLICT, Code::Moved, text)));
                    may_work = true;
                    break grant.valid_until;
                }
                // After an outage, the time that the caller knows is almost over.
                _ = leadership.renewed(Some(seen)) => {}
                () = self.stop.cancelled(), if !stopping => {}
                () = stop.requested(), if !stopping => {}
                () = sleep(pause) => {}
            }
        };
        drop((tell, overdue));
        self.held.remove(stream, leadership.instance());
        if may_work {
            SystemClock.sleep_until(promised).await;
        }
        leadership.release().await;
        self.led().remove(&lock);
    }
}

#[cfg(test)]
mod tests;
