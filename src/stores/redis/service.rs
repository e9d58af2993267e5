//! The lock service: each call is one run of `lock.lua`.

use std::{fmt, iter::from_fn, sync::Arc, time::Duration};

use redis::{FromRedisValue, ToRedisArgs};
use tokio::{sync::broadcast, time::timeout};

use super::{
    connection::{Request, Script},
    error::FORBIDDEN_KEY,
    keys::{own_key, pattern},
    link::Link,
    url::{Kind, Url},
    work::WorkField,
};
use crate::{
    cluster::choose_tls_provider,
    lock::{
        Clock, FencingToken, Grant, InstanceId, LockError, LockRequest, LockService, LockState, Moment,
        NotHeld, Operation, StreamName, SystemClock, Ttl, lock_service,
    },
    stores::{StoredLock, held, micros, sightings::LastWrite, time, work::Entry},
    support::telemetry::LOCK,
};

/// The default of FlowWarden.
const KEY_PREFIX: &str = "fw:";

static SCRIPT: Script = Script::new(include_str!("lock.lua"));
static TEST_WRITE: Script =
    Script::new("redis.call('HSET', KEYS[2], 'test', '') redis.call('HDEL', KEYS[2], 'test')");

/// Keeps locks in Redis or Valkey, version 6 or later, in the same records as FlowWarden. Cheap to clone.
///
/// If Redis crashes or fails over, it can lose its last writes, and with them a lock. Then there may be two leaders, so use the [fencing
/// token](crate::FencingToken). [Locks in Redis](https://github.com/leasewarden/leasewarden/blob/main/docs/stores/redis.md) says how to
/// configure Redis.
///
/// ```no_run
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use leasewarden::{LeaderElector, stores::RedisLockService};
///
/// let elector = LeaderElector::new(RedisLockService::new("redis://localhost")?);
/// let leadership = elector.lead("orders").await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct RedisLockService {
    pub(crate) link: Arc<Link>,
    pub(crate) prefix: String,
    /// A random id of this process. It tells two processes apart if they use the same instance id.
    process: String,
}

impl RedisLockService {
    /// Uses the server with this URL. It connects at the first request.
    ///
    /// | URL | what it is |
    /// |---|---|
    /// | `redis://USER:PASSWORD@HOST:PORT/DATABASE` | a single server |
    /// | `redis+unix:///PATH` | its socket |
    /// | `redis+sentinel://USER:PASSWORD@HOST:PORT,HOST:PORT/NAME` | the master that these Sentinels know under `NAME` |
    /// | `redis+cluster://USER:PASSWORD@HOST:PORT,HOST:PORT` | the cluster of these servers |
    ///
    /// With `rediss` instead of `redis`, connections use TLS. In a cluster, the names of streams must not contain `}`.
    /// [Locks in Redis](https://github.com/leasewarden/leasewarden/blob/main/docs/stores/redis.md) lists the options and the permissions.
    ///
    /// # Errors
    /// [`LockError::ActionRequired`] if the URL is invalid. A wrong address causes an error only when you use the service.
    pub fn new(url: &str) -> Result<Self, LockError> {
        Self::with_key_prefix(url, KEY_PREFIX)
    }

