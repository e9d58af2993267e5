//! Watches that are cut or too old. The TTL is an hour, so a test would fail if a standby missed a release.

use std::time::Duration;

use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use serde_json::Value;

use crate::support::{
    LIMIT, LOCKS, Namespace, Replica, STEADY_TTL, compact, eventually, is_list, is_lock_watch,
};

const HOUR: u64 = 3600;

#[tokio::test]
async fn scenario_26_watches_that_are_cut_or_too_old_miss_no_release_and_cost_no_leadership() {
    let ns = Namespace::new("watches").await;
    let proxy = ns.proxy();
    let leadership = Replica::new(ns.locks_behind(&proxy), "a", HOUR).leads().await;
    let standby = Replica::new(ns.locks_behind(&proxy), "b", HOUR).stands_by().await;
    for too_old in [false, true, false, true] {
        let before = proxy.count(is_lock_watch);
        let gone = Fault::Respond(Canned::status(StatusCode::GONE, "Expired"));
        let rule = too_old.then(|| proxy.rule(Match::watch(LOCKS).times(2), gone));
        proxy.cut_connections();
        if let Some(rule) = rule {
            rule.wait_fired(2, LIMIT).await.unwrap();
        }
        eventually("both watch again", async || {
            proxy.count(is_lock_watch) >= before + 2
        })
        .await;
    }
    assert!(leadership.is_valid() && standby.is_waiting());
    proxy.cut_connections();
    leadership.release().await;
    drop(standby.leads().await);
}

#[tokio::test]
async fn scenario_26_watches_that_end_every_second_miss_no_release() {
    for (name, fault) in [("half-closed", Fault::HalfClose), ("short", Fault::ShortWatch(1))] {
        let ns = Namespace::new(name).await;
        let proxy = ns.proxy();
        let ended = proxy.rule(Match::watch(LOCKS), fault);
        let replicas = ["a", "b"].map(|id| Replica::new(ns.locks_behind(&proxy), id, HOUR));
        let mut leadership = replicas[0].leads().await;
        for n in 1..=4 {
            let standby = replicas[n % 2].stands_by().await;
            // Release at a different time in each round.
            ended.wait_fired(ended.fired() + 2, LIMIT).await.unwrap();
            tokio::time::sleep(Duration::from_millis(70 * n as u64)).await;
            leadership.release().await;
            leadership = standby.leads().await;
        }
        if name == "short" {
            assert_eq!(
                proxy.count(is_list),
                2,
                "each watch continues where the last one ended"
            );
        }
    }
}

mod own_cluster {
    use super::*;

    #[tokio::test]
    async fn scenario_26_a_watch_that_goes_on_from_before_a_compaction_misses_no_release() {
        // This control plane serves watches from etcd. The usual cache would still have the versions that a compaction removed.
        let plane = ControlPlane::builder()
            .without_controller_manager()
            .apiserver_arg("--watch-cache-sizes=leases.coordination.k8s.io#0")
            .start()
            .await
            .unwrap();
        let ns = Namespace::on(&plane, "compaction").await;
        let proxy = ns.proxy();
        let leader = Replica::new(ns.locks(), "a", STEADY_TTL);
        let leadership = leader.leads().await;
        // The server ends the standby's first watch. The next watch continues from there, but its request is held for a while.
        let ended = proxy.rule(Match::watch(LOCKS).nth(1), Fault::ShortWatch(1));
        let held = proxy.rule(Match::watch(LOCKS).nth(1), Fault::Hold);
        let standby = Replica::new(ns.locks_behind(&proxy), "b", STEADY_TTL)
            .stands_by()
            .await;
        held.wait_fired(1, LIMIT).await.unwrap();
        assert_eq!((ended.fired(), proxy.count(is_list)), (1, 1));

        leader.renews(2).await;
        let lease = ns.lease("orders").await;
        compact(&plane, lease["metadata"]["resourceVersion"].as_str().unwrap()).await;
        // The same watch, asked for by the test.
        let path = proxy.seen().into_iter().rfind(is_lock_watch).unwrap().path;
        let request = http::Request::get(path).body(Vec::new()).unwrap();
        let told = ns.client.request_text(request).await.unwrap();
        let told: Value = serde_json::from_str(&told).unwrap();
        assert_eq!(
            told["object"]["code"], 410,
            "what the standby asks for is gone: {told}"
        );
        held.release();
        eventually("it lists again", async || proxy.count(is_list) >= 2).await;
        assert!(leadership.is_valid() && standby.is_waiting());
        leadership.release().await;
        standby.leads().await.release().await;
        drop(ns);
        plane.stop().unwrap();
    }
}
