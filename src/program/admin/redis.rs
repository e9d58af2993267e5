//! Lists, frees and checks the locks in Redis, for the command line.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex},
    time::{Duration, Instant, SystemTime},
};

use async_trait::async_trait;
use futures_util::future::try_join_all;
use redis::InfoDict;

use super::{
    Admin,
    Finding::{self, Fine, Fix, Hint},
};
use crate::{
    lock::{Clock, LockError, LockService, LockState, Phase, StreamName, SystemClock, WorkRecord},
    stores::{
        RedisLockService, StoredLock,
        redis::{
            connection::{Request, Script},
            keys::{lock_key, pattern},
            url::{Address, Kind},
            work::WorkField,
        },
        time,
    },
    support::mutex::lock,
};

/// How many locks are read at once.
const PAGE: usize = 100;

/// How long a listing skips a lock that was free. The skip must end, because a run may begin and fail between two listings.
/// The time is multiplied by the number of free locks in thousands, rounded up.
const READ_FREE_AGAIN: Duration = Duration::from_secs(10);

static RIGHTS: Script = Script::new(include_str!("rights.lua"));

pub(crate) struct RedisAdmin {
    locks: RedisLockService,
    /// The streams that were found free and in no need of attention, and that still have a key. Each has the time of that read.
    listed_as_free: Mutex<BTreeMap<StreamName, Instant>>,
}

#[async_trait]
impl Admin for RedisAdmin {
    fn locks(&self) -> Result<Arc<dyn LockService>, LockError> {
        Ok(Arc::new(self.locks.clone()))
    }

    async fn stored(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        self.locks.stored(stream).await
    }

    async fn records(&self) -> Result<BTreeMap<StreamName, StoredLock>, LockError> {
        let (found, now) = (self.scan().await?, self.now().await?);
        // Skip the locks that were recently found free, unless their lock key is back. Each acquisition or renewal writes that key.
        let mut free = std::mem::take(&mut *lock(&self.listed_as_free));
        let again = READ_FREE_AGAIN * u32::try_from(free.len().div_ceil(1000)).unwrap_or(u32::MAX);
        free.retain(|stream, read| found.get(stream) == Some(&false) && read.elapsed() < again);
        let unread: Vec<_> = found
            .into_iter()
            .filter(|(stream, _)| !free.contains_key(stream))
            .collect();
        let mut records = BTreeMap::new();
        for page in unread.chunks(PAGE) {
            let reads = page
                .iter()
                .map(|(stream, has_first_key)| self.listed(stream, *has_first_key, now));
            for ((stream, _), state) in page.iter().zip(try_join_all(reads).await?) {
                if let Some(state) = state {
                    records.insert(stream.clone(), state);
                } else {
                    free.insert(stream.clone(), Instant::now());
                }
            }
        }
        *lock(&self.listed_as_free) = free;
        Ok(records)
    }

    async fn names(&self) -> Result<BTreeSet<StreamName>, LockError> {
        Ok(self.scan().await?.into_keys().collect())
    }

    async fn now(&self) -> Result<SystemTime, LockError> {
        let request = Request::Command(&redis::cmd("TIME"));
        let (seconds, micros): (u32, u32) = self.locks.link.send(&self.locks.prefix, request).await?;
        Ok(SystemTime::UNIX_EPOCH
            + Duration::from_secs(seconds.into())
            + Duration::from_micros(micros.into()))
    }

    async fn release_unchanged(&self, stream: &StreamName, seen: &LockState) -> Result<bool, LockError> {
        let expiry = seen
            .expires_at
            .and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok());
        let more = ("", false, expiry.unwrap_or_default().as_millis().to_string());
        self.locks
            .run("release", stream, &seen.holder, SystemClock.now(), more)
            .await
    }

    async fn check(&self) -> Vec<Finding> {
        let link = &self.locks.link;
        let masters = match link.masters().await {
            Ok(masters) => masters,
            Err(error) => return vec![Fix(error.to_string())],
        };
        let mut findings = self.check_rights().await;
        let has_rights = !findings.iter().any(Finding::is_fix);
        for master in masters {
            if has_rights {
                findings.extend(self.try_write(&master).await);
            }
            match link.query_at(&master, &redis::cmd("INFO")).await {
                Ok(info) => findings.extend(check_settings(&master, &link.url.kind, &info)),
                Err(error) if error.to_string().contains("unknown command") => findings.push(Hint(format!(
                    "{master} has no command INFO, so eviction and persistence are not checked. Make sure that its maxmemory-policy is \
                     noeviction, or there can be two leaders"
                ))),
                Err(error) => findings.push(Hint(format!(
                    "cannot check eviction and persistence: {error}"
                ))),
            }
        }
        if !matches!(link.url.kind, Kind::Single) && link.url.addresses.len() == 1 {
            findings.push(Hint(
                "the URL has one address, so a replica that starts while it is down must wait. List several, with commas".to_owned(),
            ));
        }
        findings
    }
}

impl RedisAdmin {
    pub(crate) fn new(locks: RedisLockService) -> Self {
        Self {
            locks,
            listed_as_free: Mutex::default(),
        }
    }

    /// The streams that have a key, and whether each has its first key, the lock key. Deleting that key does not free the lock.
    async fn scan(&self) -> Result<BTreeMap<StreamName, bool>, LockError> {
        let stream = |key: &str| StreamName::new(key.strip_prefix(&self.locks.prefix)?).ok();
        let mut found = BTreeMap::new();
        for master in self.locks.link.masters().await? {
            let mut cursor = 0_u64;
            loop {
                let mut scan = redis::cmd("SCAN");
                scan.arg(cursor)
                    .arg("MATCH")
                    .arg(format!("*{}", pattern(&self.locks.prefix)));
                scan.arg(&["COUNT", "1000", "TYPE", "hash"]);
                let keys: Vec<Vec<u8>>;
                (cursor, keys) = self.locks.link.query_at(&master, &scan).await?;
                for key in keys.iter().filter_map(|key| str::from_utf8(key).ok()) {
                    if let Some(stream) = stream(key) {
                        found.insert(stream, true);
                    } else if let Some(stream) = lock_key(key).and_then(stream) {
                        found.entry(stream).or_insert(false);
                    }
                }
                if cursor == 0 {
                    break;
                }
            }
        }
        Ok(found)
    }

