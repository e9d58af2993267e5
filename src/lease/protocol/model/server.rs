//! A simulated API server. It has one Lease with all its versions, and accepts a write only for the current version.

// These need a real API server, so plain `cargo test` leaves them out, as it does the targets that require this feature.
#[cfg(feature = "testkit")]
mod compared;
#[cfg(feature = "testkit")]
mod facts;

use std::{
    rc::Rc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::search::Part;
use crate::lease::protocol::wire::Lease;

#[derive(Debug, Clone)]
pub(super) enum Request {
    Get,
    Create(Part<Lease>),
    Put(Part<Lease>),
}

#[derive(Debug, Clone)]
pub(super) enum Reply {
    /// The stored Lease, and the reply's `Date` header.
    Lease(Part<Lease>, SystemTime),
    Missing,
    Conflict,
}

#[derive(Debug, Clone)]
pub(super) struct Server {
    /// The last resourceVersion.
    pub(super) version: u64,
    uids: u64,
    pub(super) lease: Option<Part<Lease>>,
    /// All earlier versions, for a watch that is late.
    pub(super) history: Rc<Vec<Part<Lease>>>,
    /// The last acquisition: the Lease's uid and `leaseTransitions`, and the token.
    acquisition: (String, i64, i64),
    /// Set if an acquisition was stored with a token that is not higher than all earlier ones.
    pub(super) token_fell: bool,
}

/// The time on a correct wall clock after this much of a run.
pub(super) fn wall(time: Duration) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_700_000_000) + time
}

/// The time in a server's replies, which has whole seconds.
fn date(time: Duration) -> SystemTime {
    wall(Duration::from_secs(time.as_secs()))
}

impl Server {
    pub(super) fn new() -> Self {
        Self {
            version: 10,
            uids: 0,
            lease: None,
            history: Rc::default(),
            acquisition: (String::new(), 0, 0),
            token_fell: false,
        }
    }

    /// `time` is that of the API server that answers. Servers' clocks may differ.
    pub(super) fn handle(&mut self, time: Duration, request: &Request) -> Reply {
        let found = self.lease.clone();
        let stored = match (request, found) {
            (Request::Get, Some(found)) => found,
            (Request::Get, None) => return Reply::Missing,
            (Request::Create(lease), None) => self.create(time, lease),
            // A PUT without a uid creates a missing Lease.
            (Request::Put(lease), None) if lease.metadata.uid.is_none() => self.create(time, lease),
            (Request::Create(_), Some(_)) | (Request::Put(_), None) => return Reply::Conflict,
            (Request::Put(lease), Some(found)) => {
                let (sent, kept) = (&lease.metadata, &found.metadata);
                let same = |sent: &Option<String>, kept: &Option<String>| sent.is_none() || sent == kept;
                if !same(&sent.uid, &kept.uid) || !same(&sent.resource_version, &kept.resource_version) {
                    return Reply::Conflict;
                }
                self.store(time, Lease::clone(lease))
            }
        };
        Reply::Lease(stored, date(time))
    }

    /// Whether a request that nobody waits for can still change anything.
    pub(super) fn may_apply(&self, request: &Request) -> bool {
        match request {
            Request::Get => false,
            Request::Create(_) => self.lease.is_none(),
            Request::Put(sent) => {
                let sent = &sent.metadata;
                let outdated = |version: &String| *version != self.version.to_string();
                sent.uid.is_none() || !sent.resource_version.as_ref().is_some_and(outdated)
            }
        }
    }

    pub(super) fn create(&mut self, time: Duration, lease: &Lease) -> Part<Lease> {
        let mut lease = lease.clone();
        self.uids += 1;
        lease.metadata.uid = Some(format!("uid-{}", self.uids));
        self.store(time, lease)
    }

    pub(super) fn delete(&mut self) {
        self.lease = None;
        self.version += 1;
    }

    /// Stores a new version, whoever wrote it.
    pub(super) fn store(&mut self, time: Duration, mut lease: Lease) -> Part<Lease> {
        if let Some(found) = &self.lease {
            let (new, old) = (&mut lease.metadata, &found.metadata);
            new.uid.clone_from(&old.uid);
            new.resource_version.clone_from(&old.resource_version);
            new.written = old.written;
            if **found == lease {
                return found.clone();
            }
        }
        if self.lease.as_ref().is_none_or(|old| old.spec != lease.spec) {
            lease.metadata.written = Some(date(time));
        }
        self.version += 1;
        lease.metadata.resource_version = Some(self.version.to_string());
        self.check_token(&lease);
        let stored = Part::new(lease);
        Rc::make_mut(&mut self.history).push(stored.clone());
        self.lease = Some(stored.clone());
        stored
    }

    fn check_token(&mut self, lease: &Lease) {
        if lease.holder().is_empty() {
            return;
        }
        let Some(token) = lease.shown_token() else {
            return;
        };
        let (uid, transitions, last) = &self.acquisition;
        let found = lease.metadata.uid.as_deref().unwrap_or_default();
        let is_renewal = uid == found && *transitions == lease.transitions();
        self.token_fell |= token.get() < *last || (!is_renewal && token.get() == *last);
        self.acquisition = (found.to_owned(), lease.transitions(), token.get());
    }
}
