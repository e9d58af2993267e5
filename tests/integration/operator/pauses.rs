//! A pause is shown as what it is, and the notes of replicas are no streams.

use leasewarden::{
    LeaderElector,
    crd::HELD,
    election::{DeploymentMode, LeaderElectionCoordinator},
};

use super::{serving::SERVES, *};

#[tokio::test]
async fn a_pause_and_the_standbys_show_in_the_status_and_in_metrics() {
    let mut stage = Stage::empty("pause").await;
    let crash_takeover = format!("--crash-takeover-namespace={}", stage.ns.name());
    stage.start(&[SERVES[0], &crash_takeover]);
    let elector = |name| {
        let locks = LeaseLockService::builder(stage.control_plane.kube_config());
        let locks = locks.namespace(stage.ns.name()).build().unwrap();
        LeaderElector::new(locks)
            .ttl(Ttl::from_secs(600).unwrap())
            .name(name)
            .unwrap()
    };
    let replica = |name| {
        let coordinator = LeaderElectionCoordinator::new(elector(name)).spread();
        let work = |leadership: leasewarden::Leadership| async move { leadership.stop_requested().await };
        coordinator
            .register("orders", DeploymentMode::SingleLeader, work)
            .unwrap();
        coordinator.start_all().unwrap();
        coordinator
    };
    let (namespace, operator) = (stage.ns.name(), stage.operator.as_ref().unwrap());
    let shows = async |metric, value| {
        let series = format!(
            r#"leasewarden_stream_{metric}{{namespace={namespace:?},name="orders",stream="orders"}}"#
        );
        eventually(&series, async || operator.metric(&series).await == value).await;
    };
    let _first = replica("a");
    shows("standbys", Some(0.0)).await;
    let _second = replica("b");
    shows("standbys", Some(1.0)).await;
    let objects = stage.objects().list(&Default::default()).await.unwrap();
    assert_eq!(objects.items.len(), 1);

    let admin = elector("kim");
    admin.pause("orders", "migration", None, LIMIT).await.unwrap();
    let status = stage.says("orders", HELD, "Paused").await;
    assert_eq!(status.holder_identity.as_deref(), Some("paused: migration (kim)"));
    assert_eq!(status.condition(READY).unwrap().reason, "UpToDate");
    stage
        .reports(
            "orders",
            "Normal",
            "StreamPaused",
            "The stream is paused: migration (kim).",
        )
        .await;
    for (metric, value) in [("paused", Some(1.0)), ("held", Some(1.0)), ("ttl_too_long", None)] {
        shows(metric, value).await;
    }
    // Nothing ties the pause to a container, and standbys must not remember its TTL.
    let annotations = stage
        .leases()
        .get("orders")
        .await
        .unwrap()
        .metadata
        .annotations
        .unwrap();
    assert!(!annotations["leasewarden.dev/term"].contains("container"));
    assert!(!annotations.contains_key("leasewarden.dev/ttl-ms"));

    assert!(admin.resume("orders").await.unwrap());
    stage.says("orders", HELD, "LeaseHeld").await;
    shows("paused", None).await;
}
