//! An election needs few requests and notices changes at once, and dropped calls leave nothing behind.

use std::{sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream::FuturesUnordered,
};
use leasewarden::{
    LockError, LockService,
    election::{ElectionEvent, Leader},
    lock::NotHeld,
};
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match, StatusCode};
use serde_json::json;
use tokio::time;

use crate::support::{
    LIMIT, Namespace, Replica, STEADY_TTL, Store, acquire, eventually, granted, instance, is_lock_watch,
    is_watch, is_write, refused_by, release, secs, stream, within,
};

/// A TTL that is longer than any test. If a test had to wait for it, it would fail.
const HOUR: u64 = 3600;

fn requests(proxy: &FaultProxy) -> usize {
    proxy.count(|seen| !is_watch(seen))
}

#[tokio::test]
async fn a_standby_knows_who_leads_without_a_request() {
    let ns = Namespace::new("who").await;
    let proxy = ns.proxy();
    granted(&ns.locks(), "orders", "pod-a_1f0c", secs(HOUR)).await;
    let standby = Replica::new(ns.locks_behind(&proxy), "b", HOUR);
    let election = standby.elector.campaign("orders").unwrap();
    let shows = async |name: &str| {
        let (mut leader, expected) = (election.leader(), Leader::Other(name.to_owned()));
        within(name, leader.wait_for(|leader| *leader == expected))
            .await
            .unwrap();
    };
    let becomes = async |name: &str| {
        let spec = json!({"spec": {"holderIdentity": name}});
        ns.patch("orders", spec).await;
        shows(name).await;
    };
    shows("pod-a").await;
    standby.was_refused().await;
    // After this, the watch is known to work.
    becomes("pod-c").await;
    let asks_for_the_lease = || proxy.count(|seen| seen.path.contains("/leases/orders"));
    let before = asks_for_the_lease();
    for n in 0..20 {
        becomes(&format!("pod-{n}")).await;
    }
    assert_eq!(asks_for_the_lease(), before, "{:?}", proxy.seen());
}

#[tokio::test]
async fn a_standby_that_has_lost_races_no_longer_backs_off_if_the_same_replica_keeps_winning() {
    let ns = Namespace::new("same-winner").await;
    let proxy = ns.proxy();
    let [winner, loser] = [ns.locks(), ns.locks_behind(&proxy)];
    let conflict = Fault::Respond(Canned::status(StatusCode::CONFLICT, "Conflict"));
    let _lost_races = proxy.rule(Match::put(ns.path("orders")), conflict);
    assert!(acquire(&loser, "orders", "loser", secs(HOUR)).await.is_err());

    let orders = &stream("orders");
    let loser_id = instance("loser");
    let mut is_at_once = false;
    for _ in 0..4 {
        let id = leasewarden::InstanceId::unique("winner").unwrap();
        granted(&winner, "orders", id.as_str(), secs(HOUR)).await;
        loser.lock_state(orders).await.unwrap();
        let mut turn = loser.changed(orders, &loser_id, false);
        assert!(futures_util::poll!(&mut turn).is_pending());
        release(&winner, "orders", id.as_str()).await;
        loser.lock_state(orders).await.unwrap();
        is_at_once = futures_util::poll!(&mut turn).is_ready();
    }
    assert!(is_at_once);
}

