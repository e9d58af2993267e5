//! Reads the field `work`, in which `lock.lua` keeps an [`Entry`](crate::stores::work::Entry) and the failures before it.

use serde::Deserialize;

use crate::{
    lock::{FencingToken, LockState, WorkRecord},
    stores::{StoredLock, time, work::with_earlier},
};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkField {
    holder: String,
    /// A string, because Lua would round a number.
    token: String,
    acquired_at: Option<i64>,
    written_at: Option<i64>,
    record: String,
    #[serde(default)]
    earlier: u32,
    earlier_failure: Option<String>,
}

impl WorkField {
    /// `None` if the field is unreadable, or about another leadership than the one with this token.
    pub(crate) fn read(json: &[u8], token: i64) -> Option<Self> {
        let field: Self = serde_json::from_slice(json).ok()?;
        (field.token.parse() == Ok(token)).then_some(field)
    }

    pub(crate) fn work(&self) -> Option<WorkRecord> {
        with_earlier(&self.record, self.earlier, self.earlier_failure.as_deref())
    }

    /// The lock after its release.
    pub(super) fn released(self) -> StoredLock {
        StoredLock {
            work: self.work(),
            is_released: true,
            state: LockState {
                holder: self.holder,
                acquired_at: self.acquired_at.and_then(time),
                expires_at: self.written_at.and_then(time),
                token: self.token.parse().ok().and_then(FencingToken::new),
                expired: true,
            },
        }
    }
}
