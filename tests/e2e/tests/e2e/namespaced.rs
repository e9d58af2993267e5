//! `scope: Namespaced`: the operator and the workers have no permissions outside of their namespace.

use leasewarden_e2e::eventually;

use crate::support::{Namespace, Release, node, workers};

/// The permissions of a service account, as the API server lists them: resources and verbs.
fn permissions(account: &str, namespace: &str) -> Vec<String> {
    let user = format!("--as=system:serviceaccount:namespaced:{account}");
    let groups = [
        "--as-group=system:serviceaccounts",
        "--as-group=system:authenticated",
    ];
    let args = [
        &["auth", "can-i", "--list", "--no-headers", "-n", namespace, &user][..],
        &groups,
    ]
    .concat();
    let list = node().kubectl(&args).unwrap();
    let mut granted: Vec<String> = list
        .lines()
        .filter(|line| !line.trim_start().starts_with('[') && !line.contains("selfsubject"))
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    granted.sort();
    granted
}

#[test]
fn it_works_without_cluster_wide_permissions() {
    let namespace = Namespace::new("namespaced");
    let values = [
        r#"scope="Namespaced""#,
        r#"worker.serviceAccounts=[{"name":"worker"}]"#,
    ];
    let release = Release::install("lw", &namespace, &values);
    workers(&namespace, "worker", 2);
    namespace.leader_but("orders", &[]);
    // The permissions that every service account has.
    let everybody = permissions("bystander", "namespaced");
    let own = |account: &str| {
        let mut granted = permissions(account, "namespaced");
        granted.retain(|permission| !everybody.contains(permission));
        granted
    };
    assert_eq!(
        own("lw-leasewarden"),
        [
            "changestreamleaders.leasewarden.dev [] [] [list watch create patch delete]",
            "changestreamleaders.leasewarden.dev/status [] [] [update]",
            "events.events.k8s.io [] [] [create patch]",
            "leases.coordination.k8s.io [] [] [get list watch create]",
            "leases.coordination.k8s.io [] [lw-leasewarden] [update]",
        ]
    );
    assert_eq!(
        own("worker"),
        ["leases.coordination.k8s.io [] [] [get create update list watch]"]
    );
    for account in ["lw-leasewarden", "worker"] {
        let mut elsewhere = permissions(account, "default");
        elsewhere.retain(|permission| !everybody.contains(permission));
        assert_eq!(elsewhere, Vec::<String>::new(), "{account} elsewhere");
    }
    let roles = node()
        .kubectl(&["get", "clusterroles,clusterrolebindings", "-o", "name"])
        .unwrap();
    assert!(!roles.contains("namespaced"), "{roles}");
    eventually("a status is written", || {
        (namespace.status("payments")["conditions"][0]["status"] == "True").then_some(())
    });
    drop(release);
}
