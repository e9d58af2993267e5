//! Tells probes and other Pods who leads. They may ask often, so each answer is cached for a moment.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{
    app::{App, Leader},
    held::{Grant, millis},
    json::Json,
    problem::{Code, Problem},
};
use crate::{LockService, StreamName, lock::Holder, support::mutex::lock};

/// How long an answer is used again without asking the API server.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// How long an answer is used if the API server does not respond.
const STALE_IF_ERROR: Duration = Duration::from_secs(15);
/// How long to wait for the API server. Many probes fail after a second.
const TIMEOUT: Duration = Duration::from_millis(800);

pub(super) async fn leader(app: Arc<App>, stream: StreamName) -> Result<Json<Leader>, Problem> {
    let asked = app.now();
    let known = lock(&app.leaders).entries.get(&stream).cloned();
    let known_for = |limit| {
        let (leader, seen) = known.clone().filter(|(_, seen)| asked.since(*seen) < limit)?;
        let age_ms = millis(app.now().since(seen));
        Some(Leader { age_ms, ..leader })
    };
    if let Some(leader) = known_for(CACHE_TTL) {
        return Ok(Json(leader));
    }
    let why = match timeout(TIMEOUT, app.locks.lock_state(&stream)).await {
        Ok(Ok(state)) => {
            let state = state.filter(|state| !Holder::of(&state.holder).is_pause());
            let leader = Leader {
                token: state.as_ref().and_then(|state| state.token),
                holder: state.map(|state| state.holder),
                age_ms: millis(app.now().since(asked)),
            };
            let mut leaders = lock(&app.leaders);
            leaders.sweep(|(_, seen)| asked.since(*seen) < STALE_IF_ERROR);
            leaders.entries.insert(stream, (leader.clone(), asked));
            return Ok(Json(leader));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the API server does not respond".to_owned(),
    };
    known_for(STALE_IF_ERROR).map(Json).ok_or_else(|| {
        let text = format!("cannot find out who leads {stream}: {why}");
        Problem::unavailable(Code::Unknown, text)
    })
}

pub(super) async fn is_leader(app: Arc<App>, stream: StreamName) -> Result<Json<Grant>, Problem> {
    app.held.get(&stream).map(Json).ok_or_else(|| {
        let text = format!("no client of this server leads {stream}");
        Problem::unavailable(Code::NotLeader, text)
    })
}
