//! Any one server may die (`KILL`) or fall silent (`STOP`).
//!
//! The servers get short time-outs only after a test has broken the master, so a busy machine causes no failover of its own.

use std::{collections::HashMap, time::Duration};

use leasewarden::{FencingToken, LeaderElector, LockError, LockService, Ttl, stores::RedisLockService};
use leasewarden_harness::{Process, Signal};
use tokio::{
    io::AsyncWriteExt,
    net::UnixStream,
    time::{sleep, timeout},
};

use crate::redis::{
    cluster_node, cluster_of,
    support::{acquire, address, long, open, release, send, sentinel, start},
};
use crate::{LIMIT, Redis, answer, eventually, instance, orders};

fn fail(server: &mut Redis, signal: Signal) {
    match signal {
        Signal::KILL => server.kill(),
        _ => server.signal(signal),
    }
}

async fn replica_of(program: &str, master: &Redis, config: &str) -> Redis {
    let replica =
        Redis::start_program(program, &format!("replicaof 127.0.0.1 {}\n{config}", master.port)).await;
    replica.waits_until_info_has("master_link_status:up").await;
    replica
}

async fn has_the_lock(replica: &Redis) {
    eventually("both keys are replicated", async || {
        replica.ask::<usize>(&["DBSIZE"]).await == 2
    })
    .await;
}

async fn view_of(sentinel: &Redis) -> HashMap<String, String> {
    sentinel.ask(&["SENTINEL", "MASTER", "shop"]).await
}

/// Three Sentinels that know each other and the replicas.
async fn sentinels(program: &str, master: &Redis, replicas: usize) -> Vec<Redis> {
    let mut sentinels = Vec::new();
    for _ in 0..3 {
        sentinels.push(sentinel(program, master, "").await);
    }
    for sentinel in &sentinels {
        eventually("the Sentinel knows all servers", async || {
            let view = view_of(sentinel).await;
            view["num-other-sentinels"] == "2" && view["num-slaves"] == replicas.to_string()
        })
        .await;
    }
    sentinels
}

/// A holder and a standby. Their URL names only the first server.
struct Contenders {
    holder: RedisLockService,
    token: Option<FencingToken>,
    standby: Process,
    url_of_all: String,
}

impl Contenders {
    async fn start(scheme: &str, servers: &[Redis], path: &str) -> Self {
        let addresses: Vec<_> = servers.iter().map(address).collect();
        let url = format!("{scheme}://{}{path}", addresses[0]);
        let holder = open(&url);
        let token = acquire(&holder, "orders", "a").await.unwrap().token;
        let run = [
            "run",
            "orders",
            "--ttl=1m",
            "--",
            "sh",
            "-c",
            "echo works with $LEASEWARDEN_TOKEN",
        ];
        let standby = start(&url, &run);
        standby.logs("standing by").await;
        let url_of_all = format!("{scheme}://{}{path}", addresses.join(","));
        Self {
            holder,
            token,
            standby,
            url_of_all,
        }
    }

    async fn keep_their_roles(&self) {
        let renewed = answer(async || self.holder.renew(&orders(), &instance("a"), long()).await).await;
        assert_eq!(renewed.unwrap().token, self.token);
        // Some nodes may not know of the failover yet.
        let newcomer = open(&self.url_of_all);
        let newcomer = answer(async || acquire(&newcomer, "orders", "b").await).await;
        assert!(
            matches!(&newcomer, Err(LockError::Held { holder, .. }) if holder == "a"),
            "{newcomer:?}"
        );
        assert!(!self.standby.stdout().contains("works with"));
    }

    async fn change_roles_when_the_lock_expires(mut self) {
        let short = Ttl::from_secs(1).unwrap();
        // If a reply is lost, the lock may have expired at the second try.
        let _ = answer(async || self.holder.renew(&orders(), &instance("a"), short).await).await;
        let token: i64 = self.standby.prints("works with ").await.parse().unwrap();
        assert!(token > self.token.unwrap().get());
    }
}

async fn each_role_fails_behind_sentinel(product: &str, signal: Signal) {
    let program = &format!("{product}-server");
    let mut master = Redis::start_program(program, "").await;
    let successor = replica_of(program, &master, "").await;
    let mut replica = replica_of(program, &master, "replica-priority 0").await;
    let mut sentinels = sentinels(program, &master, 2).await;
    let contenders = Contenders::start(&format!("{product}+sentinel"), &sentinels, "/shop").await;
    has_the_lock(&successor).await;

    for server in [&mut replica, &mut sentinels[0]] {
        fail(server, signal);
        contenders.keep_their_roles().await;
    }
    fail(&mut master, signal);
    // After a split vote, each tries again after twice its failover-timeout. These differ, so that the vote does not split again.
    for (sentinel, limit) in sentinels[1..].iter().zip([4000, 6000]) {
        send(
            sentinel,
            &format!("SENTINEL SET shop down-after-milliseconds 3000 failover-timeout {limit}"),
        )
        .await;
    }
    successor.waits_until_info_has("role:master").await;
    contenders.keep_their_roles().await;
    contenders.change_roles_when_the_lock_expires().await;
}

#[tokio::test]
async fn a_replica_a_sentinel_and_the_master_may_die() {
    each_role_fails_behind_sentinel("redis", Signal::KILL).await;
}

#[tokio::test]
async fn a_replica_a_sentinel_and_the_master_may_fall_silent() {
    each_role_fails_behind_sentinel("redis", Signal::STOP).await;
}

