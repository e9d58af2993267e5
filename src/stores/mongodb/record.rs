//! The record of a lock, and the rule by which a request changes it. Nothing here sends a request.

use mongodb::bson::{Bson, Document, doc};

use super::{connection::LIMIT, work};
use crate::{
    lock::{FencingToken, Grant, InstanceId, LockState, StreamName, Ttl},
    stores::{micros, millis, sightings::LastWrite, time, work::Entry},
};

pub(crate) const LOCKS: &str = "_fw_locks";
pub(crate) const TOKENS: &str = "_leasewarden_tokens";

/// The actions that locks need on each collection.
pub(crate) const RIGHTS: [(&str, &[&str]); 2] = [
    (LOCKS, &["find", "insert", "update", "remove"]),
    (TOKENS, &["find", "insert", "update"]),
];

/// A request of an instance for a lock.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) stream: StreamName,
    pub(super) instance: InstanceId,
    pub(super) process: String,
    pub(super) ttl: Ttl,
    pub(super) only_renews: bool,
    pub(super) entry: Option<Entry>,
    pub(super) replaces: Option<FencingToken>,
    /// The grant that the instance gets if the request succeeds, still without its token.
    pub(super) grant: Grant,
}

impl Claim {
    /// Changes the record if this instance may have the lock. The server's clock decides.
    pub(super) fn change(&self) -> Document {
        let is_mine = doc! { "$eq": ["$instanceId", { "$literal": self.instance.as_str() }] };
        let is_held = doc! { "$and": [is_mine.clone(), { "$not": [is_over()] }] };
        let is_this_process = doc! { "$eq": ["$leasewarden.process", &self.process] };
        // An expired grant is not extended. Its holder has already stopped, so it must acquire the lock again, and gets a new token.
        let is_valid = doc! { "$gt": ["$leasewarden.validUntil", self.sent()] };
        let continues = doc! { "$and": [is_held.clone(), is_this_process.clone(), is_valid.clone()] };
        let may_have_it = if self.only_renews {
            doc! { "$and": [is_held, { "$or": [is_valid, { "$not": [is_this_process.clone()] }] }] }
        } else if let Some(token) = self.replaces {
            // Compare the instance too, because FlowWarden keeps our field when it takes over.
            let is_replaced = doc! { "$eq": [["$leasewarden.token", "$leasewarden.instanceId"], [token.get(), "$instanceId"]] };
            doc! { "$or": [is_mine.clone(), is_over(), is_replaced] }
        } else {
            doc! { "$or": [is_mine.clone(), is_over()] }
        };
        let work = work::fields(self.entry.as_ref(), &continues, &is_mine);
        // This request can arrive after its caller has given up and sent the next one. Then it must not change anything.
        let is_ours = doc! { "$and": [is_mine, is_this_process] };
        let is_late = doc! { "$and": [is_ours.clone(), { "$gt": ["$leasewarden.sent", self.sent()] }] };
        let keep = |field: &str, new: Bson| doc! { "$cond": [continues.clone(), field, new] };
        let mut ours = doc! {
            "instanceId": { "$literal": self.instance.as_str() },
            "process": &self.process,
            "sent": self.sent(),
            "validUntil": micros(self.grant.valid_until),
            "token": keep("$leasewarden.token", Bson::Null),
        };
        ours.extend(work);
        // Take a free lock only for the time limits of the two writes that follow. The last one adds the token and renews the lock, and
        // nobody leads before that. If the caller has given up, for example because this request arrives after its release, no token follows, and the
        // record must not block others for a whole TTL. The record of our own earlier attempt without a token counts as free.
        let ttl = self.ttl.as_duration();
        let lacks_token = doc! { "$and": [is_ours, { "$not": ["$leasewarden.token"] }] };
        let is_free = doc! { "$or": [is_over(), lacks_token] };
        let lasts = doc! { "$cond": [is_free.clone(), millis(ttl.min(LIMIT * 2)), millis(ttl)] };
        let record = doc! {
            "_id": "$_id",
            "instanceId": { "$literal": self.instance.as_str() },
            "acquiredAt": { "$cond": [is_free, "$$NOW", keep("$acquiredAt", "$$NOW".into())] },
            "expiresAt": { "$add": ["$$NOW", lasts] },
            "leasewarden": ours,
        };
        let is_granted = doc! { "$and": [may_have_it, { "$not": [is_late] }] };
        doc! { "$replaceWith": { "$cond": [is_granted, record, "$$ROOT"] } }
    }

