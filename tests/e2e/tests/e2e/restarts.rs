//! The kubelet gives a restarted container the proof that its predecessor has ended. `tests/stores/long/restarts.rs` has the other cases.

use serde_json::json;

use crate::{
    holders::signal,
    replicas::{exhaust_memory, namespace, readme_program, start},
    support::node,
};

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
    namespace.log_with("readme", &["sent an invoice"]);
    namespace.log_with("shared", &["HOLDER"]);

    exhaust_memory(node().wait_for_process(&namespace.0, "readme"));
    signal("-KILL", node().wait_for_process(&namespace.0, "shared"));
    let log = namespace.log_with(
        "readme",
        &["crashed before this container restarted", "sent an invoice"],
    );
    assert!(!log.contains("WARN"), "{log}");
    namespace.log_with("shared", &["standing by"]);
}