    /// Like [`new`](Self::new), but all keys begin with `key_prefix` instead of `fw:`. Use the `key-prefix` of your FlowWarden instances.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn with_key_prefix(url: &str, key_prefix: &str) -> Result<Self, LockError> {
        Self::with_warnings(
            url,
            Some(key_prefix),
            |warning| tracing::warn!(target: LOCK, "{warning}"),
        )
    }

    /// Passes warnings about the URL to `warn`, for callers that may have no log.
    pub(crate) fn with_warnings(
        url: &str,
        key_prefix: Option<&str>,
        warn: fn(&str),
    ) -> Result<Self, LockError> {
        let prefix = format!("{}lock:", key_prefix.unwrap_or(KEY_PREFIX));
        let url = Url::parse(url)
            .map_err(|problem| LockError::ActionRequired(format!("cannot use Redis: {problem}")))?;
        for warning in &url.warnings {
            warn(warning);
        }
        choose_tls_provider();
        Ok(Self {
            link: Link::new(url, &prefix),
            prefix,
            process: uuid::Uuid::new_v4().simple().to_string(),
        })
    }

    pub(crate) fn key(&self, stream: &StreamName) -> String {
        format!("{}{stream}", self.prefix)
    }

    /// Runs `lock.lua`. `more` is the entry about the work, followed by the arguments that the script defines for `action`.
    pub(crate) async fn run<T: FromRedisValue>(
        &self,
        action: &str,
        stream: &StreamName,
        instance: &str,
        sent: Moment,
        more: impl ToRedisArgs,
    ) -> Result<T, LockError> {
        let caller = format!("{} {instance}", self.process);
        self.eval(
            &SCRIPT,
            &self.key(stream),
            (action, instance, caller, micros(sent), more),
        )
        .await
    }

    /// Runs a script on both keys of a lock.
    pub(crate) async fn eval<T: FromRedisValue>(
        &self,
        script: &Script,
        key: &str,
        arguments: impl ToRedisArgs,
    ) -> Result<T, LockError> {
        let arguments = (2, key, own_key(key), arguments).to_redis_args();
        let reply = self.link.send(key, Request::Script(script, &arguments)).await;
        reply.map_err(|error| self.name_keys(key, error))
    }

    /// Reads the second key of a lock without a script.
    pub(crate) async fn own_fields<T: FromRedisValue>(&self, stream: &StreamName) -> Result<T, LockError> {
        let key = self.key(stream);
        let own_key = own_key(&key);
        let read = redis::cmd("HGETALL").arg(&own_key).take();
        let reply = self.link.send(&own_key, Request::Command(&read)).await;
        reply.map_err(|error| self.name_keys(&key, error))
    }

    /// Adds the keys to the error of a request for the lock with this key.
    fn name_keys(&self, key: &str, error: LockError) -> LockError {
        match error {
            // Name both key patterns, because Redis does not say which key it refuses.
            LockError::ActionRequired(text) if text.contains(FORBIDDEN_KEY) => {
                let keys = pattern(&self.prefix);
                let own_keys = own_key(key).replacen(key, &keys, 1);
                LockError::ActionRequired(format!("{text}. Locks need both ~{keys} and ~{own_keys}"))
            }
            // This request was for the notes. Their shard may be down while the stream's shard works.
            LockError::Unknown(text) if key == self.prefix && matches!(self.link.url.kind, Kind::Cluster) => {
                LockError::Unknown(format!(
                    "{text}. Pauses, transfers and spreading need the shard with the key {}",
                    own_key(key)
                ))
            }
            error => error,
        }
    }

    /// Makes a write that leaves nothing behind, and changes no field of the lock with this key.
    pub(crate) async fn try_write(&self, key: &str) -> Result<(), LockError> {
        self.eval(&TEST_WRITE, key, "").await
    }

    /// Reads the lock, even if it has expired or was released.
    pub(crate) async fn stored(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        Ok(self.learn(stream, self.read(stream).await?))
    }

    /// Like `stored`, but does not remember the leader. Only an acquisition needs that, and a list may have thousands of leaders.
    pub(crate) async fn peek(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        self.read(stream).await.map(stored_lock)
    }

    pub(super) async fn read(&self, stream: &StreamName) -> Result<Answer, LockError> {
        self.run("read", stream, "", SystemClock.now(), "").await
    }

    /// Returns the lock that a read or a refusal shows, and remembers its leader.
    fn learn(&self, stream: &StreamName, answer: Answer) -> Option<StoredLock> {
        let (.., token, _, last_write) = answer;
        let lock = stored_lock(answer);
        match &lock {
            Some(lock) if !lock.is_released => self.link.sightings.see(stream.as_str(), lock, last_write),
            _ => self.link.sightings.see_free(stream.as_str(), token),
        }
        lock
    }

    async fn claim(&self, request: &LockRequest<'_>, entry: &str) -> Result<Grant, LockError> {
        let sightings = &self.link.sightings;
        if request.operation == Operation::Acquire && sightings.check(request).is_err() {
            self.stored(request.stream).await?;
            sightings.check(request)?;
        }
        let (instance, ttl, sent) = (request.instance, request.ttl, SystemClock.now());
        let more = (
            entry,
            micros(Grant::new(sent, ttl, None).valid_until),
            ttl.as_millis(),
            request.replaces.map(FencingToken::get),
        );
        let action = request.operation.as_str();
        let answer: Answer = self
            .run(action, request.stream, instance.as_str(), sent, more)
            .await?;
        if let (true, _, _, _, _, token, ..) = answer {
            return Ok(Grant::new(sent, ttl, FencingToken::new(token)));
        }
        match self.learn(request.stream, answer).and_then(StoredLock::record) {
            Some(lock) if lock.holder == instance.as_str() => Err(LockError::NotHeld(NotHeld::Expired)),
            Some(lock) if !lock.expired => Err(held(lock)),
            _ => Err(LockError::NotHeld(NotHeld::Released)),
        }
    }
}

