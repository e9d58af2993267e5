//! Once a status is right, the operator sends no more requests for it.

use leasewarden::crd::{HELD, StatusPolicy};
use leasewarden_faultproxy::Seen;

use super::*;

const TTL: Duration = Duration::from_secs(600);

/// Waits until no request has come for two seconds, and returns the requests of the next four seconds.
async fn requests_when_settled(proxy: &FaultProxy) -> Vec<Seen> {
    eventually("it settles", async || {
        proxy.forget_seen();
        // A single sleep could pass while all processes are stopped, and the operator would only seem to be done.
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let seen = proxy.seen();
        seen.is_empty().then_some(()).ok_or(seen)
    })
    .await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    proxy.seen()
}

#[tokio::test]
async fn several_namespaces_are_told_apart() {
    let mut stage = Stage::empty("first").await;
    let second = stage.control_plane.namespace("second").await.unwrap();
    let third = stage.control_plane.namespace("third").await.unwrap();
    stage.start(&["--namespace", second.name()]);
    let (here, there) = (
        stage.instance("here"),
        Instance::new(stage.control_plane.kube_config(), second.name(), "there"),
    );
    let elsewhere = Instance::new(stage.control_plane.kube_config(), third.name(), "elsewhere");
    elsewhere.acquire("orders", TTL).await;
    here.acquire("orders", TTL).await;
    there.acquire("orders", TTL).await;
    stage.holder_is("orders", Some("here")).await;
    let objects = |namespace: &str| Api::<ChangeStreamLeader>::namespaced(stage.ns.client.clone(), namespace);
    eventually("the other namespace's leader", || async {
        let object = objects(second.name()).get_opt("orders").await.unwrap()?;
        object.status?.holder_identity.filter(|holder| holder == "there")
    })
    .await;
    there.release("orders").await;
    eventually("it is released there", || async {
        let status = objects(second.name()).get("orders").await.unwrap().status?;
        (condition(&status, HELD) == is("False", "LeaseReleased")).then_some(())
    })
    .await;
    stage.holder_is("orders", Some("here")).await;
    // The operator does not serve this namespace.
    assert!(objects(third.name()).get_opt("orders").await.unwrap().is_none());
}

mod long {
    use super::*;

    #[tokio::test]
    async fn every_situation_has_its_reason_and_causes_no_more_requests() {
        let mut stage = Stage::empty("quiet").await;
        let proxy = stage.ns.proxy();
        let a = stage.instance("a");
        // Written by hand, without a Lease.
        stage.write_object("missing", spec("missing")).await;
        // This stream has an object that was written by hand and one that the operator created.
        stage.write_object("by-hand", spec("both")).await;
        // Another stream's Lease has this object's name.
        stage.write_object("taken", spec("missing-too")).await;
        // The Lease of this object belongs to another stream.
        let mut conflict = spec("conflict");
        conflict.lease_name = Some("discovered".into());
        stage.write_object("conflict", conflict).await;
        let mut transitions_only = spec("transitions-only");
        transitions_only.status_policy = Some(StatusPolicy::TransitionsOnly);
        stage.write_object("transitions-only", transitions_only).await;
        stage.start_behind(&proxy, &[]);
        for stream in [
            "discovered",
            "both",
            "taken",
            "released",
            "wiped",
            "deleted",
            "transitions-only",
        ] {
            a.acquire(stream, TTL).await;
        }
        a.acquire("expired", Duration::from_secs(1)).await;
        a.release("released").await;
        stage.holder_is("wiped", Some("a")).await;
        stage
            .patch_lease("wiped", json!({"spec": {"holderIdentity": null}}))
            .await;
        stage.holder_is("deleted", Some("a")).await;
        stage
            .objects()
            .delete("deleted", &kube::api::DeleteParams::default())
            .await
            .unwrap();

        let expected = [
            ("missing", "False", "LeaseNotFound"),
            ("by-hand", "True", "LeaseHeld"),
            ("taken", "False", "LeaseNotFound"),
            ("taken.discovered", "True", "LeaseHeld"),
            ("conflict", "Unknown", "LeaseConflict"),
            ("discovered", "True", "LeaseHeld"),
            ("released", "False", "LeaseReleased"),
            ("wiped", "Unknown", "HolderWiped"),
            ("expired", "False", "LeaseExpired"),
            // This object is deleted while the stream has a leader, so the operator creates it again.
            ("deleted", "True", "LeaseHeld"),
            ("transitions-only", "True", "LeaseHeld"),
        ];
        for (name, held, reason) in expected {
            let status = stage.says(name, HELD, reason).await;
            assert_eq!(condition(&status, HELD), is(held, reason), "{name}");
        }
        let objects = stage.objects();
        eventually("the discovered one yields", async || {
            objects.get_opt("both").await.unwrap().is_none()
        })
        .await;
        let seen = requests_when_settled(&proxy).await;
        // A watch may start again in the meantime, and does not count.
        let asked: Vec<_> = seen.iter().filter(|seen| !seen.path.contains("watch=")).collect();
        assert!(asked.is_empty(), "{asked:#?}");
    }
}
