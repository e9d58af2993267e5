//! Many contenders at once.

use std::time::Duration;

use futures_util::future::join_all;
use leasewarden_faultproxy::{Fault, Match, Rule, Seen, StatusCode};
use tokio::task::JoinSet;

use crate::support::{
    LIMIT, Namespace, Replica, Standby, acquire, eventually, granted, is_conflict, is_lock_watch, is_watch,
    is_write, secs,
};

#[tokio::test]
async fn scenario_15_of_two_that_take_over_the_same_expired_lease_one_wins() {
    let ns = Namespace::new("same-read").await;
    granted(&ns.locks(), "orders", "dead", secs(3)).await;
    let proxies = [ns.proxy(), ns.proxy()];
    // Hold both writes until both were sent.
    let writes = proxies
        .each_ref()
        .map(|proxy| proxy.rule(Match::put(ns.path("orders")), Fault::Hold));
    let standbys = proxies
        .each_ref()
        .map(|proxy| Replica::new(ns.locks_behind(proxy), "b", 600).competes());
    for write in &writes {
        write.wait_fired(1, LIMIT).await.unwrap();
    }
    writes.iter().for_each(Rule::release);
    eventually("one of them lost", async || {
        proxies.iter().any(|proxy| proxy.count(is_conflict) > 0)
    })
    .await;
    one_leads(&standbys).await;
}

async fn one_leads(standbys: &[Standby]) {
    let leaders = || standbys.iter().filter(|standby| !standby.is_waiting()).count();
    eventually("one leads", async || leaders() > 0).await;
    // A second leader would appear at once.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(leaders(), 1);
}

#[tokio::test]
async fn scenario_16_of_many_that_create_the_same_lease_one_wins() {
    const MANY: usize = 8;
    let ns = Namespace::new("race").await;
    let (mut proxies, mut asked) = (Vec::new(), JoinSet::new());
    for n in 0..MANY {
        let proxy = ns.proxy();
        let creation = proxy.rule(Match::post("/leases"), Fault::Hold);
        let locks = ns.locks_behind(&proxy);
        asked.spawn(async move {
            acquire(&locks, "orders", &format!("c{n}"), secs(600))
                .await
                .is_ok()
        });
        proxies.push((proxy, creation));
    }
    // Hold all creations until everybody has sent one.
    for (_, creation) in &proxies {
        creation.wait_fired(1, LIMIT).await.unwrap();
    }
    assert_eq!(ns.lease_if_any("orders").await, None);
    proxies.iter().for_each(|(_, creation)| creation.release());
    let won = asked.join_all().await;
    assert_eq!(won.iter().filter(|won| **won).count(), 1, "{won:?}");
    let created = |seen: &Seen| seen.method == "POST" && seen.status() == Some(StatusCode::CREATED);
    let created: usize = proxies.iter().map(|(proxy, _)| proxy.count(created)).sum();
    assert_eq!(created, 1);
}

#[tokio::test]
async fn scenario_24_of_forty_replicas_that_start_at_once_one_leads_and_the_others_send_nothing() {
    let ns = Namespace::new("forty-start").await;
    let proxy = ns.proxy();
    let replica = |n| Replica::new(ns.locks_behind(&proxy), &format!("candidate-{n}"), 600);
    let replicas: Vec<_> = (0..40).map(replica).collect();
    let standbys: Vec<_> = replicas.iter().map(Replica::competes).collect();
    one_leads(&standbys).await;
    let refused = replicas
        .iter()
        .zip(&standbys)
        .filter(|(_, standby)| standby.is_waiting());
    join_all(refused.map(|(replica, _)| replica.was_refused())).await;
    // Each may have tried once to create the Lease, and once to acquire it.
    let writes = proxy.count(is_write);
    assert!(writes <= 80, "{writes} writes");
    eventually("all have listed the Lease", async || {
        proxy.count(is_lock_watch) >= 40
    })
    .await;
    proxy.forget_seen();
    // From now on, the standbys must send nothing.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let sent = proxy.count(|seen| !is_watch(seen));
    assert_eq!(sent, 0, "{:?}", proxy.seen());
}
