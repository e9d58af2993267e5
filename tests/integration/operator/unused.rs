//! `--delete-unused-leases-after`.

use kube::api::ListParams;
use leasewarden_faultproxy::{Fault, Match};

use super::*;

const TTL: Duration = Duration::from_secs(600);
/// A Lease counts as unused only once its TTL has elapsed, even if it was released.
const SHORT: Duration = Duration::from_secs(1);

impl Stage {
    async fn lease_goes(&self, name: &str) {
        eventually(("the Lease is deleted", name), || async {
            let left = self.leases().get_opt(name).await.unwrap();
            left.is_none().then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_free_lease_is_deleted_with_its_object_unless_somebody_needs_it() {
    let mut stage = Stage::empty("unused").await;
    let a = stage.instance("a");
    // Somebody wrote an object for this one.
    stage.write_object("declared", spec("declared")).await;
    a.acquire("held", TTL).await;
    for stream in ["declared", "kept", "listed", "managed", "restored"] {
        a.acquire(stream, SHORT).await;
    }
    let keep = json!({"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}});
    stage.patch_lease("kept", keep).await;
    let helm = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "Helm"}}});
    stage.patch_lease("managed", helm).await;
    // A new Lease would start with a lower token.
    let token = json!({"metadata": {"annotations": {"leasewarden.dev/fencing-token": "4000000000000"}}});
    stage.patch_lease("restored", token).await;
    for stream in ["declared", "kept", "listed", "managed", "restored"] {
        a.release(stream).await;
    }
    let listed = format!("--keep-lease={}/listed,elsewhere/session-1", stage.ns.name());
    stage.start(&["--delete-unused-leases-after=1s", &listed]);
    for session in ["session-1", "session-2"] {
        a.acquire(session, SHORT).await;
    }
    a.release("session-1").await;
    for session in ["session-1", "session-2"] {
        stage.lease_goes(session).await;
        eventually(("the object is deleted", session), || async {
            let left = stage.objects().get_opt(session).await.unwrap();
            left.is_none().then_some(())
        })
        .await;
    }
    let left = stage.leases().list(&ListParams::default()).await.unwrap();
    let left: Vec<_> = left
        .iter()
        .map(|lease| lease.metadata.name.clone().unwrap())
        .collect();
    assert_eq!(
        left,
        ["declared", "held", "kept", "listed", "managed", "restored"]
    );
}

#[tokio::test]
async fn tokens_rise_after_a_lease_was_deleted() {
    let mut stage = Stage::empty("unused-token").await;
    stage.start(&["--delete-unused-leases-after=1s"]);
    let a = stage.instance("a");
    let first = a.acquire("orders", SHORT).await;
    a.release("orders").await;
    stage.lease_goes("orders").await;
    let second = a.acquire("orders", SHORT).await;
    assert!(second.token > first.token, "{second:?} after {first:?}");
}

#[tokio::test]
async fn a_lock_that_is_held_stays_whatever_the_clocks_say() {
    let mut stage = Stage::empty("unused-clocks").await;
    let proxy = stage.ns.proxy();
    proxy.rule(Match::any(), Fault::ShiftDate(2 * 86_400));
    let a = stage.instance("a");
    a.acquire("held", TTL).await;
    stage.start_behind(&proxy, &["--delete-unused-leases-after=1s"]);
    // By the API server's clock, the lock has expired two days ago.
    stage.holder_is("held", None).await;
    a.acquire("session", TTL).await;
    a.release("session").await;
    stage.lease_goes("session").await;
    assert!(stage.ns.is_held("held").await);
}

#[tokio::test]
async fn a_lease_to_keep_needs_its_namespace() {
    let refused = output(&mut leasewarden(&["operator", "--keep-lease=orders"])).await;
    refused.assert(2, "such as shop/orders");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn by_default_no_lease_is_deleted() {
        let stage = Stage::new("unused-default").await;
        let a = stage.instance("a");
        a.acquire("orders", SHORT).await;
        stage.holder_is("orders", None).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(stage.leases().get_opt("orders").await.unwrap().is_some());
    }
}
