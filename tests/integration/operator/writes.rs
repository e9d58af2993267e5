//! The operator does not write a status for each renewal. These tests count its writes.

use std::sync::{Arc, Mutex};

use futures_util::TryStreamExt;
use kube::api::{WatchEvent, WatchParams};
use leasewarden_faultproxy::{Fault, Match};

use super::{discovery::labels, *};

/// Counts the versions of an object from now on.
async fn count(stage: &Stage, name: &str) -> Arc<Mutex<Vec<ChangeStreamLeader>>> {
    let objects = stage.objects();
    let version = objects
        .get(name)
        .await
        .unwrap()
        .metadata
        .resource_version
        .unwrap();
    let params = WatchParams::default()
        .fields(&format!("metadata.name={name}"))
        .timeout(290);
    let mut events = Box::pin(objects.watch(&params, &version).await.unwrap());
    let seen = Arc::<Mutex<Vec<ChangeStreamLeader>>>::default();
    let sink = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok(Some(event)) = events.try_next().await {
            if let WatchEvent::Modified(object) = event {
                sink.lock().unwrap().push(object);
            }
        }
    });
    seen
}

#[tokio::test]
async fn a_transition_is_one_write() {
    let stage = Stage::new("one-write").await;
    stage.write_object("orders", spec("orders")).await;
    stage.holder_is("orders", None).await;
    let seen = count(&stage, "orders").await;
    let (a, b) = (stage.instance("a"), stage.instance("b"));
    let ttl = Duration::from_secs(300);
    a.acquire("orders", ttl).await;
    stage.holder_is("orders", Some("a")).await;
    for _ in 0..20 {
        a.renew("orders", ttl).await;
    }
    a.release("orders").await;
    stage.holder_is("orders", None).await;
    b.acquire("orders", ttl).await;
    stage.holder_is("orders", Some("b")).await;
    eventually("the last write is counted", || async {
        let seen = seen.lock().unwrap();
        let last = seen.last()?.status.as_ref()?.holder_identity.as_deref();
        (last == Some("b")).then_some(())
    })
    .await;
    let holders: Vec<_> = seen
        .lock()
        .unwrap()
        .iter()
        .map(|o| o.status.clone().unwrap_or_default().holder_identity)
        .collect();
    // A Lease is created without a holder, and then acquired. The operator may see that as two changes.
    let without_first: Vec<_> = holders.iter().skip_while(|h| h.is_none()).cloned().collect();
    assert_eq!(
        without_first,
        [Some("a".into()), None, Some("b".into())],
        "{holders:?}"
    );
    assert!(holders.len() <= 4, "{holders:?}");
}

#[tokio::test]
async fn an_expiry_is_refreshed_before_it_lapses() {
    let mut stage = Stage::empty("no-lapse").await;
    let proxy = stage.ns.proxy();
    // For the operator, a sixth of the TTL is left ten seconds from now. The expiry lapses only long after the test.
    proxy.rule(Match::any(), Fault::ShiftDate(2990));
    stage.start_behind(&proxy, &[]);
    let (a, ttl) = (stage.instance("a"), Duration::from_secs(3600));
    a.acquire("orders", ttl).await;
    let first = stage.holder_is("orders", Some("a")).await.expiration_time;
    assert!(first.is_some());
    tokio::time::sleep(Duration::from_secs(2)).await;
    a.renew("orders", ttl).await;
    stage.status("orders", |s| s.expiration_time > first).await;
}

#[tokio::test]
async fn two_operators_on_one_namespace_write_each_change_once() {
    let mut stage = Stage::new("two-operators").await;
    let first = stage.operator.take();
    stage.start(&[]);
    let (a, b, ttl) = (stage.instance("a"), stage.instance("b"), Duration::from_secs(300));
    a.acquire("orders", ttl).await;
    stage.holder_is("orders", Some("a")).await;
    let seen = count(&stage, "orders").await;
    for _ in 0..5 {
        a.release("orders").await;
        stage.holder_is("orders", None).await;
        b.acquire("orders", ttl).await;
        stage.holder_is("orders", Some("b")).await;
        b.release("orders").await;
        stage.holder_is("orders", None).await;
        a.acquire("orders", ttl).await;
        stage.holder_is("orders", Some("a")).await;
    }
    eventually("all writes are counted", async || {
        seen.lock().unwrap().len() >= 20
    })
    .await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let seen = seen.lock().unwrap();
    assert_eq!(seen.len(), 20, "one write a transition, whoever makes it");
    let status = seen.last().unwrap().status.clone().unwrap();
    assert!(
        status
            .history
            .iter()
            .all(|p| p.ended == leasewarden::crd::Ended::Released),
        "{:#?}",
        status.history
    );
    drop(first);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn slow_writes_do_not_make_one_expiry_wait_for_another() {
        const STREAMS: usize = 40;
        let mut stage = Stage::new("slow-refresh").await;
        let names = || (0..STREAMS).map(|n| format!("s-{n}"));
        for name in names() {
            let spec = json!({"holderIdentity": "a", "leaseDurationSeconds": 36_000});
            stage
                .write_lease(json!({"metadata": {"name": name, "labels": labels()}, "spec": spec}))
                .await;
        }
        for name in names() {
            stage.holder_is(&name, Some("a")).await;
        }
        stage.operator().ends_after(Signal::TERM).await;
        // Less than a sixth of the TTL is left, so the next operator finds that all are due.
        let soon = jiff::Timestamp::now() + Duration::from_secs(3600);
        let (params, patch) = (
            PatchParams::default(),
            Patch::Merge(
                json!({"status": {"expirationTime": format!("{soon:.0}"), "expires": format!("{soon:.0}")}}),
            ),
        );
        for name in names() {
            stage
                .objects()
                .patch_status(&name, &params, &patch)
                .await
                .unwrap();
        }
        let proxy = stage.ns.proxy();
        let slow = proxy.rule(Match::put("/status"), Fault::Hold);
        stage.start_behind(&proxy, &[]);
        slow.wait_fired(STREAMS as u64, LIMIT).await.unwrap();
        // All are sent before the first one has ended, and is sent again.
        let writes = proxy.seen().into_iter().filter(|seen| seen.method == "PUT");
        let written: std::collections::HashSet<_> = writes.take(STREAMS).map(|seen| seen.path).collect();
        assert_eq!(written.len(), STREAMS);
    }
}
