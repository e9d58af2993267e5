//! Tests which objects exist, and their statuses for Leases that are missing, have no labels, or belong to another stream.

use k8s_openapi::{api::core::v1::Namespace, apimachinery::pkg::apis::meta::v1::OwnerReference};
use kube::api::{DeleteParams, ListParams};
use leasewarden::crd::{HELD, READY};
use leasewarden_faultproxy::{Canned, Fault, Match, Method, StatusCode};

use super::*;

impl Stage {
    pub(super) async fn count_objects(&self) -> usize {
        let all = self.objects().list(&ListParams::default()).await.unwrap();
        all.items.len()
    }

    pub(super) async fn delete_object(&self, name: &str) {
        let objects = self.objects();
        objects.delete(name, &DeleteParams::default()).await.unwrap();
    }

    pub(super) async fn object_goes(&self, name: &str) {
        eventually(("the object goes", name), || async {
            let left = self.objects().get_opt(name).await.unwrap();
            left.is_none().then_some(())
        })
        .await;
    }

    /// Creates a Lease as another tool would.
    pub(super) async fn write_lease(&self, lease: Value) {
        let lease: Lease = serde_json::from_value(lease).unwrap();
        let leases = self.leases();
        leases.create(&PostParams::default(), &lease).await.unwrap();
    }
}

/// The labels by which the operator finds a Lease.
pub(super) fn labels() -> Value {
    json!({"app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock"})
}

#[tokio::test]
async fn each_lease_gets_an_object_that_is_deleted_with_it() {
    let stage = Stage::new("discovery").await;
    let grant = stage
        .instance("host-1:shop:8080")
        .acquire("Orders/EU", HOUR)
        .await;
    let lease = eventually("the Lease", || async {
        stage
            .leases()
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
            .into_iter()
            .next()
    })
    .await;
    let name = lease.metadata.name.clone().unwrap();
    let status = stage.holder_is(&name, Some("host-1:shop:8080")).await;
    assert_eq!(
        status.fencing_token,
        grant.token.map(leasewarden::FencingToken::get)
    );
    assert_eq!(status.lease_duration_seconds, Some(3600));
    assert_eq!(condition(&status, HELD), is("True", "LeaseHeld"));
    assert_eq!(condition(&status, READY), is("True", "UpToDate"));

    let object = stage.objects().get(&name).await.unwrap();
    assert_eq!(object.spec.stream_name, "Orders/EU");
    let OwnerReference { kind, uid, .. } = &object.metadata.owner_references.as_ref().unwrap()[0];
    assert_eq!(
        (kind.as_str(), uid),
        ("Lease", lease.metadata.uid.as_ref().unwrap())
    );
    let by_holder = ListParams::default().fields("status.holderIdentity=host-1:shop:8080");
    assert_eq!(stage.objects().list(&by_holder).await.unwrap().items.len(), 1);

    // It is deleted with the Lease.
    stage
        .leases()
        .delete(&name, &DeleteParams::default())
        .await
        .unwrap();
    stage.object_goes(&name).await;
}

#[tokio::test]
async fn an_object_can_exist_before_its_lease() {
    let stage = Stage::new("before").await;
    stage.write_object("orders", spec("orders")).await;
    let status = stage.status("orders", |s| !s.conditions.is_empty()).await;
    assert_eq!(condition(&status, HELD), is("False", "LeaseNotFound"));
    // It is ready, so `helm --wait` does not hang.
    assert_eq!(condition(&status, READY), is("True", "UpToDate"));
    assert_eq!(status.lease_name.as_deref(), Some("orders"));

    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    assert_eq!(stage.count_objects().await, 1);
}

#[tokio::test]
async fn an_object_written_by_hand_takes_precedence() {
    let stage = Stage::new("by-hand").await;
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    stage.write_object("my-orders", spec("orders")).await;
    stage.holder_is("my-orders", Some("a")).await;
    stage.object_goes("orders").await;
    // It is created again when the other object is deleted.
    stage.delete_object("my-orders").await;
    stage.holder_is("orders", Some("a")).await;
}

#[tokio::test]
async fn a_deletion_that_met_a_conflict_is_tried_again() {
    let mut stage = Stage::empty("by-hand-conflict").await;
    let proxy = stage.ns.proxy();
    // This happens if another replica has changed the object in between.
    let deletion = Match::any().method(Method::DELETE).path("/changestreamleaders/");
    let conflict = Canned::status(StatusCode::CONFLICT, "Conflict");
    let lost = proxy.rule(deletion.times(1), Fault::Respond(conflict));
    stage.start_behind(&proxy, &[]);
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    stage.write_object("my-orders", spec("orders")).await;
    lost.wait_fired(1, LIMIT).await.unwrap();
    stage.object_goes("orders").await;
    stage.holder_is("my-orders", Some("a")).await;
}

#[tokio::test]
async fn a_stream_is_shown_even_if_its_name_is_taken() {
    let stage = Stage::new("taken").await;
    stage.write_object("orders", spec("payments")).await;
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders.discovered", Some("a")).await;
    stage.holder_is("orders", None).await;
}

#[tokio::test]
async fn if_both_names_are_taken_the_log_says_so_and_there_is_no_hot_loop() {
    let mut stage = Stage::empty("both-taken").await;
    stage.write_object("orders", spec("payments")).await;
    stage.write_object("orders.discovered", spec("payments")).await;
    let proxy = stage.ns.proxy();
    stage.start_behind(&proxy, &[]);
    stage.instance("a").acquire("orders", HOUR).await;
    stage
        .operator()
        .says("cannot show this stream, because there is already a ChangeStreamLeader orders.discovered")
        .await;
    // The first retry comes after half a second, and the pauses grow.
    proxy.forget_seen();
    tokio::time::sleep(Duration::from_secs(2)).await;
    let asked = proxy.count(|request| request.method == "POST");
    assert!(asked <= 4, "{asked} attempts in two seconds");
    // When the name is free, the operator uses it.
    stage.delete_object("orders.discovered").await;
    stage.holder_is("orders.discovered", Some("a")).await;
}

