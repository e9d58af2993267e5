//! Deployments whose work fails or hangs. `kubectl get csleaders` must say so, and why.

use std::{thread::sleep, time::Duration};

use leasewarden_e2e::eventually;

use crate::{
    holders::{is_alive, processes, signal},
    programs::{PROGRAM, pods},
    support::{Namespace, Release, keep, node, pod_of},
};

const WATCHDOG: Duration = Duration::from_secs(10);

// One test, because each would have to install the operator.
#[test]
fn a_crash_loop_shows_as_failing_and_a_command_that_hangs_is_replaced() {
    let home = Namespace::new("work-operator");
    let (crashing, hanging) = (Namespace::new("crash-loop"), Namespace::new("hanging"));
    let _release = Release::install("work", &home, &["replicaCount=1"]);
    // The image has no other program. Without arguments, `run` exits with 64.
    pods(&crashing, 1, &["run", "orders", "--", PROGRAM, "run"]);
    // The kubelet's backoff passes meanwhile.
    a_frozen_server_is_replaced(&hanging);
    a_crash_loop_shows_as_failing(&crashing);
}

fn a_frozen_server_is_replaced(namespace: &Namespace) {
    let watchdog = format!("--watchdog={WATCHDOG:?}");
    // With this TTL, the test fails if the lock is left to expire.
    let run = [
        "run",
        "orders",
        "--restart",
        "--ttl=1h",
        "--grace-period=2s",
        &watchdog,
    ];
    let server = ["--probe=http://127.0.0.1:7080/", "--", PROGRAM, "dashboard"];
    pods(namespace, 2, &[&run[..], &server].concat());
    let first = namespace.leader_but("orders", &[]);
    let [.., command] = processes(namespace, &pod_of(&first));
    // The root file system is read-only, and has no /tmp.
    let variables = std::fs::read_to_string(format!("/proc/{command}/environ")).unwrap();
    assert!(
        variables.contains("LEASEWARDEN_PROGRESS_FILE=/dev/shm/"),
        "{variables}"
    );

    signal("-STOP", command);
    let second = namespace.leader_but("orders", &[&first]);
    assert!(!is_alive(command));
    assert_ne!(pod_of(&second), pod_of(&first));
    processes(namespace, &pod_of(&second));
    // Only its answers to the probe keep it the leader.
    sleep(WATCHDOG + Duration::from_secs(2));
    let status = namespace.status("orders");
    assert_eq!(status["holderIdentity"], second.as_str(), "{status:#}");
    let past = &status["history"][0];
    assert_eq!(past["holderIdentity"], first.as_str(), "{status:#}");
    assert_eq!(past["outcome"], "Stalled", "{status:#}");
    assert_eq!(past["failure"], "stalled: no progress for 10s", "{status:#}");
}

fn a_crash_loop_shows_as_failing(namespace: &Namespace) {
    let shows = |arguments: &[&str], parts: &[&str]| {
        eventually((arguments, "shows", parts), || {
            let all = [&["-n", &namespace.0], arguments].concat();
            let shown = node().kubectl(&all).map_err(|error| error.to_string())?;
            if parts.iter().all(|part| shown.contains(part)) {
                Ok(shown)
            } else {
                Err(shown)
            }
        })
    };
    shows(&["get", "pods"], &["CrashLoopBackOff"]);
    eventually("the failures are counted", || {
        let status = namespace.status("orders");
        let work = &status["work"];
        let is_counted = work["failures"].as_i64() >= Some(3) && work["lastFailure"] == "exit code 64";
        is_counted.then_some(()).ok_or(status)
    });
    let table = shows(
        &["get", "csleaders", "-o=wide"],
        &["STATE", "Failing", "exit code 64"],
    );
    keep("crash-loop.txt", &table);
    let warnings = "--field-selector=type=Warning,involvedObject.kind=ChangeStreamLeader";
    shows(&["get", "events", warnings], &["exit code 64"]);
}
