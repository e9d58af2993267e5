//! The header `Leasewarden-Session`, with which a plain lock takes only two requests, and no new connection.
//!
//! The work counts as begun from the grant, so it needs no first report of progress. The outcome releases the lock and ends the reply of
//! `/lead`, so the client can use that connection again. A client that gives up may not have read its grant yet, and so does not know its
//! instance. It sends an outcome with the session's name instead.

use std::{collections::hash_map::Entry, sync::Arc};

use axum::{extract::OptionalFromRequestParts, http::request::Parts};
use tokio_util::sync::CancellationToken;

use super::{
    app::App,
    problem::{Code, Problem},
};
use crate::{StreamName, support::mutex::lock};

/// Whoever knows the name can end the session, so it must be too long to repeat by chance.
const NAME_LENGTH: std::ops::RangeInclusive<usize> = 16..=64;

pub(super) struct SessionName(String);

impl SessionName {
    pub(super) const HEADER: &str = "Leasewarden-Session";
}

impl<S: Sync> OptionalFromRequestParts<S> for SessionName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Problem> {
        match parts.headers.get(Self::HEADER).map(|sent| sent.to_str()) {
            None => Ok(None),
            Some(Ok(name)) if NAME_LENGTH.contains(&name.len()) => Ok(Some(Self(name.to_owned()))),
            Some(_) => Err(Problem::bad_request(format!(
                "the header {} must be a random name of 16 to 64 characters, such as a UUID",
                Self::HEADER
            ))),
        }
    }
}

/// A request to lead that has a name. The server forgets the name when this is dropped.
pub(super) struct Session {
    app: Arc<App>,
    key: (StreamName, String),
    pub(super) given_up: CancellationToken,
}

impl Session {
    pub(super) fn open(app: &Arc<App>, stream: &StreamName, name: SessionName) -> Result<Self, Problem> {
        let key = (stream.clone(), name.0);
        match lock(&app.sessions).entry(key.clone()) {
            Entry::Vacant(entry) => Ok(Self {
                app: Arc::clone(app),
                key,
                given_up: entry.insert(CancellationToken::new()).clone(),
            }),
            // A client may repeat a request whose connection has broken, so this can pass.
            Entry::Occupied(_) => Err(Problem::unavailable(
                Code::Busy,
                "another request has this session. Choose a new random name for each request",
            )),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        lock(&self.app.sessions).remove(&self.key);
    }
}
