//! Deploys the program of `docs/rust-kubernetes.md` with the commands of that page, and causes the faults that the page lists.
//!
//! The reader has only the role `admin` in one namespace, and the chart knows nothing of that namespace.

use std::time::Instant;

use leasewarden_e2e::eventually;
use leasewarden_harness::Standstill;
use serde_json::Value;

use crate::{
    getting_started::shell,
    holders::signal,
    support::{Namespace, Recording, Release, chart, keep, living, node, pod_of},
};

const NAME: &str = "shipping";

/// Runs the commands below a heading of the guide.
fn follow(heading: &str) -> String {
    follow_page(include_str!("../../../../docs/rust-kubernetes.md"), heading)
}

fn follow_page(page: &str, heading: &str) -> String {
    let (_, section) = page.split_once(heading).unwrap();
    let commands = section.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();
    // The release has other names than in the guide, because the README's test may still be removing those.
    let commands = commands
        .replace("--namespace shop", "")
        .replace("leasewarden-system", "shipping-operator")
        .replace("leasewarden-opt-in.", "shipping-leasewarden-opt-in.")
        .replace(":leasewarden", ":shipping-leasewarden");
    as_reader(&format!("cd examples/shipping{commands}"))
}

fn as_reader(commands: &str) -> String {
    shell(&commands.replace("kubectl", "kubectl --namespace shipping --as kim"))
}

fn working_leader_but(namespace: &Namespace, others: &[&str]) -> String {
    let leader = namespace.leader_but(NAME, others);
    let log = namespace.log_with(&pod_of(&leader), &["shipped a parcel"]);
    assert!(!log.contains('\x1b'), "{log}");
    leader
}

fn container(namespace: &Namespace, pod: &str) -> Value {
    namespace.json(&["get", "pod", pod])["status"]["containerStatuses"][0].take()
}

fn pods(namespace: &Namespace) -> Vec<String> {
    living(&namespace.json(&["get", "pods"]))
}

// One test, because each would have to install the operator.
#[test]
fn the_guide_leads_to_three_pods_that_survive_its_faults() {
    let (home, namespace) = (Namespace::new("shipping-operator"), Namespace::new(NAME));
    namespace.add_admin("kim");
    let release = Release::install(NAME, &home, &["replicaCount=1"]);
    keep("shipping.txt", &follow("3. Deploy it"));
    assert_eq!(pods(&namespace).len(), 3);

    a_rolling_update_hands_over(&namespace);
    let standstill = Standstill::watch();
    let crashed = break_leader(&namespace, "allocate");
    // On a machine that stands still, the example's TTL can run out before the kubelet restarts the container.
    assert!(
        crashed["crashReason"] == "Restarted"
            || (crashed["ended"] == "Expired" && standstill.excuses("the lock expired before the restart")),
        "{crashed}"
    );
    keep("shipping-crash.json", &crashed.to_string());
    a_killed_leader_is_replaced(&namespace);
    let stalled = break_leader(&namespace, "block");
    assert_eq!(stalled["outcome"], "Stalled", "{stalled}");
    eventually("the probe has had an answer, and not a timeout", || {
        namespace
            .kubectl(&["get", "events"])
            .contains("Liveness probe failed: HTTP probe failed with statuscode: 503")
    });
    its_object_pauses_it(&namespace);
    follow("5. Clean up");
    eventually("the stream is idle", || {
        let row = as_reader("kubectl get csleaders shipping --output wide");
        row.contains(" Idle ").then_some(()).ok_or(row)
    });
    follow("3. Deploy it");
    working_leader_but(&namespace, &[]);
    no_pod_is_killed_when_all_is_deleted(&namespace);
    a_deleted_namespace_leaves_nothing_behind(&release);
}

fn its_object_pauses_it(namespace: &Namespace) {
    follow_page(
        include_str!("../../../../docs/crash-takeover.md"),
        "1. Enable it in your namespace",
    );
    as_reader(
        r#"kubectl patch csleaders shipping --type merge --patch '{"spec": {"paused": {"reason": "stocktaking"}}}'
        kubectl wait csleaders/shipping --for=jsonpath='{.status.holderIdentity}=paused: stocktaking (spec.paused)' --timeout=2m
        kubectl delete csleaders shipping"#,
    );
    working_leader_but(namespace, &["paused: stocktaking (spec.paused)"]);
}

