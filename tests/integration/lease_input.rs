//! Errors for wrong settings: no API server, and namespaces or prefixes that cannot be used.

use leasewarden::{LeaseLockService, LockError, LockService};

use crate::support::{Namespace, acquire, granted, renew, secs, stream};

fn nowhere() -> kube::Config {
    // Nobody listens on port 1 of loopback, so the connection is refused at once.
    kube::Config::new("http://127.0.0.1:1".parse().unwrap())
}

#[tokio::test]
async fn without_an_api_server_each_call_says_so() {
    let locks = LeaseLockService::builder(nowhere()).build().unwrap();
    let errors = [
        acquire(&locks, "s", "a", secs(15)).await.unwrap_err(),
        renew(&locks, "s", "a", secs(15)).await.unwrap_err(),
        locks.lock_state(&stream("s")).await.unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, LockError::Unknown(_)), "{error:?}");
        assert!(
            error.to_string().to_lowercase().contains("connection refused"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_namespace_that_does_not_exist_is_named() {
    let ns = Namespace::new("exists").await;
    let builder = LeaseLockService::builder(ns.config.clone()).namespace("does-not-exist");
    let error = acquire(&builder.build().unwrap(), "s", "a", secs(15))
        .await
        .unwrap_err();
    let named = error
        .to_string()
        .contains(r#"namespaces "does-not-exist" not found"#);
    assert!(
        named && matches!(error, LockError::ActionRequired(_)),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_namespace_or_prefix_that_cannot_exist_is_refused_before_anything_is_sent() {
    for bad in ["", "Upper", "a/b", "a.b", "-a", "../kube-system"] {
        let builder = || LeaseLockService::builder(nowhere());
        let error = builder().namespace(bad).build().unwrap_err().to_string();
        assert!(error.contains("cannot be a namespace"), "{error}");
        let error = builder().name_prefix(bad).build().unwrap_err().to_string();
        assert!(error.contains("prefix"), "{error}");
    }
}

#[tokio::test]
async fn prefixes_separate_applications_in_one_namespace() {
    let ns = Namespace::new("prefix").await;
    for prefix in ["shop", "bank"] {
        let builder = LeaseLockService::builder(ns.config.clone()).namespace(ns.name());
        let locks = builder.name_prefix(prefix).build().unwrap();
        granted(&locks, "orders", prefix, secs(60)).await;
    }
    assert_eq!(ns.lease("shop.orders").await["spec"]["holderIdentity"], "shop");
    assert_eq!(ns.lease("bank.orders").await["spec"]["holderIdentity"], "bank");
}