    async fn listed(
        &self,
        stream: &StreamName,
        has_first_key: bool,
        now: SystemTime,
    ) -> Result<Option<StoredLock>, LockError> {
        if !has_first_key {
            // A lock without its first key is nearly always free. Check that with a plain read, which costs less than the script.
            let fields: HashMap<String, Vec<u8>> = self.locks.own_fields(stream).await?;
            let number = |name: &str| str::from_utf8(fields.get(name)?).ok()?.parse::<i64>().ok();
            let work = || WorkField::read(fields.get("work")?, number("token")?)?.work();
            let is_held = number("expiresAt")
                .and_then(time)
                .is_some_and(|expiry| expiry > now);
            let holder = fields
                .get("instanceId")
                .map(|holder| String::from_utf8_lossy(holder));
            if !is_held && !needs_attention(holder.as_deref(), work().as_ref()) {
                return Ok(None);
            }
        }
        let lock = self.locks.peek(stream).await?;
        Ok(lock.filter(|lock| {
            let holder = (!lock.is_released).then_some(&*lock.state.holder);
            !lock.state.expired || needs_attention(holder, lock.work.as_ref())
        }))
    }

    /// `None` if the master has no locks. In a cluster, a prefix with a hash tag puts them all on one master.
    async fn try_write(&self, master: &Address) -> Option<Finding> {
        let mut keys = (0..10_000).map(|number| format!("{}doctor-{number}", self.locks.prefix));
        let key = keys.find(|key| self.locks.link.master_of(key).as_ref() == Some(master))?;
        Some(Finding::of_write(master, self.locks.try_write(&key).await))
    }

    async fn check_rights(&self) -> Vec<Finding> {
        let key = format!("{}doctor", self.locks.prefix);
        let channels = pattern(&self.locks.prefix);
        let lacks = |command: String| {
            let lacks = format!("the user lacks the right +{command}");
            match &*command {
                "publish" | "psubscribe" => Hint(format!(
                    "{lacks} or &{channels}, so standbys notice a release up to a second later"
                )),
                "evalsha" => Hint(format!("{lacks}, so each request carries a whole script")),
                "hpexpireat" => Hint(format!("{lacks}, so a key stays for each stream")),
                "scan" => Hint(format!("{lacks}, so it cannot list the streams")),
                _ => Fix(format!("{lacks}. Grant it with ACL SETUSER")),
            }
        };
        match self
            .locks
            .eval::<Option<Vec<String>>>(&RIGHTS, &key, &channels)
            .await
        {
            Ok(Some(missing)) if missing.is_empty() => {
                vec![Fine("the user has the rights that locks need".to_owned())]
            }
            Ok(Some(missing)) => missing.into_iter().map(lacks).collect(),
            Ok(None) => vec![Hint(
                "cannot check the rights to commands before Redis 7".to_owned(),
            )],
            Err(error) => vec![Fix(error.to_string())],
        }
    }
}

/// Whether to list a lock that is free: its work has failed, or it has expired under a `holder` that still worked.
fn needs_attention(holder: Option<&str>, work: Option<&WorkRecord>) -> bool {
    let worked = |holder| matches!(Phase::of(holder, work, None), Phase::Working { .. });
    holder.is_some_and(worked) || work.is_some_and(|work| work.failures > 0)
}

fn check_settings(master: &Address, kind: &Kind, info: &InfoDict) -> Vec<Finding> {
    let field = |name: &str| info.get::<String>(name).unwrap_or_default();
    let version = match info.get::<String>("valkey_version") {
        Some(version) => format!("Valkey {version}"),
        None => format!("Redis {}", field("redis_version")),
    };
    let role = match &*field("role") {
        "slave" => Fix(format!(
            "{master} is a replica, so it grants no lock. Connect to its master"
        )),
        _ => Fine(format!("{master} is a master, and runs {version}")),
    };
    let eviction = match &*field("maxmemory_policy") {
        "noeviction" => Fine(format!("{master} evicts no lock: maxmemory-policy is noeviction")),
        policy => Hint(format!(
            "{master} may evict the locks of FlowWarden: maxmemory-policy is {policy:?}. If you use it, set noeviction"
        )),
    };
    let persistence = match &*field("aof_enabled") {
        "1" => Fine(format!("{master} keeps locks across a restart: appendonly is on")),
        _ => Hint(format!(
            "{master} forgets locks when it crashes, so there can be two leaders. Set appendonly yes and appendfsync always"
        )),
    };
    let mut findings = vec![role, eviction, persistence];
    // Only a hint, because a cluster of one shard works with either URL.
    if field("cluster_enabled") == "1" && matches!(kind, Kind::Single) {
        findings.push(Hint(format!(
            "{master} is in a cluster, so it grants only the locks of its own slots. Write redis+cluster://"
        )));
    }
    let number = |name| info.get::<u64>(name).unwrap_or(0);
    if number("connected_slaves") > 0
        && field("cluster_enabled") != "1"
        && field("min_slaves_good_slaves").is_empty()
    {
        findings.push(Hint(format!(
            "{master} still grants locks if it is cut off from its replicas. With two replicas or more, set min-replicas-to-write 1"
        )));
    }
    findings
}
