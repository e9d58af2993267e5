//! The harness, and what only these tests share: short calls of a lock service, and kinds of requests.

use std::{sync::Mutex, time::Instant};

use leasewarden::{
    Grant, InstanceId, Leadership, LeaseLockService, LockError, LockService, StreamName, Ttl,
    election::TokenChecker,
};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::Seen;
pub use leasewarden_harness::{
    LIMIT, Namespace, Process, Replica, Signal, Standby, eventually, output, within,
};
use serde_json::json;

/// The TTL in seconds of a leader that must keep its lock, in a test that also waits for renewals or an expiry.
///
/// A renewal is due after at most 3.3 s, and the grant ends after 8.1 s. So a pause of 3 s (`make test-loaded`) leaves 1.8 s for the
/// request. A test that also delays a renewal, or sets a grace period, needs a longer TTL.
pub const STEADY_TTL: u64 = 9;

/// A store that leaders write to. It panics if two lead at once.
#[derive(Debug, Default)]
pub struct Store {
    tokens: TokenChecker,
    one_at_a_time: Mutex<()>,
}

impl Store {
    /// Writes if the leadership is valid, and returns whether it was.
    ///
    /// The check and the write are one step. So if a lower token follows a higher one, both leaderships were valid at once.
    pub fn write(&self, leadership: &Leadership) -> bool {
        let _step = self.one_at_a_time.lock().unwrap();
        let valid = leadership.is_valid();
        if valid {
            let token = leadership.token().unwrap();
            self.tokens
                .check(leadership.stream(), token)
                .expect("one leader at a time");
        }
        valid
    }
}

pub fn stream(name: &str) -> StreamName {
    StreamName::new(name).unwrap()
}

pub fn instance(id: &str) -> InstanceId {
    InstanceId::new(id).unwrap()
}

pub fn secs(secs: u64) -> Ttl {
    Ttl::from_secs(secs).unwrap()
}

pub async fn acquire(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Result<Grant, LockError> {
    locks.try_acquire(&stream(name), &instance(id), ttl).await
}

pub async fn renew(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Result<Grant, LockError> {
    locks.renew(&stream(name), &instance(id), ttl).await
}

pub async fn release(locks: &LeaseLockService, name: &str, id: &str) {
    locks.release(&stream(name), &instance(id)).await.unwrap();
}

/// Asks again only if the call has used all the time that this TTL gives it, which is under a second for the shortest. Any other
/// answer is final.
pub async fn in_time<T>(ttl: Ttl, call: impl AsyncFn() -> Result<T, LockError>) -> Result<T, LockError> {
    eventually("an answer comes in time", || async {
        let asked = Instant::now();
        match call().await {
            Err(LockError::Unknown(why)) if asked.elapsed() >= ttl.holder_share() => Err(why),
            answer => Ok(answer),
        }
    })
    .await
}

async fn answer(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Result<Grant, LockError> {
    in_time(ttl, async || acquire(locks, name, id, ttl).await).await
}

pub async fn granted(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Grant {
    let answer = answer(locks, name, id, ttl).await;
    answer.unwrap_or_else(|error| panic!("{id} should have got {name}: {error}"))
}

/// Tries to acquire the lock, which must fail. Returns the holder.
pub async fn refused_by(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> String {
    match answer(locks, name, id, ttl).await {
        Err(LockError::Held { holder, .. }) => holder,
        other => panic!("{id} should have been refused {name}: {other:?}"),
    }
}

/// Acquires the lock. Waits while another instance holds it.
pub async fn granted_at_last(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Grant {
    eventually((id, "gets", name), || async {
        match answer(locks, name, id, ttl).await {
            Err(held @ LockError::Held { .. }) => Err(held),
            answer => Ok(answer.unwrap_or_else(|error| panic!("{id} should have got {name}: {error}"))),
        }
    })
    .await
}

pub fn is_watch(seen: &Seen) -> bool {
    seen.path.contains("watch=true")
}

/// A list or a watch of locks has this in its selector. One of notes alone does not.
pub const LOCKS: &str = "stream-lock";

pub fn is_lock_watch(seen: &Seen) -> bool {
    seen.path.contains(LOCKS) && is_watch(seen)
}

/// A list of locks.
pub fn is_list(seen: &Seen) -> bool {
    seen.path.contains(LOCKS) && !is_watch(seen)
}

pub fn is_write(seen: &Seen) -> bool {
    seen.method != "GET"
}

pub fn is_conflict(seen: &Seen) -> bool {
    seen.status() == Some(leasewarden_faultproxy::StatusCode::CONFLICT)
}

/// Removes all versions before this revision from etcd.
pub async fn compact(plane: &ControlPlane, revision: &str) {
    let url = format!("{}/v3/kv/compaction", plane.etcd_url().unwrap());
    let order = json!({"revision": revision, "physical": true});
    let done = leasewarden_harness::http::post(&url, &order.to_string()).await;
    assert!(done.json()["header"]["revision"].is_string(), "{done:?}");
}

/// A kubeconfig whose API server nobody reaches, and the folder that it is in. Nobody listens on port 1. On a port that was just
/// freed, another test may listen soon.
pub fn to_nowhere() -> (tempfile::TempDir, std::path::PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": "http://127.0.0.1:1"}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": {}}],
    });
    std::fs::write(&file, config.to_string()).unwrap();
    (folder, file)
}
