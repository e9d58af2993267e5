//! Locks in Redis: a single server, Sentinel and a cluster.

#[cfg(all(feature = "cli", target_os = "linux"))]
mod access;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod discovery;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod keys;
#[cfg(all(feature = "cli", target_os = "linux"))]
mod scripts;
#[cfg_attr(not(all(feature = "cli", target_os = "linux")), allow(dead_code))]
mod support;

#[cfg(all(feature = "cli", target_os = "linux"))]
mod long {
    mod failover;
    mod rights;
    mod shards;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cluster_keeps_the_contract() {
        let [server] = cluster().await;
        keeps_the_contract(server, "redis+cluster").await;
    }

    mod valkey {
        use super::*;

        #[tokio::test(flavor = "multi_thread")]
        async fn valkey_keeps_the_contract() {
            keeps_the_contract(Redis::start_program("valkey-server", "").await, "valkey").await;
        }
    }
}

use std::time::Duration;

use leasewarden::{LockError, LockService, StreamName, Ttl, stores::RedisLockService, testkit::Contract};
use rustix::process::Signal;
use tokio::time::sleep;

use self::support::{acquire, renew};
use crate::{
    LIMIT, Redis, call, eventually, hour, instance,
    network::{Network, keeps_its_lock_after_a_late_release},
    orders,
};

fn locks_in(server: &Redis) -> RedisLockService {
    RedisLockService::new(&server.url()).unwrap()
}

/// `scheme` may also be that of a cluster or of Sentinel.
fn locks_over_tcp(server: &Redis, scheme: &str, path: &str) -> RedisLockService {
    RedisLockService::new(&format!("{scheme}://127.0.0.1:{}{path}", server.port)).unwrap()
}

/// Whether a command reports that Redis has not answered in time.
pub(crate) fn has_timed_out(output: &leasewarden_harness::Output) -> bool {
    let text = output.to_string();
    text.contains("did not answer within")
}

/// Starts `status --watch`, and waits for its first listing. From then on, it retries by itself.
#[cfg(all(feature = "cli", target_os = "linux"))]
pub(crate) async fn start_watch(command: &mut std::process::Command) -> leasewarden_harness::Process {
    let start = async || {
        let mut watch = leasewarden_harness::Process::start(command);
        eventually("it lists the locks", async || {
            !watch.stdout().is_empty() || !watch.is_running()
        })
        .await;
        if watch.is_running() {
            Ok(watch)
        } else {
            Err(watch.output().await)
        }
    };
    let started = leasewarden_harness::resend_after_standstill(start, |started| {
        started.as_ref().is_err_and(has_timed_out)
    });
    started.await.unwrap()
}

/// A counter of a command in `INFO commandstats`, such as `calls`.
#[cfg(all(feature = "cli", target_os = "linux"))]
pub(crate) async fn statistic(server: &Redis, command: &str, counter: &str) -> u64 {
    let info: redis::InfoDict = server.ask(&["INFO", "commandstats"]).await;
    info.get::<String>(&format!("cmdstat_{command}"))
        .map_or(0, |line| {
            let mut counters = line.split(',').filter_map(|field| field.split_once('='));
            counters
                .find(|(name, _)| *name == counter)
                .unwrap()
                .1
                .parse()
                .unwrap()
        })
}

