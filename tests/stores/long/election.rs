//! Two processes with an `Election` go through a cut-off, a freeze, a pause, a transfer and a shutdown. The test program starts itself again
//! for each.

use std::{cell::Cell, env, future::poll_fn, pin::pin, process::Command, sync::Arc, time::Duration};

use leasewarden::{
    Election, LeaderElector, LeaseLockService, LockService, Ttl, cluster, stores::RedisLockService,
};
use leasewarden_harness::{Namespace, Process, Signal, is_stopped, now, this_test};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use crate::{LIMIT, Redis, eventually, network::Network};

/// Makes this process a replica. It has the URL of Redis, or the namespace of the Lease.
const REPLICA: &str = "LEASEWARDEN_TEST_ELECTION";
const STEP: Duration = Duration::from_millis(50);

/// A replica was allowed to act at some moment between `from` and `to`.
#[derive(Debug, Clone, Copy)]
struct Act {
    token: u64,
    from: u64,
    to: u64,
}

async fn replica(store: &str) {
    let locks: Arc<dyn LockService> = if store.starts_with("redis") {
        Arc::new(RedisLockService::new(store).unwrap())
    } else {
        let builder = LeaseLockService::builder(cluster::config().await.unwrap());
        Arc::new(builder.namespace(store).build().unwrap())
    };
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let elector = LeaderElector::new(locks).ttl(Ttl::from_secs(9).unwrap());
    let election = elector.campaign("orders").unwrap();
    let resign = async {
        terminate.recv().await;
        election.resign(LIMIT).await.unwrap();
    };
    tokio::select! {
        () = resign => {}
        _ = async { tokio::join!(asks(&election), runs(&election), shows(&election)) } => {}
    }
}

async fn asks(election: &Election) {
    loop {
        // In this order, so that only `is_leader` decides.
        let token = election.leadership().and_then(|leadership| leadership.token());
        sleep(STEP).await;
        let from = now();
        if let Some(token) = token.filter(|_| election.is_leader()) {
            println!("act {} {from} {}", token.get(), now());
        }
    }
}

async fn runs(election: &Election) {
    let polled = Cell::new(0);
    loop {
        let mut run = pin!(election.if_leader(|| async {
            let leadership = election.leadership()?;
            let (token, mut last_steps) = (leadership.token()?.get(), 0);
            println!("began {token}");
            while last_steps < 10 {
                println!("act {token} {} {}", polled.get(), now());
                last_steps += u32::from(leadership.is_stop_requested());
                sleep(STEP).await;
            }
            println!("finished {token}");
            Some(())
        }));
        poll_fn(|context| {
            polled.set(now());
            run.as_mut().poll(context)
        })
        .await;
        sleep(STEP).await;
    }
}

async fn shows(election: &Election) {
    let mut leader = election.leader();
    loop {
        println!("leader {:?}", *leader.borrow_and_update());
        leader.changed().await.unwrap();
    }
}

fn start(name: &str, store: &str) -> Command {
    let mut replica = this_test();
    replica.env(REPLICA, store).env("POD_NAME", name);
    replica
}

/// The rest of each complete line that has `word`.
fn lines(replica: &Process, word: &str) -> Vec<String> {
    let output = replica.stdout();
    let rest = |line: &str| Some(line.strip_suffix('\n')?.split_once(word)?.1.to_owned());
    output.split_inclusive('\n').filter_map(rest).collect()
}

fn acts(replicas: &[Process]) -> Vec<Act> {
    let act = |line: String| {
        let numbers: Vec<u64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
        let [token, from, to] = numbers[..] else {
            panic!("{line}")
        };
        Act { token, from, to }
    };
    replicas
        .iter()
        .flat_map(|replica| lines(replica, "act "))
        .map(act)
        .collect()
}

/// Waits until work has begun with a higher token. Returns its replica, and its token.
async fn next_leader(replicas: &[Process], after: u64) -> (usize, u64) {
    eventually(("a leader after", after), async || {
        let token = |n: usize| Some((n, lines(&replicas[n], "began ").last()?.parse().unwrap()));
        (0..replicas.len())
            .filter_map(token)
            .find(|(_, token)| *token > after)
    })
    .await
}

async fn shows_leader(replica: &Process, leader: &str) {
    eventually(leader, async || {
        lines(replica, "leader ")
            .last()
            .is_some_and(|shown| shown == leader)
    })
    .await;
}

async fn finishes(replica: &Process, token: u64) {
    eventually(("it finishes", token), async || {
        lines(replica, "finished ").contains(&token.to_string())
    })
    .await;
}

async fn scenario(mut a: Command, mut b: Command, admin: LeaderElector, cut_off_a: impl Fn(bool)) {
    let mut replicas = vec![Process::start(&mut a)];
    let (_, token) = next_leader(&replicas, 0).await;
    replicas.push(Process::start(&mut b));
    shows_leader(&replicas[1], "Other(\"a\")").await;

    cut_off_a(true);
    let (leader, token) = next_leader(&replicas, token).await;
    assert_eq!(leader, 1);
    shows_leader(&replicas[0], "Unknown").await;
    cut_off_a(false);
    shows_leader(&replicas[0], "Other(\"b\")").await;

    replicas[1].signal(Signal::STOP);
    eventually("it stands still", async || is_stopped(replicas[1].id())).await;
    let (_, token) = next_leader(&replicas, token).await;
    replicas[1].signal(Signal::CONT);
    shows_leader(&replicas[1], "Other(\"a\")").await;
    assert!(
        replicas
            .iter()
            .all(|replica| lines(replica, "finished ").is_empty())
    );

    admin.pause("orders", "test", None, LIMIT).await.unwrap();
    let paused = now();
    finishes(&replicas[0], token).await;
    for replica in &replicas {
        shows_leader(replica, "Unknown").await;
    }
    let resumed = now();
    admin.resume("orders").await.unwrap();
    let (leader, token) = next_leader(&replicas, token).await;

    admin.transfer("orders", None, LIMIT).await.unwrap();
    finishes(&replicas[leader], token).await;
    let (leader, token) = next_leader(&replicas, token).await;

    assert!(replicas[leader].ends_after(Signal::TERM).await.success());
    finishes(&replicas[leader], token).await;
    next_leader(&replicas, token).await;

    let acts = acts(&replicas);
    for act in &acts {
        assert!(act.from < paused || act.to > resumed, "{act:?} in the pause");
        let overlaps = |next: &&Act| next.token > act.token && next.to < act.from;
        assert!(
            acts.iter().find(overlaps).is_none(),
            "{act:?} after a later leader"
        );
    }
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases() {
        if let Ok(store) = env::var(REPLICA) {
            return replica(&store).await;
        }
        let mut ns = Namespace::new("election").await;
        let [mut a, mut b] = ["a", "b"].map(|name| start(name, ns.name()));
        b.env("KUBECONFIG", &ns.kubeconfig);
        let proxy = ns.behind_proxy();
        a.env("KUBECONFIG", &ns.kubeconfig);
        let cut_off = |is_cut| if is_cut { proxy.cut_all() } else { proxy.restore() };
        scenario(a, b, LeaderElector::new(ns.locks()), cut_off).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn on_redis() {
        if let Ok(store) = env::var(REPLICA) {
            return replica(&store).await;
        }
        let server = Redis::start("").await;
        let network = Network::to(server.port).await;
        let a = start("a", &format!("redis://127.0.0.1:{}", network.port));
        let b = start("b", &server.url());
        let admin = LeaderElector::new(RedisLockService::new(&server.url()).unwrap());
        scenario(a, b, admin, |is_cut| network.cut_off(is_cut)).await;
    }
}