fn a_deleted_namespace_leaves_nothing_behind(release: &Release<'_>) {
    node().kubectl(&["delete", "namespace", NAME]).unwrap();
    let (home, pod) = (release.namespace, &release.pods()[0]);
    eventually("the operator has noticed it", || {
        home.kubectl(&["logs", pod])
            .contains("the namespace has opted out")
    });
    let path = format!("/api/v1/namespaces/{}/pods/{pod}:8080/proxy/metrics", home.0);
    let metrics = node().kubectl(&["get", "--raw", &path]).unwrap();
    assert!(!metrics.contains("leasewarden_request_failing{"), "{metrics}");
    let upgrade = [
        "upgrade",
        NAME,
        &chart(),
        "-n",
        &home.0,
        "--reuse-values",
        "--wait",
    ];
    node().helm(&upgrade).unwrap();
}

fn a_rolling_update_hands_over(namespace: &Namespace) {
    working_leader_but(namespace, &[]);
    follow("4. Roll out an update");
    let status = eventually("a new Pod leads", || {
        let status = namespace.status(NAME);
        let pod = pod_of(status["holderIdentity"].as_str()?);
        pods(namespace).contains(&pod).then_some(status)
    });
    assert_eq!(status["work"]["failures"].as_i64().unwrap_or(0), 0, "{status:#}");
}

fn a_killed_leader_is_replaced(namespace: &Namespace) {
    let leader = working_leader_but(namespace, &[]);
    let process = node().wait_for_process(NAME, &pod_of(&leader));
    let restarts = container(namespace, &pod_of(&leader))["restartCount"].as_i64();
    let began = Instant::now();
    signal("-KILL", process);
    namespace.leader_but(NAME, &[&leader]);
    println!(
        "the status showed the next leader {:.1?} after the kill",
        began.elapsed()
    );
    eventually("the container is back", || {
        let container = container(namespace, &pod_of(&leader));
        (container["restartCount"].as_i64() > restarts && container["ready"] == true)
            .then_some(())
            .ok_or(container)
    });
}

/// Waits until another leader works and the broken container is back. Returns its entry in the history.
fn break_leader(namespace: &Namespace, fault: &str) -> Value {
    let leader = working_leader_but(namespace, &[]);
    let pod = pod_of(&leader);
    let restarts = container(namespace, &pod)["restartCount"].as_i64();
    let process = node().wait_for_process(&namespace.0, &pod);
    let file = format!("/proc/{process}/root/dev/shm/{fault}");
    std::fs::write(&file, "").unwrap();
    // Only its owner may remove it.
    std::os::unix::fs::chown(file, Some(65532), None).unwrap();
    working_leader_but(namespace, &[&leader]);
    eventually("the container has restarted", || {
        let container = container(namespace, &pod);
        let is_back = container["restartCount"].as_i64() > restarts && container["ready"] == true;
        is_back.then_some(()).ok_or(container)
    });
    let status = namespace.status(NAME);
    let mut history = status["history"].as_array().unwrap().iter();
    history
        .find(|past| past["holderIdentity"] == *leader)
        .unwrap()
        .clone()
}

fn no_pod_is_killed_when_all_is_deleted(namespace: &Namespace) {
    let pods = pods(namespace);
    let format =
        r#"-o=jsonpath={.metadata.name}={.status.containerStatuses[0].state.terminated.exitCode}{"\n"}"#;
    let exits = Recording::start("shipping-exits", &["get", "pods", "-n", NAME, "--watch", format]);
    let all_show = |code: &str| {
        eventually(("each Pod shows the exit code", code), || {
            let text = exits.text();
            pods.iter()
                .all(|pod| text.contains(&format!("{pod}={code}\n")))
                .then_some(())
                .ok_or(text)
        });
    };
    all_show("");
    let began = Instant::now();
    as_reader("kubectl delete --filename examples/shipping/deployment.yaml --cascade=foreground");
    println!("the example was deleted after {:.1?}", began.elapsed());
    all_show("0");
}
