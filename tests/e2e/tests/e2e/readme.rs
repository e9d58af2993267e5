//! The README's commands alone lead to a table with a stream of the user's, and the cluster's own leaders.

use std::path::Path;

use leasewarden_e2e::eventually;

use crate::{
    getting_started::shell,
    support::{Namespace, Release, forget_crd, keep, node, pod_of},
};

const ELECTIONS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// The README's command that begins like this. The node has the image already.
fn command(start: &str) -> String {
    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../README.md");
    let readme = std::fs::read_to_string(readme).unwrap();
    readme
        .replace("\\\n", "")
        .lines()
        .map(|line| line.trim_start_matches("$ "))
        .find(|line| line.starts_with(start))
        .unwrap()
        .to_owned()
}

/// Deletes the README's replicas, also if the test fails.
struct Workers;

impl Drop for Workers {
    fn drop(&mut self) {
        let delete = "kubectl delete --cascade=foreground --filename examples/getting-started.yaml";
        let _ = std::panic::catch_unwind(|| shell(&format!("{delete}; kubectl delete lease/orders")));
    }
}

fn a_killed_leader_is_replaced_and_its_stream_is_leading() {
    let status = || {
        node()
            .json(&["get", "csleaders", "-n", "default", "orders"])
            .unwrap()["status"]
            .take()
    };
    let first = status()["holderIdentity"].as_str().unwrap().to_owned();
    shell(&format!(
        "kill -KILL {}",
        node().wait_for_process("default", &pod_of(&first))
    ));
    eventually("another replica leads", || {
        status()["holderIdentity"]
            .as_str()
            .is_some_and(|holder| holder != first)
            .then_some(())
    });
    let row = shell("kubectl get csleaders orders --output wide");
    assert!(
        row.contains(" Leading ") && row.contains("Failed once (crashed"),
        "{row}"
    );
}

#[test]
fn each_row_has_a_holder_and_an_expiry_and_takeovers_are_recorded() {
    forget_crd();
    // These two only clean up.
    let namespace = Namespace("leasewarden-system".to_owned());
    let _release = Release {
        name: "leasewarden",
        namespace: &namespace,
    };
    shell(&command("helm install "));
    let _workers = Workers;
    shell(&command("kubectl apply "));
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
        let is_whole = |row: &str| {
            let cells: Vec<_> = row.split_whitespace().collect();
            matches!(cells[..], [_, _, _, "True", _, expires, "Leading", _] if expires.ends_with('Z'))
        };
        if ELECTIONS.into_iter().all(is_shown)
            && table.contains(" worker-")
            && table.lines().skip(1).all(is_whole)
        {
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

    a_killed_leader_is_replaced_and_its_stream_is_leading();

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
