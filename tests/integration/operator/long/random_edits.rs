//! After random edits of Leases and objects, the writes stop, and each status is what a new operator computes from nothing.

use std::collections::BTreeMap;

use fastrand::Rng;
use kube::{
    ResourceExt,
    api::{DeleteParams, ListParams},
};

use crate::operator::{discovery::labels, *};
use crate::support::is_write;

const EDITS: usize = 80;

fn pick<T, const N: usize>(rng: &mut Rng, values: [T; N]) -> T {
    rng.choice(values).unwrap()
}

/// There are few names, so that Leases and objects often collide.
async fn edit(stage: &Stage, rng: &mut Rng) -> kube::Result<()> {
    let (longest_name, longest_stream) = ("n".repeat(253), "é".repeat(512));
    let lease = pick(rng, ["a", "b", "a.discovered", &longest_name]);
    let name = pick(rng, [lease, lease, "one", "two", "three"]);
    let stream = pick(rng, [lease, lease, "a", &longest_stream]);
    let holder = pick(rng, ["", "x", "y", &longest_stream]);
    let policy = pick(rng, [None, Some("Full"), Some("TransitionsOnly")]);
    let (leases, objects) = (stage.leases(), stage.objects());
    let (patch, delete) = (PatchParams::default(), DeleteParams::default());
    match rng.u8(..12) {
        0..=3 => {
            let annotations = pick(rng, [None, Some(stream), Some(stream), Some(lease), Some("")])
                .map(|stream| json!({"leasewarden.dev/stream": stream}));
            let body = json!({
                "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                "metadata": {"name": lease, "labels": labels(), "annotations": annotations},
                "spec": {"holderIdentity": holder, "leaseDurationSeconds": pick(rng, [1, 600, 600, i32::MAX])},
            });
            leases
                .patch(lease, &PatchParams::apply("test").force(), &Patch::Apply(body))
                .await?;
        }
        4 => {
            let renewal = json!({"spec": {"renewTime": format!("{:.6}", jiff::Timestamp::now())}});
            leases.patch(lease, &patch, &Patch::Merge(renewal)).await?;
        }
        5 => {
            leases.delete(lease, &delete).await?;
        }
        6 | 7 => {
            let spec = json!({"streamName": stream, "leaseName": rng.bool().then_some(lease), "statusPolicy": policy});
            let object = ChangeStreamLeader::new(name, serde_json::from_value(spec).unwrap());
            objects.create(&PostParams::default(), &object).await?;
        }
        8 => {
            let change = pick(
                rng,
                [
                    json!({"spec": {"statusPolicy": policy}}),
                    json!({"metadata": {"labels": null}}),
                ],
            );
            objects.patch(name, &patch, &Patch::Merge(change)).await?;
        }
        9 | 10 => {
            let lie = pick(
                rng,
                [
                    json!({"holderIdentity": "liar"}),
                    json!({"expirationTime": null}),
                    json!({"conditions": null}),
                ],
            );
            objects
                .patch_status(name, &patch, &Patch::Merge(json!({"status": lie})))
                .await?;
        }
        _ => drop(objects.delete(name, &delete).await?),
    }
    Ok(())
}

/// The present state in the objects. The history and the exact times depend on when the operator has looked.
async fn statuses(stage: &Stage) -> Option<BTreeMap<String, Value>> {
    let objects = stage.objects().list(&ListParams::default()).await.unwrap();
    let present = |object: ChangeStreamLeader| {
        let status = object
            .status
            .as_ref()
            .filter(|status| !status.conditions.is_empty())?;
        let conditions: Vec<_> = status
            .conditions
            .iter()
            .map(|c| (&c.status, &c.reason, &c.message))
            .collect();
        let present = json!({
            "stream": object.spec.stream_name, "lease": status.lease_name, "holder": status.holder_identity,
            "ttl": status.lease_duration_seconds, "expires": status.expiration_time.is_some(), "conditions": conditions,
        });
        Some((object.name_any(), present))
    };
    objects.into_iter().map(present).collect()
}

/// Copies the Leases and the objects to another namespace, without the statuses.
async fn copy(from: &Stage, to: &Stage) {
    for lease in from.leases().list(&ListParams::default()).await.unwrap() {
        let metadata =
            json!({"name": lease.name_any(), "labels": lease.labels(), "annotations": lease.annotations()});
        to.write_lease(json!({"metadata": metadata, "spec": lease.spec}))
            .await;
    }
    for object in from.objects().list(&ListParams::default()).await.unwrap() {
        let mut copy = ChangeStreamLeader::new(&object.name_any(), object.spec);
        copy.metadata.labels = object.metadata.labels;
        to.objects().create(&PostParams::default(), &copy).await.unwrap();
    }
}

/// Does the work of the garbage collector, which may otherwise change one side of the comparison much later.
async fn delete_orphans(stage: &Stage) {
    let leases = stage.leases().list(&ListParams::default()).await.unwrap();
    let uids: Vec<_> = leases.iter().filter_map(ResourceExt::uid).collect();
    for object in stage.objects().list(&ListParams::default()).await.unwrap() {
        if object
            .owner_references()
            .iter()
            .any(|owner| !uids.contains(&owner.uid))
        {
            // The operator or the garbage collector may be faster.
            let _ = stage
                .objects()
                .delete(&object.name_any(), &DeleteParams::default())
                .await;
        }
    }
}

async fn writes_stop(proxy: &FaultProxy) {
    eventually("the writes stop", || async {
        let before = proxy.count(is_write);
        tokio::time::sleep(Duration::from_secs(3)).await;
        (proxy.count(is_write) == before
            && proxy.count(|seen| is_write(seen) && seen.status().is_none()) == 0)
            .then_some(())
    })
    .await;
}

async fn edit_and_compare(seed: u64) {
    let mut stage = Stage::empty("random").await;
    let proxy = stage.ns.proxy();
    stage.start_behind(&proxy, &["--events=false"]);
    stage.write_object("one", spec("a")).await;
    stage.holder_is("one", None).await;
    let mut rng = Rng::with_seed(seed);
    for _ in 0..EDITS {
        match edit(&stage, &mut rng).await {
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            result => result.unwrap(),
        }
        tokio::time::sleep(Duration::from_millis(pick(&mut rng, [0, 0, 50]))).await;
    }
    delete_orphans(&stage).await;
    writes_stop(&proxy).await;

    let mut fresh = Stage::empty("random-copy").await;
    copy(&stage, &fresh).await;
    fresh.start(&["--events=false"]);
    eventually((seed, "shows what a new operator computes"), async || {
        let (shown, computed) = (statuses(&stage).await, statuses(&fresh).await);
        let is_the_same = shown.is_some() && shown == computed;
        is_the_same
            .then_some(())
            .ok_or_else(|| format!("{shown:#?}, but a new operator says {computed:#?}"))
    })
    .await;
    // A refused write would be repeated for ever, with pauses that look like rest.
    let refused = proxy.count(|seen| seen.status().is_some_and(|status| status == 422));
    assert_eq!(refused, 0, "seed {seed}: {}", stage.operator().stderr());
}

#[tokio::test]
async fn after_random_edits_each_status_is_what_a_new_operator_computes() {
    futures_util::future::join_all((1..=3).map(edit_and_compare)).await;
}
