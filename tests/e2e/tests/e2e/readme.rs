//! The README's commands alone lead to a table with the cluster's own leaders.

use std::path::Path;

use leasewarden_e2e::eventually;

use crate::{
    getting_started::shell,
    support::{Namespace, Release, forget_crd, keep, node},
};

const ELECTIONS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// The README's command that begins like this. The node has the image already.
fn command(start: &str) -> String {
    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../README.md");
    let readme = std::fs::read_to_string(readme).unwrap();
    readme
        .lines()
        .map(|line| line.trim_start_matches("$ "))
        .find(|line| line.starts_with(start))
        .unwrap()
        .to_owned()
}

#[test]
fn the_chart_shows_the_scheduler_and_the_controller_manager_and_records_a_restart() {
    forget_crd();
    // These two only clean up.
    let namespace = Namespace("leasewarden-system".to_owned());
    let _release = Release {
        name: "leasewarden",
        namespace: &namespace,
    };
    shell(&command("helm install "));
    let lease = |name| node().json(&["get", "lease", "-n", "kube-system", name]).unwrap();
    let holder = |name| lease(name)["spec"]["holderIdentity"].as_str().unwrap().to_owned();
    let table = eventually("the table has the cluster's own leaders", || {
        let table = shell(&command("kubectl get csleaders"));
        let is_shown = |name| {
            let words = [name, &holder(name), "Leading"].map(str::to_owned);
            table
                .lines()
                .any(|row| words.iter().all(|word| row.contains(word)))
        };
        if ELECTIONS.into_iter().all(is_shown) {
            Ok(table)
        } else {
            Err(table)
        }
    });
    keep("readme.txt", &table);
    assert!(
        !table.contains("kube-node-lease") && !table.contains("apiserver"),
        "{table}"
    );

    let first = holder("kube-scheduler");
    node().restart_scheduler().unwrap();
    let status = eventually("the status shows the new scheduler", || {
        let object = node()
            .json(&["get", "csleaders", "-n", "kube-system", "kube-scheduler"])
            .ok()?;
        (object["status"]["holderIdentity"].as_str()? != first).then(|| object["status"].clone())
    });
    let past = &status["history"][0];
    assert!(
        past["holderIdentity"] == *first && past["ended"] == "Released",
        "{status}"
    );
    for name in ELECTIONS {
        let metadata = &lease(name)["metadata"];
        assert!(
            metadata["labels"].is_null() && metadata["annotations"].is_null(),
            "{metadata}"
        );
    }
}