#[tokio::test]
async fn another_streams_lease_is_a_conflict() {
    let stage = Stage::new("conflict").await;
    stage.instance("a").acquire("payments", HOUR).await;
    let mut spec = spec("orders");
    spec.lease_name = Some("payments".into());
    stage.write_object("orders", spec).await;
    let status = stage.status("orders", |s| !s.conditions.is_empty()).await;
    assert_eq!(condition(&status, READY), is("False", "LeaseConflict"));
    assert_eq!(condition(&status, HELD), is("Unknown", "LeaseConflict"));
    stage
        .reports("orders", "Warning", "LeaseConflict", "another stream")
        .await;
    let message = &status.condition(READY).unwrap().message;
    assert!(
        message.contains("\"payments\"") && message.contains("\"orders\""),
        "{message}"
    );
    assert_eq!(status.holder_identity, None);
    // The stream that the Lease belongs to still has its own object.
    let payments = stage.holder_is("payments", Some("a")).await;
    assert_eq!(condition(&payments, READY), is("True", "UpToDate"));
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(stage.count_objects().await, 2);
}

#[tokio::test]
async fn a_lease_that_has_lost_our_labels_is_read_and_reported() {
    let stage = Stage::new("unlabelled").await;
    let term = json!({"id": "w", "holder": "x", "transitions": 0}).to_string();
    let metadata = json!({"name": "orders", "annotations": {"leasewarden.dev/term": term}});
    let lease = json!({"metadata": metadata, "spec": {"holderIdentity": "x", "leaseDurationSeconds": 3600}});
    stage.write_lease(lease).await;
    stage.write_object("orders", spec("orders")).await;
    let status = stage.holder_is("orders", Some("x")).await;
    assert_eq!(condition(&status, READY), is("False", "LeaseNotLabelled"));

    let labels = labels();
    stage
        .patch_lease("orders", json!({"metadata": {"labels": labels}}))
        .await;
    stage
        .status("orders", |s| {
            s.condition(READY).is_some_and(|c| c.status == "True")
        })
        .await;
}

#[tokio::test]
async fn without_discovery_nothing_is_created() {
    let mut stage = Stage::empty("no-discovery").await;
    stage.start(&["--discovery=false"]);
    stage.instance("a").acquire("orders", HOUR).await;
    stage.write_object("payments", spec("payments")).await;
    stage.instance("a").acquire("payments", HOUR).await;
    stage.holder_is("payments", Some("a")).await;
    assert_eq!(stage.count_objects().await, 1);
}

#[tokio::test]
async fn odd_leases_do_no_harm() {
    let stage = Stage::new("odd").await;
    let labels = labels();
    let odd = [
        ("no-spec", json!({}), Value::Null),
        (
            "enormous",
            json!({}),
            json!({"holderIdentity": "x".repeat(100_000), "leaseDurationSeconds": i32::MAX}),
        ),
        ("no-holder", json!({}), json!({"holderIdentity": ""})),
        (
            "token",
            json!({"leasewarden.dev/fencing-token": u64::MAX.to_string()}),
            json!({}),
        ),
        (
            "lies",
            json!({"leasewarden.dev/term": "{", "leasewarden.dev/ttl-ms": "-1", "leasewarden.dev/stream": ""}),
            json!({}),
        ),
    ];
    for (name, annotations, spec) in &odd {
        let lease =
            json!({"metadata": {"name": name, "labels": labels, "annotations": annotations}, "spec": spec});
        stage.write_lease(lease).await;
    }
    stage.instance("a").acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    for free in ["no-spec", "no-holder"] {
        assert_eq!(
            condition(&stage.holder_is(free, None).await, HELD),
            is("False", "LeaseFree")
        );
    }
    let enormous = stage.status("enormous", |s| s.holder_identity.is_some()).await;
    assert!(enormous.holder_identity.unwrap().len() <= 1024);
    let token = stage.status("token", |s| !s.conditions.is_empty()).await;
    assert_eq!(condition(&token, READY), is("False", "FencingTokenUnusable"));
}

mod long {
    use super::*;

    mod own_cluster {
        use super::*;

        #[tokio::test]
        async fn a_deleted_namespace_is_not_reported_as_a_missing_permission() {
            let mut stage = Stage::new("ends").await;
            assert!(
                !stage.control_plane.is_existing(),
                "the finalizer below is only for a cluster of our own"
            );
            stage.instance("a").acquire("orders", HOUR).await;
            stage.holder_is("orders", Some("a")).await;
            // A finalizer keeps the Lease, so that it exists longer than its object.
            stage
                .patch_lease(
                    "orders",
                    json!({"metadata": {"finalizers": ["leasewarden.dev/test"]}}),
                )
                .await;
            Api::<Namespace>::all(stage.ns.client.clone())
                .delete(stage.ns.name(), &DeleteParams::default())
                .await
                .unwrap();
            stage.object_goes("orders").await;
            stage
                .patch_lease("orders", json!({"metadata": {"finalizers": null}}))
                .await;
            eventually("the Lease is gone", || async {
                let left = stage.leases().get_opt("orders").await.unwrap();
                left.is_none().then_some(())
            })
            .await;
            assert_eq!(stage.operator().ends_after(Signal::TERM).await.code(), Some(0));
            let log = stage.operator().stderr();
            assert!(!log.contains("missing permission"), "{log}");
        }
    }
}
