//! The two rules of "Reconcile safely after a takeover" in `docs/controller.md`: read the object again, and send its `resourceVersion`.
//! A proxy holds the watch or the write for as long as the test needs.

use kube::api::Patch;
use leasewarden_faultproxy::{Method, StatusCode};

use super::*;
use crate::support::is_write;

fn writes() -> Match {
    Match::any().method(Method::PATCH).path("/configmaps/")
}

/// Starts a standby that has listed the objects, and sees no later change.
async fn standby_with_a_delayed_watch(ns: &mut Namespace) -> (Process, FaultProxy) {
    let proxy = next_proxy(ns);
    let watch = proxy.rule(Match::watch("configmaps"), Fault::Hold);
    let standby = replica(ns);
    watch.wait_fired(1, LIMIT).await.unwrap();
    prints(&standby, "standing by", 1).await;
    (standby, proxy)
}

/// Waits until the replica has sent a request for each object, and then drains it. After that, its output is complete.
async fn reconciles_and_ends(replica: &mut Process, proxy: &FaultProxy, names: &[impl AsRef<str>]) {
    for name in names {
        let path = format!("/configmaps/{}", name.as_ref());
        eventually(&path, async || proxy.count(|seen| seen.path.contains(&path)) > 0).await;
    }
    assert!(replica.ends_after(Signal::TERM).await.success());
}

#[tokio::test]
async fn a_standby_with_a_delayed_watch_repeats_no_effect() {
    let mut ns = Namespace::new("delayed-watch").await;
    let names = create_objects(&ns).await;
    let first_proxy = next_proxy(&mut ns);
    let marks = first_proxy.rule(writes(), Fault::Hold);
    let mut first = replica(&ns);
    marks.wait_fired(OBJECTS as u64, LIMIT).await.unwrap();
    let (mut second, proxy) = standby_with_a_delayed_watch(&mut ns).await;

    marks.release();
    assert!(first.ends_after(Signal::TERM).await.success());
    reconciles_and_ends(&mut second, &proxy, &names).await;

    assert_eq!(count(&second, OPENED), 0, "the successor repeated effects");
    for name in &names {
        assert!(is_marked_by(&ns, name, &first).await, "{name}");
    }
}

#[tokio::test]
async fn a_standby_with_a_delayed_watch_skips_objects_that_are_gone_or_have_lost_the_label() {
    let mut ns = Namespace::new("gone").await;
    let (api, locks) = (ns.api::<ConfigMap>(), ns.locks());
    let names = ["deleted", "unlabelled", "unchanged"];
    for name in names {
        create(&ns, name).await;
    }
    granted(&locks, "controller", "other", secs(3600)).await;
    let (mut standby, proxy) = standby_with_a_delayed_watch(&mut ns).await;

    api.delete("deleted", &Default::default()).await.unwrap();
    let unlabel = Patch::Merge(json!({"metadata": {"labels": null}}));
    api.patch("unlabelled", &Default::default(), &unlabel)
        .await
        .unwrap();
    release(&locks, "controller", "other").await;
    reconciles_and_ends(&mut standby, &proxy, &names).await;

    assert!(is_marked_by(&ns, "unchanged", &standby).await);
    assert_eq!(count(&standby, OPENED), 1);
    assert_eq!(count(&standby, "could not reconcile"), 0);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_delayed_write_is_refused_once_the_successor_has_written_the_object() {
        let mut ns = Namespace::new("delayed-write").await;
        create(&ns, "written").await;
        create(&ns, "unwritten").await;
        let first_proxy = next_proxy(&mut ns);
        let delayed = first_proxy.rule(writes(), Fault::Hold);
        let first = replica(&ns);
        delayed.wait_fired(2, LIMIT).await.unwrap();
        freeze(&first).await;

        let second_proxy = next_proxy(&mut ns);
        second_proxy.rule(writes().path("/unwritten"), Fault::Hold);
        let second = replica(&ns);
        eventually("the successor's mark", async || {
            is_marked_by(&ns, "written", &second).await
        })
        .await;
        delayed.release();

        let answer = async |path: &str| {
            eventually(("the answer for", path), async || {
                let mut seen = first_proxy.seen().into_iter();
                seen.find(|seen| is_write(seen) && seen.path.contains(path))?
                    .status()
            })
            .await
        };
        assert_eq!(answer("/configmaps/written").await, StatusCode::CONFLICT);
        assert!(is_marked_by(&ns, "written", &second).await);

        // The pages name these two limits: an effect without its mark is repeated, and only the successor's write fences an object.
        assert_eq!(count(&first, OPENED), 2);
        prints(&second, OPENED, 2).await;
        assert_eq!(answer("/configmaps/unwritten").await, StatusCode::OK);
        assert!(is_marked_by(&ns, "unwritten", &first).await);
    }
}
