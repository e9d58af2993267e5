//! The status is true after mistakes in objects, after writes of other tools, and after changes of settings.

use kube::{ResourceExt, api::ListParams};
use leasewarden::crd::HELD;

use super::{discovery::labels, serving::SERVES, *};

const TTL: Duration = Duration::from_secs(600);

impl Stage {
    /// Creates a Lease that `x`, the instance of another tool, holds.
    async fn foreign_lease(&self, name: &str, seconds: i32) {
        let spec = json!({"holderIdentity": "x", "leaseDurationSeconds": seconds});
        self.write_lease(json!({"metadata": {"name": name, "labels": labels()}, "spec": spec}))
            .await;
    }

    async fn renew_foreign(&self, name: &str) {
        let now = format!("{:.6}", jiff::Timestamp::now());
        self.patch_lease(name, json!({"spec": {"renewTime": now}})).await;
    }

    async fn patch_object(&self, name: &str, patch: Value) {
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        self.objects().patch(name, &params, &patch).await.unwrap();
    }
}

#[tokio::test]
async fn an_object_with_a_misspelt_stream_does_not_replace_the_right_one() {
    let (stage, proxy) = Stage::behind_a_proxy("typo").await;
    let a = stage.instance("a");
    a.acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    let mut typo = spec("order");
    typo.lease_name = Some("orders".into());
    stage.write_object("typo", typo).await;
    stage.says("typo", READY, "LeaseConflict").await;
    a.release("orders").await;
    stage.says("orders", HELD, "LeaseReleased").await;
    assert_eq!(proxy.count(|seen| seen.method == "DELETE"), 0);
}

#[tokio::test]
async fn two_objects_for_a_discovered_stream_both_get_a_status() {
    let mut stage = Stage::new("twins").await;
    stage.instance("a").acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    // The next operator finds both at the same moment.
    stage.operator().ends_after(Signal::TERM).await;
    for name in ["one", "two"] {
        stage.write_object(name, spec("orders")).await;
    }
    stage.start(&[]);
    for name in ["one", "two"] {
        stage.holder_is(name, Some("a")).await;
    }
    stage.object_goes("orders").await;
}

#[tokio::test]
async fn an_object_that_a_finalizer_keeps_says_that_its_lease_is_gone() {
    let stage = Stage::new("finalizer").await;
    stage.foreign_lease("orders", 600).await;
    stage.holder_is("orders", Some("x")).await;
    stage
        .patch_object(
            "orders",
            json!({"metadata": {"finalizers": ["example.org/keep"]}}),
        )
        .await;
    stage
        .leases()
        .delete("orders", &kube::api::DeleteParams::default())
        .await
        .unwrap();
    stage.says("orders", HELD, "LeaseNotFound").await;
    stage
        .patch_object("orders", json!({"metadata": {"finalizers": null}}))
        .await;
}

#[tokio::test]
async fn a_ttl_of_decades_shows_in_the_status_and_in_a_metric() {
    let mut stage = Stage::empty("decades").await;
    stage.start(&SERVES);
    stage.foreign_lease("foreign", i32::MAX).await;
    // This holder stops after its own TTL, but standbys wait for the longer one.
    stage
        .instance("a")
        .acquire("edited", Duration::from_secs(2))
        .await;
    let ttl = |seconds: i32| json!({"spec": {"leaseDurationSeconds": seconds}});
    stage.patch_lease("edited", ttl(i32::MAX)).await;
    let (namespace, operator) = (stage.ns.name(), stage.operator.as_ref().unwrap());
    for (name, reason, text) in [
        ("foreign", "LeaseHeld", "does not tell whether"),
        ("edited", "LeaseExpired", "others wait"),
    ] {
        stage.says(name, READY, "TTLTooLong").await;
        let status = stage.says(name, HELD, reason).await;
        assert!(
            status.condition(HELD).unwrap().message.contains(text),
            "{status:#?}"
        );
        let series = format!(
            "leasewarden_stream_ttl_too_long{{namespace={namespace:?},name={name:?},stream={name:?}}}"
        );
        eventually(&series, || operator.metric(&series)).await;
        stage.patch_lease(name, ttl(86_400)).await;
        eventually("the series ends", async || {
            operator.metric(&series).await.is_none()
        })
        .await;
    }
}

#[tokio::test]
async fn a_lease_with_the_longest_name_is_shown_even_if_that_name_is_taken() {
    let mut stage = Stage::empty("longest").await;
    let name = "n".repeat(253);
    stage.write_object(&name, spec("payments")).await;
    stage.foreign_lease(&name, 600).await;
    stage.start(&[]);
    let held = ListParams::default().fields("status.holderIdentity=x");
    let object = eventually("it is shown", || async {
        stage.objects().list(&held).await.unwrap().items.pop()
    })
    .await;
    assert_eq!(object.spec.stream_name, name);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_holder_that_renews_after_the_expiry_is_shown_again() {
        let stage = Stage::new("late-renewal").await;
        stage.foreign_lease("orders", 2).await;
        stage.says("orders", HELD, "LeaseExpired").await;
        let renewing = async {
            loop {
                tokio::time::sleep(Duration::from_millis(500)).await;
                stage.renew_foreign("orders").await;
            }
        };
        tokio::select! {
            () = renewing => {}
            status = stage.holder_is("orders", Some("x")) => assert_eq!(status.history, []),
        }
    }

    #[tokio::test]
    async fn namespaces_share_one_budget_and_a_free_share_is_used_again() {
        let mut stages = [Stage::empty("budget-one").await, Stage::empty("budget-two").await];
        let names = ["a", "b", "c"];
        let leases = || names.into_iter().flat_map(|name| [(0, name), (1, name)]);
        for (stage, name) in leases() {
            // One write per second is enough for four of them.
            stages[stage].foreign_lease(name, 6).await;
        }
        let second = stages[1].ns.name().to_owned();
        stages[0].start(&["--namespace", &second, "--status-writes-per-second=1"]);
        let renewing = async {
            loop {
                for (stage, name) in leases() {
                    stages[stage].renew_foreign(name).await;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        let four_expiries = || {
            eventually("six leaders and four expiries", || async {
                tokio::time::sleep(Duration::from_millis(200)).await;
                let (mut leaders, mut expiries) = (0, Vec::new());
                for stage in &stages {
                    for object in stage.objects().list(&ListParams::default()).await.unwrap() {
                        let status = object.status.as_ref()?;
                        leaders += usize::from(status.holder_identity.is_some());
                        if status.expiration_time.is_some() && object.spec.status_policy.is_none() {
                            expiries.push((stage, object.name_any()));
                        }
                    }
                }
                (leaders == 6 && expiries.len() == 4).then_some(expiries)
            })
        };
        let check = async {
            let (stage, name) = four_expiries().await.remove(0);
            stage
                .patch_object(&name, json!({"spec": {"statusPolicy": "TransitionsOnly"}}))
                .await;
            four_expiries().await;
        };
        tokio::select! {
            () = renewing => {}
            () = check => {}
        }
    }
}
