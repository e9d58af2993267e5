//! Replicas of `examples/sharded_controller.rs`, and the reason for its semaphore. The test program starts itself again for each replica.

#[allow(dead_code, reason = "the replicas need a longer TTL than that of its `main`")]
#[path = "../../examples/sharded_controller.rs"]
mod example;

use std::{collections::HashSet, convert::Infallible, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, stream};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::runtime::{
    Config, applier,
    controller::Action,
    reflector::{self, ObjectRef},
    watcher::Event,
};
use serde_json::json;
use tokio::{sync::Semaphore, time::sleep};

const OBJECTS: usize = 120;
const CONCURRENCY: u16 = 16;

fn objects() -> impl Iterator<Item = ConfigMap> {
    (0..OBJECTS)
        .map(|n| json!({"metadata": {"name": format!("map-{n}"), "labels": {"example": ""}}}))
        .map(|object| serde_json::from_value(object).unwrap())
}

/// Counts the objects that kube's queue reconciles in five minutes, without leader election. As in the example, a reconcile takes 1 s, and
/// is due again after 3 s. So 64 objects are enough to keep 16 slots busy.
async fn objects_with_a_turn(config: Config, permits: usize) -> usize {
    let (cache, mut writer) = reflector::store();
    for event in objects().map(Event::InitApply).chain([Event::InitDone]) {
        writer.apply_watcher_event(&event);
    }
    let reconcile = |_, permits: Arc<Semaphore>| {
        async move {
            let _permit = permits.acquire().await;
            sleep(Duration::from_secs(1)).await;
            Ok::<_, Infallible>(Action::requeue(Duration::from_secs(3)))
        }
        .boxed()
    };
    let requests = objects().map(|object| Ok::<_, Infallible>(ObjectRef::from_obj(&object)));
    let requests = stream::iter(requests).chain(stream::pending());
    let permits = Arc::new(Semaphore::new(permits));
    applier(
        reconcile,
        |_, _, _| Action::await_change(),
        permits,
        cache,
        requests,
        config,
    )
    .take_until(sleep(Duration::from_secs(300)))
    .map(|result| result.unwrap().0.name)
    .collect::<HashSet<_>>()
    .await
    .len()
}

/// Before 5.3, kube-runtime keeps the due objects in a `HashSet`, and gives a free slot to the first in hash
/// order, however long the others have waited. From 5.3, the object that has waited longest gets the slot.
#[tokio::test(start_paused = true)]
async fn the_concurrency_limit_of_kube_starves_objects_before_5_3_and_a_semaphore_does_not() {
    let with_limit = objects_with_a_turn(Config::default().concurrency(CONCURRENCY), OBJECTS).await;
    let with_semaphore = objects_with_a_turn(Config::default(), CONCURRENCY.into()).await;
    println!(
        "of {OBJECTS} objects, {with_limit} had a turn with kube's limit, and {with_semaphore} with a semaphore"
    );
    let lock_file = include_str!("../../Cargo.lock");
    let is_before_5_3 =
        (0..3).any(|minor| lock_file.contains(&format!("\"kube-runtime\"\nversion = \"5.{minor}.")));
    assert_eq!(with_limit < OBJECTS, is_before_5_3, "correct docs/controller.md");
    assert_eq!(with_semaphore, OBJECTS);
}

#[test]
fn the_guide_shows_the_example() {
    let source = include_str!("../../examples/sharded_controller.rs");
    let code = source.split("// [shards]\n").nth(1).unwrap();
    assert!(include_str!("../../docs/controller.md").contains(&format!("```rust\n{code}```")));
}

mod long {
    use std::{collections::HashMap, fs};

    use kube::{Api, Client, ResourceExt, api::Patch};
    use leasewarden::{LeaderElector, LeaseLockService};
    use leasewarden_harness::{eventually_within, this_test};
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::support::{LIMIT, Namespace, Process, Signal, eventually, secs};

    /// The environment variable that makes this process a replica.
    const REPLICA: &str = "LEASEWARDEN_TEST_SHARDS";

