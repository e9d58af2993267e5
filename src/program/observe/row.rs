//! A stream and its leader, in the same form for all stores.

use std::{sync::Arc, time::SystemTime};

use jiff::Timestamp;
use kube::{ResourceExt, runtime::reflector::ObjectRef};
use serde_json::{Value, json};

use super::{
    observed::ObservedLease,
    status::{Reason, lease_name_of, reason_to_write, wanted},
};
use crate::{
    FencingToken, LockState, StreamName,
    crd::{
        ChangeStreamLeader, ChangeStreamLeaderSpec, ChangeStreamLeaderStatus, Ended, HELD, PastLeader,
        StatusPolicy,
    },
    lock::{pause_reason, replica_name},
};

/// Which streams to read. The default is all of the store, or of the namespace.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) stream: Option<StreamName>,
    /// Only for Leases.
    pub(crate) all_namespaces: bool,
    /// A label selector. Only for Leases.
    pub(crate) labels: Option<String>,
    /// Whether a watch also reports renewals.
    pub(crate) renewals: bool,
}

/// A stream and its leader. Names are as others wrote them, so escape them for your output.
#[derive(Clone)]
pub(crate) struct Row {
    pub(crate) stream: String,
    /// The holder of the lock, which may be a [`pause`](Self::pause).
    pub(crate) leader: Option<Leader>,
    /// Their names. `None` if no replica of the stream spreads, and until [`Streams::standbys`](super::Streams::standbys) was called.
    pub(crate) standbys: Option<Vec<String>>,
    /// `None` outside Kubernetes.
    pub(crate) details: Option<Box<LeaseDetails>>,
}

/// The instance that leads. Its times are on the store's clock.
#[derive(Clone)]
pub(crate) struct Leader {
    pub(crate) holder: String,
    pub(crate) token: Option<i64>,
    pub(crate) acquired_at: Option<Timestamp>,
    pub(crate) expires_at: Option<Timestamp>,
}

/// The details of a stream that only Kubernetes has.
#[derive(Clone)]
pub(crate) struct LeaseDetails {
    /// `None` if there is no Lease.
    pub(crate) lease: Option<Arc<ObservedLease>>,
    pub(super) read_at: Timestamp,
    /// The object that `kubectl get csleaders` would show if an operator had just updated it.
    object: ChangeStreamLeader,
    /// The object's `managedFields`, as JSON. Parsed, they need more memory than all the rest.
    managed_fields: Box<str>,
}

impl Row {
    pub(super) fn of_record(stream: &str, record: Option<LockState>) -> Self {
        let time = |time: Option<SystemTime>| Timestamp::try_from(time?).ok();
        let leader = record.filter(|record| !record.expired).map(|record| Leader {
            token: record.token.map(FencingToken::get),
            acquired_at: time(record.acquired_at),
            expires_at: time(record.expires_at),
            holder: record.holder,
        });
        Self {
            stream: stream.to_owned(),
            leader,
            standbys: None,
            details: None,
        }
    }

    pub(super) fn of_lease(details: LeaseDetails) -> Self {
        Self {
            stream: details.object.spec.stream_name.clone(),
            leader: details.leader(),
            standbys: None,
            details: Some(Box::new(details)),
        }
    }

    /// The instance that leads, or the pause.
    pub(crate) fn holder(&self) -> Option<&str> {
        Some(&self.leader.as_ref()?.holder)
    }

    /// The instance that leads. `None` during a pause.
    pub(crate) fn working_holder(&self) -> Option<&str> {
        self.holder().filter(|_| self.pause().is_none())
    }

    /// Why the stream is paused, and by whom.
    pub(crate) fn pause(&self) -> Option<&str> {
        pause_reason(self.holder()?)
    }

    /// The Pod or host of the leader.
    pub(crate) fn pod(&self) -> Option<&str> {
        self.working_holder().map(replica_name)
    }

    pub(crate) fn token(&self) -> Option<i64> {
        self.leader.as_ref()?.token
    }

    pub(crate) fn expires_at(&self) -> Option<Timestamp> {
        self.leader.as_ref()?.expires_at
    }

    pub(crate) fn namespace(&self) -> Option<&str> {
        self.details.as_ref()?.object.metadata.namespace.as_deref()
    }

    pub(crate) fn status(&self) -> Option<&ChangeStreamLeaderStatus> {
        self.details.as_ref()?.object.status.as_ref()
    }

    /// Whether the store has a record of the stream. A Lease outlives a release, but the records of other stores do not.
    pub(crate) fn exists(&self) -> bool {
        self.leader.is_some()
            || self
                .details
                .as_ref()
                .is_some_and(|details| details.lease.is_some())
    }

