//! Work that is stopped, and requests that are under way at that time.

use std::future::pending;

use leasewarden::{
    Leadership,
    election::{DeploymentMode, LeaderElectionCoordinator, Role, StreamStatus, WorkEnd},
};
use leasewarden_faultproxy::{Fault, Match};
use tokio::sync::watch;

use crate::support::{LIMIT, Namespace, Replica, STEADY_TTL, eventually, is_conflict};

#[tokio::test]
async fn scenario_10_the_lock_is_renewed_until_the_work_ends_and_released_after_it() {
    let ns = Namespace::new("drains").await;
    let replica = Replica::new(ns.locks(), "a", STEADY_TTL);
    let leadership = replica.leads().await;
    let (work, token) = (leadership.clone(), leadership.token());
    let standby = Replica::new(ns.locks(), "b", STEADY_TTL).stands_by().await;
    let released = tokio::spawn(leadership.release());
    work.stop_requested().await;
    // For longer than a TTL.
    replica.renews(4).await;
    assert!(work.is_valid() && standby.is_waiting() && !released.is_finished());
    drop(work);
    released.await.unwrap();
    assert!(standby.leads().await.token() > token);
}

/// A coordinator that has started the stream `orders` with this work.
fn started<F>(
    replica: &Replica,
    work: impl Fn(Leadership) -> F + Send + Sync + 'static,
) -> LeaderElectionCoordinator
where
    F: Future<Output = ()> + Send + 'static,
{
    let coordinator = LeaderElectionCoordinator::new(replica.elector.clone());
    coordinator
        .register("orders", DeploymentMode::SingleLeader, work)
        .unwrap();
    coordinator.start_all().unwrap();
    coordinator
}

async fn status(
    coordinator: &LeaderElectionCoordinator,
    such: impl Fn(&StreamStatus) -> bool,
) -> StreamStatus {
    let mut status = coordinator.watch("orders").unwrap();
    let such = tokio::time::timeout(LIMIT, status.wait_for(such)).await;
    such.expect("the status changes").unwrap().clone()
}

#[tokio::test]
async fn scenario_13_work_that_returns_or_panics_releases_at_once_and_competes_again() {
    for panics in [false, true] {
        let ns = Namespace::new("ends").await;
        let (end, ended) = watch::channel(false);
        // The test is over long before this TTL.
        let replica = Replica::new(ns.locks(), "a", 600);
        let coordinator = started(&replica, move |_leadership| {
            let mut ended = ended.clone();
            async move {
                let _ = ended.wait_for(|ended| *ended).await;
                assert!(!panics, "on purpose");
            }
        });
        status(&coordinator, |status| status.role == Role::Leader).await;
        let standby = Replica::new(ns.locks(), "b", 600).stands_by().await;
        end.send_replace(true);
        // It keeps the lock, so that the coordinator remains a standby.
        let _successor = standby.leads().await;
        let status = status(&coordinator, |status| status.role == Role::Standby).await;
        let panicked = WorkEnd::Panicked("on purpose".to_owned());
        assert_eq!(
            status.last_end,
            Some(if panics { panicked } else { WorkEnd::Returned })
        );
        coordinator.shutdown(LIMIT).await.unwrap();
    }
}

#[tokio::test]
async fn scenario_20_a_stop_or_shutdown_while_an_acquisition_is_under_way_leaves_nothing_behind() {
    for (applied, shutdown) in [(true, false), (false, false), (true, true), (false, true)] {
        let ns = Namespace::new("under-way").await;
        let proxy = ns.proxy();
        let fault = if applied { Fault::HoldReply } else { Fault::Hold };
        let held = proxy.rule(Match::put(ns.path("orders")).nth(1), fault);
        let replica = Replica::new(ns.locks_behind(&proxy), "a", 600);
        let coordinator = started(&replica, |_| async { panic!("it never leads") });
        held.wait_fired(1, LIMIT).await.unwrap();
        assert_eq!(ns.is_free("orders").await, !applied);
        if shutdown {
            coordinator.shutdown(LIMIT).await.unwrap();
        } else {
            coordinator.stop("orders").await.unwrap();
        }
        assert!(
            ns.is_free("orders").await,
            "applied: {applied}, shutdown: {shutdown}"
        );
        held.release();
        if !applied {
            eventually("the late write was refused", async || {
                proxy.count(is_conflict) >= 1
            })
            .await;
        }
        assert!(ns.is_free("orders").await);
        let status = coordinator.status("orders").unwrap();
        assert_eq!((status.role, status.last_end), (Role::Stopped, None));
        assert_eq!(coordinator.start("orders").is_err(), shutdown);
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn scenario_10_work_that_does_not_end_is_cut_off_at_the_deadline_and_frees_nothing_later() {
        let ns = Namespace::new("cut-off").await;
        let proxy = ns.proxy();
        let leadership = Replica::new(ns.locks_behind(&proxy), "a", STEADY_TTL)
            .leads()
            .await;
        let standby = Replica::new(ns.locks(), "b", 600).stands_by().await;
        proxy.cut_all();
        let lost = leadership.run(pending::<()>()).await.unwrap_err();
        assert!(lost.last_error.is_some(), "{lost}");
        let winner = standby.succeeds(&leadership).await;
        proxy.restore();
        leadership.release().await;
        assert_eq!(
            ns.lease("orders").await["spec"]["holderIdentity"],
            winner.instance()
        );
    }

    #[tokio::test]
    async fn scenario_20_a_late_release_or_renewal_leaves_the_next_leadership_alone() {
        let renewal = r#""holderIdentity":"a"#;
        // In an annotation, which is JSON in a JSON string.
        let release = r#"\"released\":true"#;
        for body in [renewal, release] {
            let ns = Namespace::new("late").await;
            let proxy = ns.proxy();
            let replica = Replica::new(ns.locks_behind(&proxy), "a", STEADY_TTL);
            let first = replica.leads().await;
            let held = proxy.rule(Match::put(ns.path("orders")).body(body).nth(1), Fault::Hold);
            if body == renewal {
                held.wait_fired(1, LIMIT).await.unwrap();
            }
            let token = first.token();
            first.release().await;
            assert_eq!(held.fired(), 1, "{body}");
            let second = replica.leads().await;
            assert!(second.token() > token);
            held.release();
            eventually("the late write was refused", async || {
                proxy.count(is_conflict) >= 1
            })
            .await;
            replica.renews(1).await;
            assert!(second.is_valid());
        }
    }
}
