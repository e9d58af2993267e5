//! The kubelet gives a restarted container the proof that its predecessor has ended. `tests/stores/long/restarts.rs` has the other cases.

use leasewarden_e2e::eventually;
use serde_json::json;

use crate::{
    holders::signal,
    replicas::{exhaust_memory, namespace, readme_program, start},
    support::{Namespace, node},
};

fn log_with(namespace: &Namespace, pod: &str, texts: &[&str]) -> String {
    eventually((pod, "logs", texts), || {
        let log = node()
            .kubectl(&["logs", "-n", &namespace.0, pod])
            .unwrap_or_default();
        if texts.iter().all(|text| log.contains(text)) {
            Ok(log)
        } else {
            Err(log)
        }
    })
}

#[test]
fn the_readme_program_frees_its_lock_after_a_restart_unless_it_shares_its_processes() {
    let namespace = namespace("restarts");
    start(&namespace, "readme", readme_program(), json!({}));
    let shared = json!({
        "image": concat!("ghcr.io/leasewarden/leasewarden:", env!("CARGO_PKG_VERSION")),
        "args": ["run", "shared", "--ttl=1h", "--", "/usr/local/bin/leasewarden", "status", "shared", "--watch"],
    });
    start(
        &namespace,
        "shared",
        shared,
        json!({"shareProcessNamespace": true}),
    );
    log_with(&namespace, "readme", &["sent an invoice"]);
    log_with(&namespace, "shared", &["HOLDER"]);

    exhaust_memory(node().wait_for_process(&namespace.0, "readme"));
    signal("-KILL", node().wait_for_process(&namespace.0, "shared"));
    let log = log_with(
        &namespace,
        "readme",
        &["crashed before this container restarted", "sent an invoice"],
    );
    assert!(!log.contains("WARN"), "{log}");
    log_with(&namespace, "shared", &["standing by"]);
}