    /// The fields of the write that adds the token, and renews the lock for `grant`. It keeps `sent`, because a release that began after
    /// the first write must still delete the record.
    pub(super) fn completion(&self, grant: &Grant) -> Document {
        doc! {
            "expiresAt": { "$add": ["$$NOW", millis(self.ttl.as_duration())] },
            "leasewarden.token": grant.token.map(FencingToken::get),
            "leasewarden.validUntil": micros(grant.valid_until),
        }
    }

    /// Whether the record was written by this request.
    pub(super) fn is_granted(&self, lock: &Document) -> bool {
        self.sent_last(lock) == Some(self.sent())
    }

    /// Whether the record was written by a later request of this instance.
    pub(super) fn is_late(&self, lock: &Document) -> bool {
        self.sent_last(lock) > Some(self.sent())
    }

    /// When this instance sent the request that wrote the record.
    fn sent_last(&self, lock: &Document) -> Option<i64> {
        let ours = lock.get_document("leasewarden").ok()?;
        let is_mine = holder(lock) == self.instance.as_str() && process(lock) == Some(self.process.as_str());
        ours.get_i64("sent").ok().filter(|_| is_mine)
    }

    /// A filter for the record that this request wrote.
    pub(super) fn record(&self) -> Document {
        doc! {
            "_id": self.stream.as_str(),
            // Match the holder too, because FlowWarden keeps our field when it takes over.
            "instanceId": self.instance.as_str(),
            "leasewarden.process": &self.process,
            "leasewarden.sent": self.sent(),
        }
    }

    fn sent(&self) -> i64 {
        micros(self.grant.sent)
    }
}

pub(super) fn is_over() -> Document {
    // Some servers can compare numbers with `$$NOW`, but not dates.
    doc! { "$lte": [{ "$toLong": "$expiresAt" }, { "$toLong": "$$NOW" }] }
}

/// The stage of a pipeline that prepares a record for [`state`].
pub(crate) fn mark_expired() -> Document {
    doc! { "$set": { "isOver": is_over() } }
}

pub(super) fn state(lock: &Document) -> LockState {
    LockState {
        holder: holder(lock),
        acquired_at: date(lock, "acquiredAt"),
        expires_at: date(lock, "expiresAt"),
        token: token(lock),
        expired: lock.get_bool("isOver").unwrap_or_default(),
    }
}

/// The fencing token of the holder. Instances of FlowWarden have none.
pub(super) fn token(lock: &Document) -> Option<FencingToken> {
    let ours = lock.get_document("leasewarden").ok()?;
    let is_ours = ours.get_str("instanceId").ok() == lock.get_str("instanceId").ok();
    FencingToken::new(ours.get_i64("token").ok().filter(|_| is_ours)?)
}

/// The id of the process that holds the lock. Instances of FlowWarden have none.
pub(super) fn process(lock: &Document) -> Option<&str> {
    lock.get_document("leasewarden").ok()?.get_str("process").ok()
}

pub(super) fn last_write(lock: &Document) -> LastWrite {
    let field = |name| lock.get_document("leasewarden").ok()?.get_i64(name).ok();
    field("sent").zip(field("validUntil")).unwrap_or_default()
}

pub(super) fn holder(lock: &Document) -> String {
    lock.get_str("instanceId").unwrap_or_default().to_owned()
}

pub(crate) fn date(lock: &Document, field: &str) -> Option<std::time::SystemTime> {
    time(lock.get_datetime(field).ok()?.timestamp_millis())
}
