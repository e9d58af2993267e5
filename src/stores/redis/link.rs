//! Sends each command to the master of its key, and follows failovers.

use std::{
    collections::BTreeSet,
    mem::DropGuard,
    sync::{Arc, Weak},
    time::Duration,
};

use redis::{Cmd, FromRedisValue, Msg};
use tokio::{
    select,
    sync::{Mutex, Notify, broadcast, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    cached::Cached,
    connection::Request,
    error::explain,
    keys::{pattern, slot},
    pool::{Pool, Settings},
    topology::{Topology, announced_by},
    url::{Address, Kind, Url},
};
use crate::{LockError, stores::sightings::Sightings, support::runtime::runtime};

/// The timeout of a whole call: finding the master, connecting, redirections and the reply.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How often to ask the Sentinels, in case their message about a failover was lost.
const SENTINEL_INTERVAL: Duration = Duration::from_secs(5);

/// For this long after a Sentinel has reported an epoch, answers with an older epoch are always ignored.
const EPOCH_MEMORY: Duration = Duration::from_secs(30);

/// The backoff after each redirection but the first. Nodes that disagree about a slot send a command back and forth.
const REDIRECT_PAUSE: Duration = Duration::from_millis(50);

/// After this many redirections, a call fails with an error that names their cause, long before its timeout.
const REDIRECTS: usize = 20;

pub(crate) struct Link {
    pub(crate) url: Url,
    /// The connections for locks.
    masters: Pool,
    /// The connections for discovery.
    peers: Pool,
    /// When a peer last reported the known epoch, or a newer one. Each discovery holds this mutex, so that an older result never replaces
    /// a newer one.
    confirmed: Mutex<Instant>,
    topology: watch::Sender<Topology>,
    /// Whether `topology` was discovered after the last error.
    discovered: Cached<()>,
    /// Broadcasts the keys of locks that may be free now.
    pub(super) freed: broadcast::Sender<String>,
    pub(super) sightings: Arc<Sightings>,
}

impl Link {
    /// `prefix` is the start of all lock keys. The link connects at the first request.
    pub(super) fn new(url: Url, prefix: &str) -> Arc<Self> {
        let (freed, failover) = (broadcast::channel(64).0, Arc::new(Notify::new()));
        let (tell_freed, tell_failover) = (freed.clone(), Arc::clone(&failover));
        let sightings = Arc::<Sightings>::default();
        let (tell_sightings, lock_prefix) = (Arc::clone(&sightings), prefix.to_owned());
        let is_sentinel = matches!(url.kind, Kind::Sentinel(_));
        let masters = Settings {
            login: url.login.clone(),
            tls: url.tls.clone(),
            checks_eviction: true,
            refuses_replicas: is_sentinel,
            // We publish releases to the first channel. The second one has the server's keyspace notifications, if it sends them.
            patterns: vec![pattern(prefix), format!("__keyspace@*__:{}", pattern(prefix))],
            on_message: Arc::new(move |message| {
                if let Some(stream) = message.get_channel_name().strip_prefix(&lock_prefix) {
                    tell_sightings.see_release(stream, &String::from_utf8_lossy(message.get_payload_bytes()));
                }
                if let Some(key) = freed_key(&message) {
                    // This fails if no standby waits, and then nobody needs the message.
                    let _ = tell_freed.send(key.to_owned());
                }
            }),
        };
        let mut peers = Settings {
            checks_eviction: false,
            refuses_replicas: false,
            patterns: Vec::new(),
            on_message: Arc::new(move |_| tell_failover.notify_one()),
            ..masters.clone()
        };
        if is_sentinel {
            peers.login = url.sentinel_login.clone();
            // Sentinel sends `+promoted-slave` as soon as it names the new master, and `+switch-master` only when the failover ends.
            peers.patterns = vec!["+promoted-slave".to_owned(), "+switch-master".to_owned()];
        }
        let link = Arc::new(Self {
            url,
            masters: Pool::new(masters),
            peers: Pool::new(peers),
            confirmed: Mutex::new(Instant::now()),
            topology: watch::Sender::default(),
            discovered: Cached::default(),
            freed,
            sightings,
        });
        if is_sentinel {
            runtime().spawn(follow_sentinels(Arc::downgrade(&link), failover));
        }
        link
    }

    /// Sends a command to one of the [`masters`](Self::masters).
    pub(crate) async fn query_at<T: FromRedisValue>(
        self: &Arc<Self>,
        master: &Address,
        command: &Cmd,
    ) -> Result<T, LockError> {
        self.call(self.masters.query(master, command)).await
    }

    pub(crate) async fn masters(self: &Arc<Self>) -> Result<BTreeSet<Address>, LockError> {
        self.call(async { Ok(self.topology.borrow().masters()) }).await
    }

    /// Sends a request to the master of `key`. The request may arrive twice.
    pub(crate) async fn send<T: FromRedisValue>(
        self: &Arc<Self>,
        key: &str,
        request: Request<'_>,
    ) -> Result<T, LockError> {
        self.call(async {
            loop {
                let master = self.master_of(key);
                select! {
                    biased;
                    // After a failover, send the request again to the new master. A grant from the old master is worthless.
                    () = self.master_changed(key, master.as_ref()) => {}
                    reply = self.follow_redirects(key, master.clone(), request) => return reply,
                }
            }
        })
        .await
    }

    /// Runs `request` once the topology is known. After an error, the next call discovers the topology again.
    async fn call<T>(
        self: &Arc<Self>,
        request: impl Future<Output = Result<T, LockError>>,
    ) -> Result<T, LockError> {
        // A caller with a short TTL gives up on a silent master before the timeout, so dropping the call counts as an error.
        let invalidate = DropGuard::new((), |()| self.discovered.forget_if(|()| true));
        let answer = timeout(CALL_TIMEOUT, async {
            let discovery = self.discovered.get(|| Arc::clone(self).discover(false)).await;
            // Ignore a failed discovery while a master is connected: that master works without the Sentinels.
            if !self.masters.is_connected() {
                discovery?;
            }
            request.await
        });
        let late = |_| LockError::Unknown(format!("Redis did not answer within {CALL_TIMEOUT:?}"));
        let answer = answer.await.map_err(late)??;
        DropGuard::dismiss(invalidate);
        Ok(answer)
    }

    async fn follow_redirects<T: FromRedisValue>(
        &self,
        key: &str,
        master: Option<Address>,
        request: Request<'_>,
    ) -> Result<T, LockError> {
        let unserved = || {
            LockError::Unknown(format!(
                "no master of the Redis cluster serves slot {}. Check it with `redis-cli --cluster check`",
                slot(key)
            ))
        };
        let (mut node, mut asking) = (master.ok_or_else(unserved)?, false);
        for redirects in 0..REDIRECTS {
            if redirects > 1 {
                sleep(REDIRECT_PAUSE).await;
            }
            let error = match self.masters.send(&node, request, asking).await? {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let target = error.redirect_node().and_then(|(target, _)| {
                let (host, port) = target.rsplit_once(':')?;
                Some(announced_by(&node, host, port.parse().ok()?))
            });
            match (&self.url.kind, target) {
                (Kind::Cluster, Some(target)) => (node, asking) = (target, error.code() == Some("ASK")),
                // Retry. While a slot moves, a script runs only on a node that has both its keys, and a free lock lacks the first key.
                _ if error.code() == Some("TRYAGAIN") => {}
                _ => return Err(explain(&node, &error)),
            }
            if !asking {
                self.discovered.forget_if(|()| true);
            }
        }
        Err(LockError::Unknown(format!(
            "no usable answer from Redis at {node}: slot {} is open, so it is moving to another master. If no resharding is running, \
             close it with `redis-cli --cluster fix {node}`",
            slot(key)
        )))
    }

    /// Updates the topology. An answer with an older epoch is ignored, because it comes from a Sentinel that lags. It is accepted only if
    /// the master fails and nobody has reported the known epoch for [`EPOCH_MEMORY`]: the Sentinels may then have been set up anew.
    async fn discover(self: Arc<Self>, master_works: bool) -> Result<(), LockError> {
        let mut confirmed = self.confirmed.lock().await;
        let known = self.topology.borrow().clone();
        let found = known.discover(&self.url, &self.peers).await?;
        if found.epoch < known.epoch && (master_works || confirmed.elapsed() < EPOCH_MEMORY) {
            return Ok(());
        }
        *confirmed = Instant::now();
        if found != known {
            let masters = found.masters();
            self.topology.send_replace(found);
            self.masters.retain(|server| masters.contains(server));
        }
        Ok(())
    }

    pub(crate) fn master_of(&self, key: &str) -> Option<Address> {
        self.topology.borrow().master_of(key).cloned()
    }

    /// Completes when the master of `key` is no longer `master`.
    pub(super) async fn master_changed(&self, key: &str, master: Option<&Address>) {
        let mut topology = self.topology.subscribe();
        // This cannot fail, because `self` has the sender.
        let _ = topology.wait_for(|now| now.master_of(key) != master).await;
    }
}

/// Updates the topology in the background. Errors do not reveal every failover: after `SENTINEL FAILOVER`, the old master grants locks for
/// ten more seconds.
async fn follow_sentinels(link: Weak<Link>, failover: Arc<Notify>) {
    loop {
        let is_told = timeout(SENTINEL_INTERVAL, failover.notified()).await.is_ok();
        let Some(link) = link.upgrade() else { return };
        let is_in_use = !link.topology.borrow().peers.is_empty();
        if is_told || is_in_use {
            // Ignore errors: a working master does not need the Sentinels.
            let _ = link.discover(true).await;
        }
    }
}

/// Returns the key of the lock that `message` reports as released, deleted, expired or evicted.
fn freed_key(message: &Msg) -> Option<&str> {
    let channel = message.get_channel_name();
    let Some((_, key)) = channel
        .strip_prefix("__keyspace@")
        .and_then(|rest| rest.split_once("__:"))
    else {
        return Some(channel);
    };
    matches!(message.get_payload_bytes(), b"del" | b"expired" | b"evicted").then_some(key)
}
