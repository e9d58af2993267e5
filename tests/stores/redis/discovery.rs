//! Servers that name the wrong master, or none.

use futures_util::FutureExt;
use leasewarden::{LockError, LockService, stores::RedisLockService};
use rustix::process::Signal;

use super::{
    cluster, cluster_node, cluster_starts,
    support::{acquire, address, open, send, sentinel},
};
use crate::{LIMIT, Redis, call, eventually, orders};

/// After a dropped call, the next one asks for the master again.
fn drop_a_call(locks: &RedisLockService, master: &Redis) {
    master.signal(Signal::STOP);
    let _ = locks.record(&orders()).now_or_never();
    master.signal(Signal::CONT);
}

async fn is_still_held(locks: &RedisLockService) {
    let refused = acquire(locks, "orders", "b").await;
    assert!(matches!(refused, Err(LockError::Held { .. })), "{refused:?}");
}

#[tokio::test]
async fn a_master_that_works_stays_if_the_sentinels_lag_or_die() {
    let (old, new) = (Redis::start("").await, Redis::start("").await);
    let mut lagging = sentinel("redis-server", &old, "").await;
    let mut current = sentinel("redis-server", &new, "sentinel config-epoch shop 7").await;
    let locks = open(&format!(
        "redis+sentinel://{},{}/shop",
        address(&lagging),
        address(&current)
    ));
    lagging.signal(Signal::STOP);
    acquire(&locks, "orders", "a").await.unwrap();
    lagging.signal(Signal::CONT);
    // A timeout would close the connection to the master, and without a Sentinel there is no new one. So the caller's clock stands
    // still from here on. Tokio does not advance a paused clock while a blocking task runs.
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv_timeout(LIMIT));
    tokio::time::pause();
    for sentinel in [&mut current, &mut lagging] {
        sentinel.kill();
        drop_a_call(&locks, &new);
        is_still_held(&locks).await;
    }
}

#[tokio::test]
async fn a_sentinel_needs_to_allow_only_the_list_of_its_masters() {
    let master = Redis::start("").await;
    let sentinel = sentinel("redis-server", &master, "").await;
    send(&sentinel, "ACL SETUSER default -@all +sentinel|masters").await;
    let locks = open(&format!("redis+sentinel://{}/shop", address(&sentinel)));
    acquire(&locks, "orders", "a").await.unwrap();
    is_still_held(&open(&master.url())).await;
}

#[tokio::test]
async fn a_replica_that_sentinel_names_is_not_asked() {
    let master = Redis::start("").await;
    let replica = Redis::start(&format!("replicaof 127.0.0.1 {}", master.port)).await;
    let sentinel = sentinel("redis-server", &replica, "").await;
    let locks = open(&format!("redis+sentinel://{}/shop", address(&sentinel)));
    let error = call(async || locks.record(&orders()).await).await.unwrap_err();
    assert!(error.to_string().contains("it is a replica"), "{error}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_known_address_that_joins_another_cluster_gets_no_locks() {
        let masters = cluster::<1>().await;
        let (master, other) = (&masters[0], cluster_node("redis-server", &masters).await);
        let id: String = master.ask(&["CLUSTER", "MYID"]).await;
        eventually("it knows its master", async || {
            other.try_ask::<()>(&["CLUSTER", "REPLICATE", &id]).await.is_ok()
        })
        .await;
        eventually("the master lists its replica", async || {
            send(master, "INCR offset").await;
            master.ask::<Vec<Vec<redis::Value>>>(&["CLUSTER", "SLOTS"]).await[0].len() == 4
        })
        .await;
        let locks = open(&format!("redis+cluster://{}", address(master)));
        acquire(&locks, "orders", "a").await.unwrap();

        send(&other, "CLUSTER RESET HARD").await;
        send(&other, "CLUSTER ADDSLOTSRANGE 0 16383").await;
        cluster_starts(&other).await;
        acquire(
            &open(&format!("redis+cluster://{}", address(&other))),
            "mail",
            "c",
        )
        .await
        .unwrap();
        master.signal(Signal::STOP);
        for _ in 0..2 {
            locks.record(&orders()).await.unwrap_err();
        }
        master.signal(Signal::CONT);
        is_still_held(&locks).await;
    }
}