async fn keeps_the_contract(server: Redis, scheme: &'static str) {
    let locks = || locks_over_tcp(&server, scheme, "");
    let client = redis::Client::open(server.url()).unwrap();
    let delete = move |stream: StreamName| {
        let client = client.clone();
        async move {
            let config = redis::AsyncConnectionConfig::new()
                .set_connection_timeout(Some(LIMIT))
                .set_response_timeout(Some(LIMIT));
            let mut connection = client
                .get_multiplexed_async_connection_with_config(&config)
                .await
                .unwrap();
            let mut delete = redis::cmd("DEL");
            delete.arg(format!("fw:lock:{stream}"));
            assert_eq!(delete.query_async::<i64>(&mut connection).await.unwrap(), 1);
        }
    };
    let report = Contract::new(locks(), locks()).delete(delete).run().await;
    report.assert_all_passed();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_keeps_the_contract() {
    let server = Redis::start("").await;
    keeps_the_contract(server, "redis").await;
}

/// A node of a cluster that has met `others`. It takes no stall for a failure.
async fn cluster_node(program: &str, others: &[Redis]) -> Redis {
    let config = "cluster-enabled yes\ncluster-node-timeout 600000\ncluster-replica-validity-factor 0\ncluster-allow-replica-migration no";
    let node = Redis::start_program(program, config).await;
    let epoch = (others.len() + 1).to_string();
    node.ask::<()>(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch]).await;
    for other in others {
        let [_, bus]: [String; 2] = other.ask(&["CONFIG", "GET", "cluster-port"]).await;
        node.ask::<()>(&["CLUSTER", "MEET", "127.0.0.1", &other.port.to_string(), &bus])
            .await;
    }
    node
}

/// Masters that share the slots of a cluster evenly.
pub(crate) async fn cluster<const MASTERS: usize>() -> [Redis; MASTERS] {
    cluster_of("redis-server").await
}

async fn cluster_of<const MASTERS: usize>(program: &str) -> [Redis; MASTERS] {
    let mut masters = Vec::new();
    for number in 0..MASTERS {
        let master = cluster_node(program, &masters).await;
        let [first, end] = [number, number + 1].map(|number| number * 16384 / MASTERS);
        let [first, last] = [first, end - 1].map(|slot| slot.to_string());
        master
            .ask::<()>(&["CLUSTER", "ADDSLOTSRANGE", &first, &last])
            .await;
        masters.push(master);
    }
    for master in &masters {
        cluster_starts(master).await;
    }
    masters.try_into().ok().unwrap()
}

async fn cluster_starts(node: &Redis) {
    eventually("the cluster starts", async || {
        let info: String = node.ask(&["CLUSTER", "INFO"]).await;
        info.contains("cluster_state:ok")
    })
    .await;
}

#[tokio::test]
async fn a_lock_survives_that_its_slot_moves_to_another_master() {
    let masters = cluster::<2>().await;
    let locks = locks_over_tcp(&masters[0], "redis+cluster", "");
    let first = acquire(&locks, "orders", "a").await.unwrap();

    let slot: usize = masters[0].ask(&["CLUSTER", "KEYSLOT", "fw:lock:orders"]).await;
    let [from, to] = if slot < 8192 { [0, 1] } else { [1, 0] }.map(|number| &masters[number]);
    let (slot, port) = (slot.to_string(), to.port.to_string());
    let [from_id, to_id]: [String; 2] = [
        from.ask(&["CLUSTER", "MYID"]).await,
        to.ask(&["CLUSTER", "MYID"]).await,
    ];
    let set_slot = async |server: &Redis, state: &str, id: &str| {
        server.ask::<()>(&["CLUSTER", "SETSLOT", &slot, state, id]).await;
    };
    set_slot(to, "IMPORTING", &from_id).await;
    set_slot(from, "MIGRATING", &to_id).await;
    let keys = ["KEYS", "fw:lock:orders", "{fw:lock:orders}:token"];
    let migrate = ["MIGRATE", "127.0.0.1", &port, "", "0", "3600000"];
    from.ask::<()>(&[&migrate[..], &keys].concat()).await;
    let renewed = renew(&locks, "orders", "a").await.unwrap();
    assert_eq!(renewed.token, first.token);
    for server in [to, from] {
        set_slot(server, "NODE", &to_id).await;
    }

    let renewed = renew(&locks, "orders", "a").await.unwrap();
    assert_eq!(renewed.token, first.token);
    let refused = acquire(&locks, "orders", "b").await;
    assert!(matches!(refused, Err(LockError::Held { holder, .. }) if holder == "a"));
}

