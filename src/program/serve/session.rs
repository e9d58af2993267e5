//! The header `Leasewarden-Session`, with which a plain lock takes only two requests, and no new connection.
//!
//! The work counts as begun from the grant, so it needs no first report of progress. The outcome releases the lock and ends the reply of
//! `/lead`, so the client can use that connection again. A client that gives up may not have read its grant yet, and so does not know its
//! instance. It sends an outcome with the session's name instead.

use std::{
    collections::{HashMap, VecDeque},
    mem::DropGuard,
    sync::Arc,
};

use axum::http::HeaderMap;
use tokio_util::sync::CancellationToken;

use super::{
    app::{App, MAX_CLIENTS},
    problem::{Code, Problem},
};
use crate::{StreamName, support::mutex::lock};

/// Whoever knows the name can end the session, so it must be too long to repeat by chance.
const NAME_LENGTH: std::ops::RangeInclusive<usize> = 16..=64;

pub(super) const HEADER: &str = "Leasewarden-Session";

pub(super) fn name(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    match headers.get(HEADER).map(|sent| sent.to_str()) {
        None => Ok(None),
        Some(Ok(name)) if NAME_LENGTH.contains(&name.len()) => Ok(Some(name)),
        Some(_) => Err(Problem::bad_request(format!(
            "the header {HEADER} must be a random name of 16 to 64 characters, such as a UUID"
        ))),
    }
}

/// A stream, and the name of a session.
type Key = (StreamName, String);

#[derive(Default)]
pub(super) struct Sessions {
    /// A token is cancelled when its client gives up.
    open: HashMap<Key, CancellationToken>,
    /// The latest names that were given up, but not open. The outcome has its own connection, and may overtake the request to lead.
    early: VecDeque<Key>,
}

impl Sessions {
    /// Ends the session with this name. Returns false if none is open.
    pub(super) fn give_up(&mut self, key: Key) -> bool {
        if let Some(given_up) = self.open.get(&key) {
            given_up.cancel();
            return true;
        }
        if NAME_LENGTH.contains(&key.1.len()) {
            self.early.truncate(MAX_CLIENTS);
            self.early.push_front(key);
        }
        false
    }
}

/// Opens the session of a request to lead, and returns the token that is cancelled when its client gives up. The server forgets the name
/// when the guard is dropped.
pub(super) fn open(
    app: Arc<App>,
    key: Key,
) -> Result<DropGuard<CancellationToken, impl FnOnce(CancellationToken)>, Problem> {
    let given_up = CancellationToken::new();
    let mut sessions = lock(&app.sessions);
    if sessions.open.contains_key(&key) || sessions.early.contains(&key) {
        // A client may repeat a request whose connection has broken, so this can pass.
        let text = "this session is in use, or was given up. Choose a new random name for each request";
        return Err(Problem::unavailable(Code::Busy, text));
    }
    sessions.open.insert(key.clone(), given_up.clone());
    drop(sessions);
    let forget = move |_| drop(lock(&app.sessions).open.remove(&key));
    Ok(DropGuard::new(given_up, forget))
}
