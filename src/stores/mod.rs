//! Locks outside Kubernetes. Each store has a feature of its own.
//!
//! | feature | lock service | where the locks are |
//! |---|---|---|
//! | `mongodb` | [`MongoLockService`] | in MongoDB, together with those of FlowWarden, a Java library |
//! | `redis` | [`RedisLockService`] | in Redis or Valkey, together with those of FlowWarden |
//! | `sqlite` | [`SqliteLockService`] | in a file, for the processes of one machine |
//!
//! Use them in place of [`LeaseLockService`](crate::LeaseLockService). [Choose a
//! store](https://github.com/leasewarden/leasewarden/blob/main/docs/stores.md) says what each of them guarantees.

// All of them create fencing tokens by the same rule: a token is the time of the acquisition in milliseconds since 1970, or one more
// than the last token if that is higher. So tokens rise even if somebody deletes the data.

#[cfg(feature = "mongodb")]
pub(crate) mod mongodb;
#[cfg(feature = "redis")]
pub(crate) mod redis;
#[cfg(any(feature = "mongodb", feature = "redis"))]
mod sightings;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
mod work;

use std::time::{Duration, SystemTime};

use crate::lock::{LockError, LockState, Moment};

#[cfg(feature = "mongodb")]
pub use self::mongodb::MongoLockService;
#[cfg(feature = "redis")]
pub use self::redis::RedisLockService;
#[cfg(feature = "sqlite")]
pub use self::sqlite::SqliteLockService;
pub(crate) use self::work::StoredLock;

/// A time that a store keeps in milliseconds since 1970.
pub(crate) fn time(millis: i64) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(u64::try_from(millis).ok()?))
}

/// The refusal of a request for a lock that another instance holds.
fn held(lock: LockState) -> LockError {
    LockError::Held {
        holder: lock.holder,
        acquired_at: lock.acquired_at,
        expires_at: lock.expires_at,
    }
}

/// The error of a failed check for readiness. Anybody may ask a probe for its text, so only the log gets the store's address and reply.
#[cfg(any(feature = "mongodb", feature = "redis"))]
fn for_probe(error: LockError) -> LockError {
    use crate::support::{log::log, telemetry::LOCK};

    let LockError::ActionRequired(refusal) = error else {
        return error;
    };
    log!(warn, target: LOCK, "{refusal}");
    LockError::ActionRequired("the store refuses a test write. The log has its reply".to_owned())
}

/// A time in the unit that the stores keep: microseconds since the origin of this process's clock.
fn micros(moment: Moment) -> i64 {
    i64::try_from(moment.since_origin().as_micros()).unwrap_or(i64::MAX)
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
