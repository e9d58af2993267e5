//! Outages of the API server.

use std::time::Duration;

use futures_util::future::select_all;
use leasewarden_controlplane::ControlPlane;

use crate::support::{Namespace, Replica, STEADY_TTL};

mod own_cluster {
    use super::*;

    #[tokio::test]
    async fn scenario_11_without_the_api_server_all_stop_in_time_and_one_leads_once_it_is_back() {
        let plane = ControlPlane::builder().without_controller_manager();
        let plane = plane.start().await.unwrap();
        let ns = Namespace::on(&plane, "outage").await;

        // The server is killed, and back within the TTL. No leadership is lost.
        let patient = Replica::of("patient", ns.locks(), "a", 120);
        let kept = patient.leads().await;
        plane.kill_apiserver().await.unwrap();
        plane.start_apiserver().await.unwrap();
        patient.renews(1).await;

        // The server is down for longer than the TTL.
        let replicas = ["a", "b"].map(|id| Replica::new(ns.locks(), id, STEADY_TTL));
        for fault in ["killed", "paused", "etcd paused"] {
            let first = replicas[0].leads().await;
            let standby = replicas[1].stands_by().await;
            match fault {
                "killed" => plane.kill_apiserver().await.unwrap(),
                "paused" => plane.pause_apiserver().await.unwrap(),
                _ => plane.pause_etcd().await.unwrap(),
            }
            first.lost().await;
            let again = replicas[0].competes();
            // A tenth of the TTL after the loss, the lock has expired for everybody.
            tokio::time::sleep(Duration::from_secs(STEADY_TTL) / 2).await;
            assert!(standby.is_waiting() && again.is_waiting(), "{fault}");
            match fault {
                "killed" => plane.start_apiserver().await.unwrap(),
                "paused" => plane.resume_apiserver().await.unwrap(),
                _ => plane.resume_etcd().await.unwrap(),
            }
            let both = [standby, again].map(|standby| Box::pin(standby.leads()));
            let (second, _, other) = select_all(both).await;
            assert!(second.token() > first.token(), "{fault}");
            // The other replica stands by, and leads after the release.
            second.release().await;
            for other in other {
                other.await.release().await;
            }
        }
        assert!(kept.is_valid());
        kept.release().await;
        drop(ns);
        plane.stop().unwrap();
    }
}