#[tokio::test]
async fn a_leader_notices_at_once_that_its_lease_was_deleted() {
    let ns = Namespace::new("hears").await;
    let leadership = Replica::new(ns.locks(), "a", HOUR).leads().await;
    ns.delete("orders").await;
    let lost = time::timeout(LIMIT, leadership.lost()).await;
    assert_eq!(
        lost.expect("the leader notices").reason,
        LockError::NotHeld(NotHeld::Deleted)
    );
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn two_thousand_dropped_calls_of_lead_leave_no_overlap_and_no_lock_behind() {
        const PROCESSES: u64 = 4;
        let (ns, store) = (Namespace::new("dropped-calls").await, Arc::<Store>::default());
        let mut processes = tokio::task::JoinSet::new();
        for process in 0..PROCESSES {
            let replica = Replica::new(ns.locks(), &format!("process-{process}"), HOUR);
            let store = Arc::clone(&store);
            processes.spawn(async move {
                for call in 0..2000 / PROCESSES {
                    if call % 20 == 0 {
                        // However busy the machine is, some lead before they are dropped.
                        assert!(store.write(&replica.leads().await));
                        continue;
                    }
                    let (elector, store) = (replica.elector.clone(), Arc::clone(&store));
                    let task = tokio::spawn(async move {
                        let leadership = elector.lead("orders").await.unwrap();
                        while store.write(&leadership) {
                            time::sleep(Duration::from_millis(1)).await;
                        }
                    });
                    // Drop each call at a different time, up to 20 ms after its start.
                    let micros = (call * PROCESSES + process) * 7919 % 20_000;
                    time::sleep(Duration::from_micros(micros)).await;
                    task.abort();
                }
            });
        }
        processes.join_all().await;
        let last = Replica::new(ns.locks(), "last", HOUR).leads().await;
        assert!(store.write(&last));
        last.release().await;
        assert!(ns.is_free("orders").await);
    }

    #[tokio::test]
    async fn an_idle_standby_sends_nothing_and_a_renewal_is_one_request() {
        let ns = Namespace::new("idle").await;
        let (of_leader, of_standby) = (ns.proxy(), ns.proxy());
        let leader = Replica::new(ns.locks_behind(&of_leader), "a", STEADY_TTL);
        let leadership = leader.leads().await;
        let standby = Replica::new(ns.locks_behind(&of_standby), "b", HOUR)
            .stands_by()
            .await;
        eventually("both have listed the Leases, and watch them", async || {
            of_leader.count(is_lock_watch) > 0 && of_standby.count(is_lock_watch) > 0
        })
        .await;
        leader.renews(1).await;
        let before = requests(&of_leader);
        of_standby.forget_seen();
        // For longer than a TTL.
        leader.renews(5).await;
        let sent = requests(&of_leader) - before;
        // A slow renewal is sent up to twice more, and then needs a read to learn which copy was applied.
        let slow = leader.told(
            |event| matches!(event, ElectionEvent::Request { duration, .. } if duration.as_secs() >= 1),
        );
        assert!(sent <= 6 + 3 * slow, "{:?}", of_leader.seen());
        // The acquisition and six renewals. This counts from the start, because `before` may include a renewal that was still in flight.
        assert!(
            of_leader.count(|seen| seen.method == "PUT") >= 7,
            "{:?}",
            of_leader.seen()
        );
        assert_eq!(requests(&of_standby), 0, "{:?}", of_standby.seen());

        // It is the only standby, so it writes at once, based on the version that the watch brought.
        leadership.release().await;
        let _leadership = standby.leads().await;
        assert_eq!(requests(&of_standby), 1, "{:?}", of_standby.seen());
    }

    #[tokio::test]
    async fn a_release_before_forty_standbys_that_have_lost_races_causes_a_handful_of_writes() {
        /// How long it takes until the others know the winner. The test pauses its clock, so the speed of the machine does not matter.
        const RACE: Duration = Duration::from_millis(10);
        let ns = Namespace::new("forty").await;
        let (leader, orders, ttl) = (ns.locks(), &stream("orders"), secs(HOUR));
        granted(&leader, "orders", "leader", ttl).await;
        release(&leader, "orders", "leader").await;
        // One proxy counts for all. Each standby has connections of its own.
        let proxy = ns.proxy();
        let standby = |n| (ns.locks_behind(&proxy), format!("standby-{n}"));
        let standbys: Vec<_> = (0..40).map(standby).collect();
        let all_read = async || {
            try_join_all(standbys.iter().map(|(locks, _)| locks.lock_state(orders)))
                .await
                .unwrap();
        };

        let conflict = Fault::Respond(Canned::status(StatusCode::CONFLICT, "Conflict"));
        let lost_races = proxy.rule(Match::put(ns.path("orders")), conflict);
        join_all(
            standbys
                .iter()
                .map(|(locks, id)| acquire(locks, "orders", id, ttl)),
        )
        .await;
        lost_races.remove();
        granted(&leader, "orders", "leader", ttl).await;
        join_all(
            standbys
                .iter()
                .map(|(locks, id)| refused_by(locks, "orders", id, ttl)),
        )
        .await;
        let mut waiting = FuturesUnordered::new();
        for (locks, id) in &standbys {
            let mut turn = Box::pin(async move {
                locks.changed(orders, &instance(id), false).await;
                (locks, id)
            });
            assert!(futures_util::poll!(&mut turn).is_pending());
            waiting.push(turn);
        }

        proxy.forget_seen();
        release(&leader, "orders", "leader").await;
        all_read().await;
        time::pause();
        let mut racers = vec![waiting.next().await.unwrap()];
        racers.extend(
            waiting
                .by_ref()
                .take_until(time::sleep(RACE))
                .collect::<Vec<_>>()
                .await,
        );
        time::resume();
        let answers = join_all(racers.iter().map(|(locks, id)| acquire(locks, "orders", id, ttl))).await;
        assert_eq!(answers.iter().flatten().count(), 1, "{answers:?}");
        assert!(proxy.count(is_write) <= 8, "{:?}", proxy.seen());
        all_read().await;
        let late = time::timeout(Duration::from_secs(1), waiting.next()).await;
        assert!(late.is_err(), "a standby competes although it knows the winner");
    }

    #[tokio::test]
    async fn one_watch_serves_all_streams_of_a_process() {
        let ns = Namespace::new("one-watch").await;
        let proxy = ns.proxy();
        let locks = ns.locks_behind(&proxy);
        let mut leaderships = Vec::new();
        for n in 0..30 {
            leaderships.push(
                Replica::of(&format!("stream-{n}"), locks.clone(), "a", HOUR)
                    .leads()
                    .await,
            );
        }
        // The watches by name of the first few streams have ended. Only the one for the namespace selects both locks and notes.
        let watches = eventually("it watches the namespace", async || {
            Some(proxy.count(|seen| is_lock_watch(seen) && seen.path.contains("replica")))
                .filter(|count| *count > 0)
        })
        .await;
        assert!(proxy.count(is_watch) <= 6 * 3, "{:?}", proxy.seen());
        // The API server ends each watch after 40 s, and the process opens the next one.
        assert!((1..=3).contains(&watches), "{watches}");
    }

    #[tokio::test]
    async fn a_stream_whose_requests_are_not_answered_delays_no_other_streams_renewals() {
        let ns = Namespace::new("one-slow").await;
        let proxy = ns.proxy();
        let locks = ns.locks_behind(&proxy);
        let [slow, orders] =
            ["slow", "orders"].map(|stream| Replica::of(stream, locks.clone(), "a", STEADY_TTL));
        let (lost, kept) = (slow.leads().await, orders.leads().await);
        let held = proxy.rule(Match::any().path(ns.path("slow")), Fault::Hold);
        held.wait_fired(1, LIMIT).await.unwrap();
        orders.renews(3).await;
        lost.lost().await;
        assert!(kept.is_valid());
    }
}
