//! A rollout of the operator waits for no TTL. `make bench ARGS=operator` measures how quick the hand-over is.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
    sync::{Arc, Mutex},
    thread,
    time::Instant,
};

use leasewarden_e2e::{eventually, handovers};
use leasewarden_harness::Process;

use crate::support::{Namespace, Release, node};

/// The holders that the watch reported, and when. Empty if the lock was free.
type Seen = Arc<Mutex<Vec<(Instant, String)>>>;

/// Follows the holder of a Lease until the process is killed.
fn follow(namespace: &str, lease: &str) -> (Process, Seen) {
    let column = "custom-columns=HOLDER:.spec.holderIdentity";
    let mut kubectl = node().plane().kubectl();
    kubectl
        .args([
            "get",
            "lease",
            lease,
            "-n",
            namespace,
            "--watch",
            "--no-headers",
            "-o",
            column,
        ])
        .stdout(Stdio::piped());
    let mut kubectl = Process::start_uncaptured(&mut kubectl);
    let lines = BufReader::new(kubectl.take_stdout()).lines();
    let seen = Seen::default();
    let noted = Arc::clone(&seen);
    thread::spawn(move || {
        for line in lines.map_while(Result::ok) {
            let holder = line
                .trim()
                .trim_matches(|c| c == '<' || c == '>')
                .replace("none", "");
            noted.lock().unwrap().push((Instant::now(), holder));
        }
    });
    (kubectl, seen)
}

#[test]
fn a_rollout_hands_the_operators_lock_over_without_waiting_for_its_ttl() {
    let namespace = Namespace::new("rollout");
    // A standby that missed the release would wait for longer than this test does.
    let release = Release::install("lw", &namespace, &[r#"operator.leaderElection.ttl="60m""#]);
    let lease = "lw-leasewarden";
    let holder = || {
        namespace.lease(lease)["spec"]["holderIdentity"]
            .as_str()
            .map(str::to_owned)
    };
    let first = eventually("a replica leads", || holder().filter(|holder| !holder.is_empty()));
    let pods = release.pods();
    let (mut kubectl, seen) = follow("rollout", lease);
    eventually("the watch is open", || {
        (!seen.lock().unwrap().is_empty()).then_some(())
    });
    namespace.kubectl(&["rollout", "restart", "deployment/lw-leasewarden"]);
    namespace.kubectl(&["rollout", "status", "deployment/lw-leasewarden", "--timeout=180s"]);
    eventually("all Pods are others", || {
        let now = release.pods();
        (now.len() == pods.len() && now.iter().all(|pod| !pods.contains(pod))).then_some(())
    });
    let last = eventually("one of them leads, and the watch has told", || {
        let now = holder().filter(|holder| !holder.is_empty() && *holder != first)?;
        let told = seen
            .lock()
            .unwrap()
            .last()
            .is_some_and(|(_, holder)| *holder == now);
        told.then_some(now)
    });
    kubectl.kill();
    let seen = seen.lock().unwrap().clone();
    let gaps = handovers(&seen).unwrap_or_else(|error| panic!("{error}: {seen:?}"));
    println!("from {first} to {last}; without a holder: {gaps:?}");
    assert!(!gaps.is_empty(), "nobody released it: {seen:?}");
}
