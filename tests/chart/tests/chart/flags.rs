//! The program accepts the arguments that the chart passes.

use std::{collections::BTreeSet, path::PathBuf, process::Command};

use serde_json::json;

use crate::{
    cases::cases,
    support::{args, output, render},
};

/// The program, in the target folder of the tests. `make test` builds both.
pub(crate) fn leasewarden() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let program = test
        .parent()
        .and_then(|deps| deps.parent())
        .unwrap()
        .join("leasewarden");
    assert!(
        program.is_file(),
        "{} is missing: cargo build --features cli",
        program.display()
    );
    program
}

/// The options that the chart may pass to `leasewarden operator`.
const AGREED: [&str; 18] = [
    "--namespace",
    "--discovery",
    "--status-policy",
    "--status-writes-per-second",
    "--delete-unused-leases-after",
    "--crash-takeover-namespace",
    "--crash-takeover-pod-selector",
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

#[test]
fn the_program_accepts_every_argument_of_the_deployment() {
    let mut passed = BTreeSet::new();
    for case in cases("other") {
        let objects = render(&case.values);
        // Before it prints the help, the program checks the options and their values.
        let mut program = Command::new(leasewarden());
        program.args(args(&objects)).arg("--help");
        output(&mut program).unwrap_or_else(|said| panic!("{}: {said}", case.name));
        passed.extend(
            args(&objects)
                .iter()
                .skip(1)
                .map(|arg| arg.split('=').next().unwrap().to_owned()),
        );
    }
    let agreed: BTreeSet<_> = AGREED.into_iter().map(str::to_owned).collect();
    assert_eq!(passed, agreed, "what the cases pass, and what is agreed");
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
    output(Command::new(leasewarden()).args(arguments).arg("--help")).unwrap();
}
