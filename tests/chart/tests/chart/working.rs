//! The chart's roles are enough to acquire locks.

use leasewarden::{InstanceId, LeaseLockService, LockService, StreamName, Ttl};
use leasewarden_harness::eventually;
use serde_json::json;

use crate::{
    permissions::{Installed, config_of, install},
    support::output,
};

fn locks(installed: &Installed, account: &str) -> LeaseLockService {
    let namespace = installed.own.name();
    LeaseLockService::builder(config_of(installed.control_plane, account, namespace))
        .namespace(namespace)
        .build()
        .unwrap()
}

async fn acquire(locks: &LeaseLockService, stream: &str, instance: &str) -> Result<(), String> {
    let stream = StreamName::new(stream).unwrap();
    let instance = InstanceId::new(instance).unwrap();
    let grant = locks.try_acquire(&stream, &instance, Ttl::DEFAULT).await;
    grant.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn the_charts_role_is_enough_for_a_worker() {
    let installed = install(|_| json!({"worker": {"serviceAccounts": [{"name": "worker"}]}})).await;
    let locks = locks(&installed, "worker");
    eventually("it acquires", || acquire(&locks, "Any Stream", "a")).await;
    let nobody = self::locks(&installed, "somebody-without-any-role");
    acquire(&nobody, "another", "b").await.unwrap_err();
}

#[tokio::test]
async fn a_worker_that_is_limited_to_listed_leases_can_lock_only_these() {
    let installed = install(|_| {
        json!({"worker": {
            "serviceAccounts": [{"name": "worker"}],
            "leases": [{"name": "orders"}, {"name": "orders-xw7ukzxksfz", "stream": "Orders"}],
        }})
    })
    .await;
    let locks = locks(&installed, "worker");
    eventually("it acquires", || acquire(&locks, "orders", "a")).await;
    eventually("it acquires", || acquire(&locks, "Orders", "a")).await;
    acquire(&locks, "returns", "a").await.unwrap_err();

    // The Leases keep the chart's labels, by which the operator finds them.
    let mut get = installed.control_plane.kubectl();
    get.args([
        "get",
        "leases",
        "-n",
        installed.own.name(),
        "-o",
        "jsonpath={.items[*].spec.holderIdentity}",
    ]);
    get.args([
        "-l",
        "app.kubernetes.io/managed-by=leasewarden,app.kubernetes.io/component=stream-lock",
    ]);
    assert_eq!(output(&mut get).unwrap(), "a a");
}

#[tokio::test]
async fn the_selftest_locks_its_own_lease_and_no_other() {
    let installed =
        install(|_| json!({"worker": {"leases": [{"name": "orders"}], "leasesByHook": false}})).await;
    let locks = locks(&installed, "lw-leasewarden-selftest");
    eventually("it acquires", || acquire(&locks, "leasewarden-selftest", "a")).await;
    acquire(&locks, "orders", "a").await.unwrap_err();
}