    /// Since when this instance leads, or nobody does.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        match &self.leader {
            Some(leader) => leader.acquired_at,
            None => Some(self.previous()?.to.as_ref()?.0),
        }
    }

    /// The leadership before the present one, or the last one if nobody leads. `None` if no operator has seen it.
    pub(crate) fn previous(&self) -> Option<&PastLeader> {
        let status = self.status()?;
        let previous = status.history.first()?;
        let follows = previous
            .lease_transitions
            .and_then(|number| number.checked_add(1))
            == status.lease_transitions;
        (self.leader.is_none() || follows || previous.ended == Ended::Deleted).then_some(previous)
    }

    /// Says in a sentence who leads, or why nobody does.
    pub(crate) fn summary(&self) -> String {
        if let Some(reason) = self.pause() {
            return format!("The stream is paused: {reason}.");
        }
        match (
            self.holder(),
            self.status().and_then(|status| status.condition(HELD)),
        ) {
            (Some(holder), _) => format!("{holder} leads."),
            (None, Some(held)) => held.message.clone(),
            (None, None) => "Nobody leads.".to_owned(),
        }
    }

    /// A `ChangeStreamLeader` for a Lease, or else a flat object. Scripts rely on both shapes.
    pub(crate) fn document(&self) -> serde_json::Result<Value> {
        let mut document = self.lock_document()?;
        if let Some(standbys) = &self.standbys {
            let place = if self.details.is_some() {
                &mut document["status"]
            } else {
                &mut document
            };
            place["standbys"] = json!(standbys);
        }
        Ok(document)
    }

    fn lock_document(&self) -> serde_json::Result<Value> {
        if let Some(details) = &self.details {
            let mut object = details.object.clone();
            object.metadata.managed_fields = serde_json::from_str(&details.managed_fields)?;
            return serde_json::to_value(object);
        }
        Ok(json!({
            "stream": self.stream,
            "holder": self.holder(),
            "token": self.token(),
            "acquiredAt": self.since(),
            "expiresAt": self.leader.as_ref().and_then(|leader| leader.expires_at),
        }))
    }
}

/// The object of a stream that no operator has seen.
pub(super) fn blank_object(stream: &str, namespace: &str, lease_name: &str) -> ChangeStreamLeader {
    let mut spec = ChangeStreamLeaderSpec::new(stream);
    spec.lease_name = Some(lease_name.to_owned());
    let mut object = ChangeStreamLeader::new(lease_name, spec);
    object.metadata.namespace = Some(namespace.to_owned());
    object
}

impl LeaseDetails {
    pub(super) fn new(
        mut object: ChangeStreamLeader,
        lease: Option<Arc<ObservedLease>>,
        now: Timestamp,
    ) -> Self {
        let managed_fields = json!(object.metadata.managed_fields.take())
            .to_string()
            .as_str()
            .into();
        let mut details = Self {
            lease: None,
            read_at: now,
            object,
            managed_fields,
        };
        details.update(lease, now);
        details
    }

    /// Shows the Lease as it is now. Returns whether the leadership has changed.
    pub(super) fn update(&mut self, lease: Option<Arc<ObservedLease>>, now: Timestamp) -> bool {
        let mut status = wanted(
            &self.object,
            &self.lease_name(),
            lease.as_deref(),
            StatusPolicy::Full,
            now,
        );
        let leadership = lease.as_ref().and_then(|lease| lease.leadership.as_ref());
        if let Some((holder, leadership)) = status.holder_identity.as_mut().zip(leadership) {
            // The operator has escaped it.
            holder.clone_from(&leadership.holder_identity);
        }
        let before = self.object.status.take().unwrap_or_default();
        let has_changed = reason_to_write(&before, &status, now) == Some(Reason::Change);
        (self.lease, self.read_at, self.object.status) = (lease, now, Some(status));
        has_changed
    }

    pub(crate) fn lease_name(&self) -> String {
        lease_name_of(&self.object)
    }

    pub(super) fn lease_ref(&self) -> ObjectRef<ObservedLease> {
        ObjectRef::new(&self.lease_name()).within(&self.object.namespace().unwrap_or_default())
    }

    fn leader(&self) -> Option<Leader> {
        let status = self.object.status.as_ref()?;
        Some(Leader {
            holder: status.holder_identity.clone()?,
            token: status.fencing_token,
            acquired_at: status.acquire_time.as_ref().map(|time| time.0),
            expires_at: self.lease.as_ref()?.expiry,
        })
    }
}
