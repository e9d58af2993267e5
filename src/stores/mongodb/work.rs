//! Keeps the report on the work in a lock's field `leasewarden`. Nothing here sends a request.
//!
//! | field | what it has |
//! |---|---|
//! | `work` | the [`Entry`] of this leadership |
//! | `earlier` | `count` and `failure`: how many leaderships before it have failed in a row, and why the last one did |
//!
//! A release deletes the lock. If there are failures, it first copies the lock to the field `released` of the token's document. The copy is
//! valid until the next acquisition creates a token and takes the failures from it.

use mongodb::bson::{Bson, Document, doc};

use super::record::state;
use crate::{
    lock::{Message, WorkRecord, WorkReport},
    stores::{
        StoredLock,
        work::{Entry, to_json, with_earlier},
    },
};

/// The expressions for `work` and `earlier` in a request that is granted. `continues` says whether the lock has the same leadership
/// already, and `is_mine` whether it has the same instance.
pub(super) fn fields(entry: Option<&Entry>, continues: &Document, is_mine: &Document) -> Document {
    let keeps = |keeps: &Document, work: Bson, earlier: Bson| {
        doc! {
            "work": { "$cond": [keeps, "$leasewarden.work", work] },
            "earlier": { "$cond": [keeps, "$leasewarden.earlier", earlier] },
        }
    };
    let Some(entry) = entry else {
        return keeps(continues, Bson::Null, Bson::Null);
    };
    let work = doc! { "$literal": {
        "record": &entry.record,
        "hasEnded": entry.has_ended,
        "failure": entry.failure.as_ref().map(Message::as_str),
    } };
    let has_ended = doc! { "$eq": ["$leasewarden.work.hasEnded", true] };
    let has_failed = doc! { "$and": [
        { "$not": [continues] },
        "$leasewarden.work.failure",
        { "$or": [&has_ended, { "$not": [is_mine] }] },
    ] };
    let count = doc! { "$convert": { "input": "$leasewarden.earlier.count", "to": "int", "onError": 0, "onNull": 0 } };
    let one_more = doc! { "count": { "$add": [count, 1_i64] }, "failure": "$leasewarden.work.failure" };
    // Compare the instance, because FlowWarden keeps our field when it takes over.
    let is_ours = doc! { "$eq": ["$leasewarden.instanceId", "$instanceId"] };
    let earlier = doc! { "$cond": [
        { "$and": [is_ours, !entry.ends_failures] },
        { "$cond": [has_failed, one_more, "$leasewarden.earlier"] },
        Bson::Null,
    ] };
    let mut is_final = vec![continues.clone(), has_ended];
    if entry.is_hold {
        let record =
            doc! { "$convert": { "input": "$leasewarden.work.record", "to": "string", "onError": "" } };
        is_final.push(doc! { "$gte": [{ "$indexOfBytes": [record, r#""minimum_hold":true"#] }, 0] });
    }
    keeps(&doc! { "$and": is_final }, work.into(), earlier.into())
}

/// A filter for the locks that a release with this entry can delete without saving failures. `None` if the entry itself is a failure.
pub(super) fn without_failures(entry: Option<&Entry>) -> Option<Document> {
    if entry.is_some_and(|entry| entry.has_ended && entry.failure.is_some()) {
        return None;
    }
    let own = doc! { "leasewarden.work.hasEnded": true, "leasewarden.work.failure": { "$type": "string" } };
    let mut earlier = doc! { "leasewarden.earlier.count": { "$gt": 0 } };
    if entry.is_some_and(|entry| entry.ends_failures) {
        // Only the first outcome of a leadership counts.
        earlier.insert("leasewarden.work.hasEnded", true);
    }
    Some(doc! { "$nor": [own, earlier] })
}

/// The update that copies `lock`, released with `report`, into the token's document. `None` if there are no failures to keep.
pub(super) fn keep_released(lock: &Document, report: Option<&WorkReport>) -> Option<Document> {
    let work = WorkRecord::next(work(lock).as_ref(), report).filter(|work| work.failures > 0)?;
    let state = state(lock);
    let token = state.token?.get();
    let holder = doc! { "$literal": state.holder };
    let copy = doc! {
        "instanceId": &holder,
        "acquiredAt": *lock.get_datetime("acquiredAt").ok()?,
        "expiresAt": "$$NOW",
        "leasewarden": {
            "instanceId": holder,
            "token": token,
            "work": { "record": { "$literal": to_json(&work)? } },
        },
    };
    // Set the token and the time too, because the token's document may have expired during a long leadership.
    let token = doc! { "$ifNull": ["$token", token] };
    let time = doc! { "$max": ["$time", "$$NOW"] };
    Some(doc! { "$set": { "released": copy, "token": token, "time": time } })
}

/// Whether a token's document has a released lock, and nobody has created a token since.
pub(crate) fn is_latest() -> Document {
    doc! { "$eq": ["$released.leasewarden.token", "$token"] }
}

/// The value of `earlier` for the acquisition that has created this token.
pub(super) fn carried(token: &Document) -> Option<Document> {
    let work = released(token)?.work?;
    Some(
        doc! { "$literal": { "count": i64::from(work.failures), "failure": work.failure.as_ref().map(Message::as_str) } },
    )
}

pub(crate) fn released(token: &Document) -> Option<StoredLock> {
    let mut lock = stored(token.get_document("released").ok()?);
    (lock.is_released, lock.state.expired) = (true, true);
    Some(lock)
}

pub(crate) fn stored(lock: &Document) -> StoredLock {
    StoredLock {
        state: state(lock),
        is_released: false,
        work: work(lock),
    }
}

fn work(lock: &Document) -> Option<WorkRecord> {
    let ours = lock.get_document("leasewarden").ok()?;
    if ours.get("instanceId") != lock.get("instanceId") {
        return None;
    }
    let earlier = ours.get_document("earlier").ok();
    let count = earlier.and_then(|earlier| earlier.get_i64("count").ok()?.try_into().ok());
    with_earlier(
        ours.get_document("work").ok()?.get_str("record").ok()?,
        count.unwrap_or(0),
        earlier.and_then(|earlier| earlier.get_str("failure").ok()),
    )
}