    #[tokio::test]
    async fn busy_shards_spread_and_hand_over_without_an_overlap_or_a_missed_object() {
        if std::env::var_os(REPLICA).is_some() {
            let elector = LeaderElector::new(LeaseLockService::connect().await.unwrap());
            let api = Api::default_namespaced(Client::try_default().await.unwrap());
            return example::serve(elector.ttl(secs(3600)), api).await.unwrap();
        }
        let mut ns = Namespace::new("shards").await;
        ns.put_into_kubeconfig();
        let api = ns.api::<ConfigMap>();
        for object in objects() {
            api.create(&Default::default(), &object).await.unwrap();
        }

        // One replica cannot keep up with these objects, so its queue never empties.
        let mut one = replica(&ns, "one");
        owners_reconcile_all_objects(&ns, &[("one", 6)]).await;

        let others = [replica(&ns, "two"), replica(&ns, "three")];
        owners_reconcile_all_objects(&ns, &[("one", 2), ("two", 2), ("three", 2)]).await;

        assert!(one.ends_after(Signal::TERM).await.success());
        owners_reconcile_all_objects(&ns, &[("two", 3), ("three", 3)]).await;

        // An object changes while nobody leads its shard.
        let admin = LeaderElector::new(ns.locks());
        let shard = shard_of("map-0");
        admin.pause(&shard, "test", None, LIMIT).await.unwrap();
        let change = Patch::Merge(json!({"data": {"changed": "yes"}}));
        api.patch("map-0", &Default::default(), &change).await.unwrap();
        assert!(admin.resume(&shard).await.unwrap());
        owners_reconcile_all_objects(&ns, &[("two", 3), ("three", 3)]).await;

        for mut replica in others {
            assert!(replica.ends_after(Signal::TERM).await.success());
        }
        assert_exclusive_and_limited(&output(&ns));
    }

    /// All replicas append to one file, so its lines are in the order of the events.
    fn replica(ns: &Namespace, name: &str) -> Process {
        let path = ns.folder().join("output");
        let file = fs::File::options().create(true).append(true).open(path);
        let mut replica = this_test();
        replica.arg("--quiet");
        replica.env(REPLICA, "1").env("POD_NAME", name);
        Process::start_uncaptured(replica.env("KUBECONFIG", &ns.kubeconfig).stdout(file.unwrap()))
    }

    fn output(ns: &Namespace) -> String {
        fs::read_to_string(ns.folder().join("output")).unwrap()
    }

    /// Repeats the example's hash, because another hash would give an object two owners in a rolling update.
    fn shard_of(name: &str) -> String {
        format!("maps-{}-of-6", Sha256::digest(name)[0] % 6)
    }

    fn replica_of(instance: &str) -> &str {
        instance.split('_').next().unwrap()
    }

    /// Waits until the replicas lead these numbers of shards, and each object's owner has then started on its current version.
    async fn owners_reconcile_all_objects(ns: &Namespace, shares: &[(&str, usize)]) {
        let owners = eventually_within(LIMIT * 4, shares, async || {
            let mut owners = HashMap::new();
            for shard in (0..6).map(|n| format!("maps-{n}-of-6")) {
                let lease = ns.lease_if_any(&shard).await?;
                owners.insert(shard, lease["spec"]["holderIdentity"].as_str()?.to_owned());
            }
            let led_by = |name: &str| owners.values().filter(|id| replica_of(id) == name).count();
            let is_spread = shares.iter().all(|(name, share)| led_by(name) == *share);
            is_spread.then_some(owners)
        })
        .await;
        let earlier = output(ns).len();
        for object in ns
            .api::<ConfigMap>()
            .list(&kube::api::ListParams::default().labels("example"))
            .await
            .unwrap()
        {
            let name = object.name_any();
            let version = object.resource_version().unwrap();
            let line = format!(
                "{} starts {name} at version {version}\n",
                owners[&shard_of(&name)]
            );
            eventually(&line, async || output(ns)[earlier..].contains(&line)).await;
        }
    }

    fn assert_exclusive_and_limited(output: &str) {
        let mut running = HashMap::new();
        for line in output.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                [leader, "starts", object, ..] => {
                    let replica = replica_of(leader);
                    assert_eq!(running.insert(object, replica), None, "an overlap: {line}");
                    let at_once = running.values().filter(|other| **other == replica).count();
                    assert!(at_once <= usize::from(CONCURRENCY), "too many at once: {line}");
                }
                [leader, "finishes", object] => assert_eq!(running.remove(object), Some(replica_of(leader))),
                _ => {}
            }
        }
        assert!(running.is_empty(), "a shutdown cancelled {running:?}");
    }
}