async fn each_role_fails_in_a_cluster(product: &str, signal: Signal) {
    let program = &format!("{product}-server");
    let mut nodes = Vec::from(cluster_of::<3>(program).await);
    let slot: usize = nodes[0].ask(&["CLUSTER", "KEYSLOT", "fw:lock:orders"]).await;
    nodes.swap(0, slot * 3 / 16384);
    let master: String = nodes[0].ask(&["CLUSTER", "MYID"]).await;
    for _ in 0..2 {
        let replica = cluster_node(program, &nodes).await;
        eventually("it knows its master", async || {
            replica
                .try_ask::<()>(&["CLUSTER", "REPLICATE", &master])
                .await
                .is_ok()
        })
        .await;
        nodes.push(replica);
    }
    let contenders = Contenders::start(&format!("{product}+cluster"), &nodes, "").await;
    has_the_lock(&nodes[3]).await;

    fail(&mut nodes[4], signal);
    contenders.keep_their_roles().await;
    fail(&mut nodes[0], signal);
    for node in &nodes[1..4] {
        send(node, "CONFIG SET cluster-node-timeout 3000").await;
    }
    nodes[3].waits_until_info_has("role:master").await;
    contenders.keep_their_roles().await;
    contenders.change_roles_when_the_lock_expires().await;
}

#[tokio::test]
async fn a_replica_and_a_master_of_a_cluster_may_die() {
    each_role_fails_in_a_cluster("redis", Signal::KILL).await;
}

#[tokio::test]
async fn a_replica_and_a_master_of_a_cluster_may_fall_silent() {
    each_role_fails_in_a_cluster("redis", Signal::STOP).await;
}

#[tokio::test]
async fn when_sentinel_replaces_the_master_only_leaders_with_replicated_locks_stay() {
    // Sentinel cannot demote this master. So it keeps granting locks, and no error tells of the failover.
    let master = Redis::start("").await;
    send(&master, "ACL SETUSER default -slaveof -replicaof").await;
    let replica = replica_of("redis-server", &master, "replica-read-only no").await;
    let sentinels = sentinels("redis-server", &master, 1).await;
    let url = format!("redis+sentinel://{}/shop", address(&sentinels[0]));
    let elector = LeaderElector::new(open(&url)).ttl(long());
    let kept = elector.lead("orders").await.unwrap();
    let forgotten = elector.lead("mail").await.unwrap();
    send(&master, "SET replicated 1").await;
    eventually("all is replicated", async || {
        replica.ask::<bool>(&["EXISTS", "replicated"]).await
    })
    .await;
    send(&replica, "DEL fw:lock:mail {fw:lock:mail}:token").await;
    let new_master = open(&replica.url());
    let state = async || {
        answer(async || new_master.lock_state(&orders()).await)
            .await
            .unwrap()
            .unwrap()
    };
    let before = state().await;

    eventually("Sentinel names the new master", async || {
        let view = view_of(&sentinels[1]).await;
        // It aborts a failover if the replica has stalled. But a second one after a success would go back to the first master.
        if view["port"] == master.port.to_string() && !view["flags"].contains("failover_in_progress") {
            let _ = sentinels[1]
                .try_ask::<()>(&["SENTINEL", "FAILOVER", "shop"])
                .await;
        }
        view["port"] == replica.port.to_string()
    })
    .await;
    timeout(LIMIT, forgotten.lost())
        .await
        .expect("it stops long before its next renewal");
    eventually("the leader renews at the new master", async || {
        state().await.expires_at > before.expires_at
    })
    .await;
    assert_eq!(state().await.token, kept.token());
    assert!(kept.is_valid());
}

#[tokio::test]
async fn standbys_wait_while_the_master_is_down_for_longer_than_the_ttl() {
    let master = Redis::start("").await;
    let sentinel = sentinel("redis-server", &master, "").await;
    let url = format!("redis+sentinel://{}/shop", address(&sentinel));
    let holder = open(&url);
    acquire(&holder, "orders", "a").await.unwrap();
    let run = |stream| start(&url, &["run", stream, "--ttl=1s", "--", "true"]);
    let early = run("orders");
    early.logs("standing by").await;

    master.signal(Signal::STOP);
    send(&sentinel, "SENTINEL SET shop down-after-milliseconds 1000").await;
    eventually("the master is down", async || {
        view_of(&sentinel).await["flags"].contains("s_down")
    })
    .await;
    let late = run("late");
    let elector = LeaderElector::new(open(&url)).ttl(Ttl::from_secs(1).unwrap());
    let library = tokio::spawn(async move { elector.lead("library").await });
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let serve = start(&url, &["serve", &format!("--listen=unix:{}", socket.display())]);
    eventually("it listens", async || UnixStream::connect(&socket).await.is_ok()).await;
    let mut client = UnixStream::connect(&socket).await.unwrap();
    let request = "POST /v1/streams/served/lead HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                   Content-Length: 15\r\n\r\n{\"ttl_ms\":1000}";
    client.write_all(request.as_bytes()).await.unwrap();
    for program in [&early, &late, &serve] {
        program.logs("cannot lead yet").await;
    }
    sleep(Duration::from_secs(5)).await; // five TTLs

    master.signal(Signal::CONT);
    eventually("the master is up", async || {
        !view_of(&sentinel).await["flags"].contains("s_down")
    })
    .await;
    release(&holder, "orders", "a").await;
    for program in [&early, &late, &serve] {
        program.logs("this process leads").await;
    }
    drop(timeout(LIMIT, library).await.unwrap().unwrap().unwrap());
}

mod valkey {
    use super::*;

    #[tokio::test]
    async fn each_role_of_valkey_may_die_or_fall_silent() {
        let both = async |signal| {
            tokio::join!(
                each_role_fails_behind_sentinel("valkey", signal),
                each_role_fails_in_a_cluster("valkey", signal)
            )
        };
        tokio::join!(both(Signal::KILL), both(Signal::STOP));
    }
}