/// The reply of the script: whether it granted the lock, whether the lock was held before, and the record. The record's holder is empty if
/// the lock is free. A grant comes without the field `work`.
type Answer = (bool, bool, String, i64, i64, i64, Vec<u8>, LastWrite);

fn stored_lock((_, is_held, holder, acquired_at, expires_at, token, work, _): Answer) -> Option<StoredLock> {
    let field = WorkField::read(&work, token);
    if holder.is_empty() {
        return field.map(WorkField::released);
    }
    Some(StoredLock {
        state: LockState {
            holder,
            acquired_at: time(acquired_at),
            expires_at: time(expires_at),
            token: FencingToken::new(token),
            expired: !is_held,
        },
        is_released: false,
        work: field.and_then(|field| field.work()),
    })
}

/// Waits until `freed` names this lock. A server may send no notifications, so a standby asks again after a second anyway.
async fn wait_for_release(mut freed: broadcast::Receiver<String>, lock: &str) {
    // An error means that messages were lost. Then this lock may be free too.
    let told = async { while freed.recv().await.is_ok_and(|freed| freed != lock) {} };
    let _ = timeout(Duration::from_secs(1), told).await;
}

lock_service!(
    impl LockService for RedisLockService {
        async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
            let entry = Entry::of(&request).and_then(|entry| serde_json::to_string(&entry).ok());
            let entry = entry.unwrap_or_default();
            if request.operation != Operation::Release {
                let mut freed = self.link.freed.subscribe();
                let mut answer = self.claim(&request, &entry).await;
                // The message of a release can overtake the refusal. The standby would then wait a second for it.
                if request.operation == Operation::Acquire
                    && matches!(answer, Err(LockError::Held { .. }))
                    && from_fn(|| freed.try_recv().ok()).any(|key| key == self.key(request.stream))
                {
                    answer = self.claim(&request, &entry).await;
                }
                return answer.map(Some);
            }
            let (stream, instance) = (request.stream, request.instance.as_str());
            self.link.sightings.see_own_release(&request);
            self.run::<()>("release", stream, instance, SystemClock.now(), (entry, request.work_may_run))
                .await?;
            Ok(None)
        }

        async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
            Ok(self.stored(stream).await?.and_then(StoredLock::record))
        }

        async fn changed(&self, stream: &StreamName, _: &InstanceId, held: bool) {
            let key = self.key(stream);
            if held {
                // Wake the leader after a failover, so that it renews and finds out whether the new master has the lock.
                self.link
                    .master_changed(&key, self.link.master_of(&key).as_ref())
                    .await;
            } else {
                wait_for_release(self.link.freed.subscribe(), &key).await;
            }
        }
    }
);

impl fmt::Debug for RedisLockService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Leave out the URL, which may contain a password.
        f.debug_struct("RedisLockService")
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}