#[tokio::test]
async fn an_evicted_record_does_not_free_the_lock() {
    let server = Redis::start("").await;
    let locks = locks_in(&server);
    let first = acquire(&locks, "orders", "a").await.unwrap();
    assert_eq!(server.ask::<i64>(&["DEL", "fw:lock:orders"]).await, 1);
    let refused = acquire(&locks, "orders", "b").await;
    assert!(matches!(refused, Err(LockError::Held { holder, .. }) if holder == "a"));
    // Its next renewal writes the record again.
    let renewed = renew(&locks, "orders", "a").await.unwrap();
    assert_eq!(renewed.token, first.token);
    assert_eq!(
        server
            .ask::<String>(&["HGET", "fw:lock:orders", "instanceId"])
            .await,
        "a"
    );
}

#[tokio::test]
async fn an_instance_of_flowwarden_may_have_the_id_of_a_former_holder() {
    let server = Redis::start("").await;
    let locks = locks_in(&server);
    let ttl = Ttl::new(Duration::from_millis(1)).unwrap();
    call(async || locks.try_acquire(&orders(), &instance("a"), ttl).await)
        .await
        .unwrap();
    eventually("it expires", async || {
        !server.ask::<bool>(&["EXISTS", "fw:lock:orders"]).await
    })
    .await;
    let written: i64 = server
        .ask(&[
            "HSET",
            "fw:lock:orders",
            "instanceId",
            "a",
            "expiresAt",
            "9999999999999",
        ])
        .await;
    assert_eq!(written, 2);
    let refused = acquire(&locks, "orders", "b").await;
    assert!(
        matches!(&refused, Err(LockError::Held { holder, .. }) if holder == "a"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_late_release_does_not_free_a_lock_that_was_acquired_again() {
    let server = Redis::start("").await;
    let network = Network::to(server.port).await;
    let url = format!("redis://127.0.0.1:{}", network.port);
    keeps_its_lock_after_a_late_release(&RedisLockService::new(&url).unwrap(), &network).await;
}

#[tokio::test]
async fn a_late_acquisition_does_not_lock_what_was_released() {
    let server = Redis::start("").await;
    let network = Network::to(server.port).await;
    let locks = RedisLockService::new(&format!("redis://127.0.0.1:{}", network.port)).unwrap();
    assert_eq!(call(async || locks.lock_state(&orders()).await).await, Ok(None)); // connects
    let late = network.delay(&orders());
    let acquired = locks.try_acquire(&orders(), &instance("a"), hour()).await;
    assert!(matches!(acquired, Err(LockError::Unknown(_))), "{acquired:?}");
    eventually("a new connection works", async || {
        locks.release(&orders(), &instance("a")).await
    })
    .await;
    late.send_replace(true);
    for _ in 0..20 {
        assert_eq!(call(async || locks.lock_state(&orders()).await).await, Ok(None));
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_server_that_may_evict_tokens_is_refused() {
    let server = Redis::start("maxmemory-policy allkeys-lru").await;
    let refused = acquire(&locks_in(&server), "orders", "a").await;
    assert!(matches!(refused, Err(LockError::ActionRequired(why)) if why.contains("maxmemory-policy")));
}

#[tokio::test]
async fn without_a_usable_answer_nobody_knows_who_holds_the_lock() {
    let server = Redis::start("").await;
    let (locks, a) = (locks_in(&server), instance("a"));
    let is_unknown = |answer| matches!(answer, Err(LockError::Unknown(_)));
    acquire(&locks, "orders", "a").await.unwrap();

    server.signal(Signal::STOP);
    assert!(is_unknown(locks.renew(&orders(), &a, hour()).await), "it hangs");
    server.signal(Signal::CONT);
    renew(&locks, "orders", "a").await.unwrap();

    // As after a failover.
    server.ask::<()>(&["REPLICAOF", "127.0.0.1", "1"]).await;
    assert!(
        is_unknown(locks.renew(&orders(), &a, hour()).await),
        "it is a replica"
    );
    server.ask::<()>(&["REPLICAOF", "NO", "ONE"]).await;
    renew(&locks, "orders", "a").await.unwrap();
}
