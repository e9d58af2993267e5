//! The contract kit against Leases on a real API server.

use std::sync::Arc;

use leasewarden::{InstanceId, LockService, StreamName, Ttl, testkit::Contract};

use crate::support::Namespace;

#[tokio::test(flavor = "multi_thread")]
async fn leases_keep_the_contract() {
    let ns = Arc::new(Namespace::new("contract").await);
    let (one, another) = (ns.locks(), ns.locks());
    let (names, deleting) = (one.clone(), Arc::clone(&ns));
    let delete = move |stream| {
        let (ns, name) = (Arc::clone(&deleting), names.lease_name(&stream));
        async move { ns.delete(&name).await }
    };
    let report = Contract::new(one, another).delete(delete).run().await;
    report.assert_all_passed();
}

/// They share the lock, but a store that checks tokens can tell them apart.
#[tokio::test]
async fn two_processes_with_one_id_have_two_tokens() {
    let ns = Namespace::new("one-id").await;
    let (one, another) = (ns.locks(), ns.locks());
    let (stream, id, ttl) = (
        StreamName::new("orders").unwrap(),
        InstanceId::new("same").unwrap(),
        Ttl::from_secs(3600).unwrap(),
    );
    let first = one.try_acquire(&stream, &id, ttl).await.unwrap();
    let second = another.try_acquire(&stream, &id, ttl).await.unwrap();
    assert!(second.token > first.token);
    let late = one.renew(&stream, &id, ttl).await;
    assert!(
        late.is_err_and(|error| error.is_definite()),
        "the first grant ended when the second began"
    );
}
