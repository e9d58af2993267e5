//! Asks the Sentinels, or the nodes of a cluster, which master has which keys.
//!
//! The driver's own clients are not suitable. Its Sentinel client trusts the first Sentinel in its list, and notices no failover while the
//! old master answers. Its cluster client does not reload the slots after a timeout, so each call times out on the same silent master (see
//! the test `a_replica_and_a_master_of_a_cluster_may_fall_silent`).

use std::{
    collections::{BTreeSet, HashMap},
    ops::RangeInclusive,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{Value, from_redis_value_ref};
use tokio::time::sleep;

use super::{
    keys::{SLOTS, slot},
    pool::Pool,
    url::{Address, Kind, Url},
};
use crate::LockError;

/// After the first answer, how long to wait for a newer one from the other servers.
const SECOND_OPINION: Duration = Duration::from_millis(250);

#[derive(Clone, Default, PartialEq)]
pub(super) struct Topology {
    shards: Vec<(RangeInclusive<u16>, Address)>,
    /// The configuration epoch, which Sentinel raises with each failover.
    pub(super) epoch: u64,
    /// The servers that can be asked next time, besides those in the URL.
    pub(super) peers: BTreeSet<Address>,
    node_ids: BTreeSet<String>,
}

impl Topology {
    pub(super) fn master_of(&self, key: &str) -> Option<&Address> {
        let slot = slot(key);
        self.shards
            .iter()
            .find_map(|(slots, master)| slots.contains(&slot).then_some(master))
    }

    pub(super) fn masters(&self) -> BTreeSet<Address> {
        self.shards.iter().map(|(_, master)| master.clone()).collect()
    }

    /// Asks the servers of the URL and the known peers, all at once.
    pub(super) async fn discover(&self, url: &Url, pool: &Pool) -> Result<Self, LockError> {
        let servers: BTreeSet<_> = self.peers.iter().chain(&url.addresses).collect();
        pool.retain(|server| servers.contains(server));
        let ask = |server| self.ask(url, pool, server);
        let mut answers: FuturesUnordered<_> = servers.into_iter().map(ask).collect();
        let mut errors = Vec::new();
        let first = loop {
            match answers.next().await {
                Some(Ok(topology)) => break topology,
                Some(Err(error)) => errors.push(error),
                None => return Err(combine(&errors)),
            }
        };
        let others: Vec<_> = answers.take_until(sleep(SECOND_OPINION)).collect().await;
        let all = others.into_iter().flatten().chain([first]);
        // Break ties at random, because cluster nodes report no epoch. A partitioned node may answer fastest, but must not always win.
        Ok(all
            .max_by_key(|topology| (topology.epoch, fastrand::u8(..)))
            .unwrap_or_default())
    }

    async fn ask(&self, url: &Url, pool: &Pool, server: &Address) -> Result<Self, LockError> {
        match &url.kind {
            Kind::Single => Ok(Self::single(server.clone())),
            Kind::Sentinel(name) => Self::ask_sentinel(pool, server, name).await,
            Kind::Cluster => {
                let found = Self::ask_cluster(pool, server).await?;
                // Check that a discovered peer is still in our cluster, because the IP address of a Pod is soon reused.
                if !url.addresses.contains(server) && found.node_ids.is_disjoint(&self.node_ids) {
                    return Err(LockError::Unknown(format!(
                        "Redis at {server} now belongs to another cluster"
                    )));
                }
                Ok(found)
            }
        }
    }

    fn single(master: Address) -> Self {
        Self {
            shards: vec![(0..=SLOTS - 1, master)],
            ..Self::default()
        }
    }

    async fn ask_sentinel(pool: &Pool, server: &Address, name: &str) -> Result<Self, LockError> {
        type Fields = HashMap<String, String>;
        let command = |subcommand| redis::cmd("SENTINEL").arg(subcommand).arg(name).clone();
        let address = |peer: &Fields| {
            Some(Address::Tcp(
                peer.get("ip")?.clone(),
                peer.get("port")?.parse().ok()?,
            ))
        };
        // Read the epoch before the address, so that the old address never gets the new epoch. `MASTERS` shows the old address until the
        // failover has ended.
        let masters: Vec<Fields> = pool.query(server, redis::cmd("SENTINEL").arg("MASTERS")).await?;
        let master = masters
            .into_iter()
            .find(|master| master.get("name").is_some_and(|found| found == name));
        let master = master.ok_or_else(|| {
            LockError::ActionRequired(format!(
                "the Sentinel at {server} knows no master {name}. Check the name of the master in the URL"
            ))
        })?;
        // The next two commands are optional, because the user's ACL may forbid them.
        let current = match pool.query(server, &command("GET-MASTER-ADDR-BY-NAME")).await {
            Ok((host, port)) => Address::Tcp(host, port),
            Err(error @ LockError::ActionRequired(_)) => address(&master).ok_or(error)?,
            Err(error) => return Err(error),
        };
        let peers: Vec<Fields> = match pool.query(server, &command("SENTINELS")).await {
            Err(LockError::ActionRequired(_)) => Vec::new(),
            peers => peers?,
        };
        Ok(Self {
            epoch: master
                .get("config-epoch")
                .and_then(|epoch| epoch.parse().ok())
                .unwrap_or(0),
            peers: peers.iter().filter_map(address).chain([server.clone()]).collect(),
            ..Self::single(current)
        })
    }

    async fn ask_cluster(pool: &Pool, server: &Address) -> Result<Self, LockError> {
        let ranges: Vec<Vec<Value>> = pool.query(server, redis::cmd("CLUSTER").arg("SLOTS")).await?;
        let number = |value: &Value| from_redis_value_ref::<u16>(value).ok();
        let address = |node: &Value| {
            let [host, port, ..] = node.as_sequence()? else {
                return None;
            };
            let host: String = from_redis_value_ref(host).unwrap_or_default();
            Some(announced_by(server, &host, number(port)?))
        };
        let id = |node: &Value| from_redis_value_ref::<String>(node.as_sequence()?.get(2)?).ok();
        let shard = |range: &Vec<Value>| {
            let [first, last, master, ..] = &range[..] else {
                return None;
            };
            Some((number(first)?..=number(last)?, address(master)?))
        };
        if ranges.is_empty() {
            return Err(LockError::Unknown(format!(
                "Redis at {server} knows no master of its cluster"
            )));
        }
        Ok(Self {
            shards: ranges.iter().filter_map(shard).collect(),
            epoch: 0,
            node_ids: ranges.iter().flatten().filter_map(id).collect(),
            peers: ranges.iter().flatten().filter_map(address).collect(),
        })
    }
}

/// The address that the cluster node `node` has announced. An empty or wildcard host means the host of `node`.
pub(super) fn announced_by(node: &Address, host: &str, port: u16) -> Address {
    match (host, node) {
        ("" | "0.0.0.0" | "::", Address::Tcp(own, _)) => Address::Tcp(own.clone(), port),
        _ => Address::Tcp(host.to_owned(), port),
    }
}

/// Joins the errors of all servers. Returns `ActionRequired` only if every server did, and otherwise `Unknown`.
fn combine(errors: &[LockError]) -> LockError {
    let text = errors
        .iter()
        .map(LockError::to_string)
        .collect::<Vec<_>>()
        .join("; ");
    if errors
        .iter()
        .all(|error| matches!(error, LockError::ActionRequired(_)))
    {
        LockError::ActionRequired(text)
    } else {
        LockError::Unknown(text)
    }
}
