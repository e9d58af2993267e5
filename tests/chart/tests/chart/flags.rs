//! The program accepts the arguments that the chart passes.

use std::collections::BTreeSet;

use leasewarden_harness::leasewarden;
use serde_json::{Value, json};

use crate::{
    cases::Case,
    support::{args, name, output, render},
};

/// The options that the chart may pass to `leasewarden operator`.
pub(crate) const AGREED: [&str; 23] = [
    "--namespace",
    "--discovery",
    "--all-leases",
    "--status-policy",
    "--status-writes-per-second",
    "--delete-unused-leases-after",
    "--keep-lease",
    "--crash-takeover-namespace",
    "--crash-takeover-pod-selector",
    "--pause-namespace",
    "--opt-in-role",
    "--opt-in-service-account",
    "--events",
    "--leader-election",
    "--leader-election-lease-name",
    "--leader-election-ttl",
    "--log-format",
    "--log",
    "--health-probe-bind-address",
    "--metrics-bind-address",
    "--metrics-secure",
    "--metrics-cert-dir",
    "--context",
];

/// Checks that the program accepts the arguments of the Deployment, and returns their options.
pub(crate) fn accepted_options(case: &Case, objects: &[Value]) -> BTreeSet<String> {
    // Before it prints the help, the program checks the options and their values.
    output(leasewarden(&args(objects)).arg("--help")).unwrap_or_else(|said| panic!("{}: {said}", case.name));
    let options = args(objects).into_iter().skip(1);
    options
        .map(|arg| arg.split('=').next().unwrap().to_owned())
        .collect()
}

#[test]
fn the_program_accepts_the_arguments_of_the_helm_test() {
    let objects = render(&json!({}));
    let pod = crate::support::one(&objects, "Pod");
    let arguments: Vec<_> = pod["spec"]["containers"][0]["args"]
        .as_array()
        .unwrap()
        .iter()
        .map(|arg| arg.as_str().unwrap())
        .collect();
    assert_eq!(arguments[0], "selftest");
    output(leasewarden(&arguments).arg("--help")).unwrap();
}

#[test]
fn the_opt_in_is_offered_only_if_the_chart_manages_all_permissions() {
    for (values, is_offered) in [
        (json!({}), true),
        // `helm upgrade --reuse-values` leaves a new value empty.
        (json!({"operator": {"optIn": null}}), true),
        (json!({"operator": {"optIn": false}}), false),
        (json!({"scope": "Namespaced"}), false),
        (json!({"rbac": {"create": false}}), false),
        (
            json!({"serviceAccount": {"create": false, "name": "theirs"}}),
            false,
        ),
    ] {
        let objects = render(&values);
        let mut offer = args(&objects);
        offer.retain(|argument| argument.starts_with("--opt-in-"));
        let role = "lw-leasewarden-opt-in.leasewarden-system";
        let expected = [
            &format!("--opt-in-role={role}"),
            "--opt-in-service-account=leasewarden-system:lw-leasewarden",
        ];
        assert_eq!(offer, if is_offered { &expected[..] } else { &[] }, "{values}");
        assert_eq!(
            objects.iter().any(|object| name(object) == role),
            is_offered,
            "{values}"
        );
    }
}

#[test]
fn the_operator_is_told_to_keep_each_listed_lease() {
    let leases = json!([{"name": "orders"}, {"name": "returns", "namespace": "shop"}]);
    let objects =
        render(&json!({"operator": {"deleteUnusedLeasesAfter": "24h"}, "worker": {"leases": leases}}));
    for kept in [
        "--keep-lease=leasewarden-system/orders",
        "--keep-lease=shop/returns",
    ] {
        assert!(args(&objects).contains(&kept), "{:?}", args(&objects));
    }
}
