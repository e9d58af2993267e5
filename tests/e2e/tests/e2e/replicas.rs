//! Replicas in `restricted` Pods with a read-only root, which compete without the operator.

use std::process::Command;

use leasewarden_e2e::eventually;
use serde_json::{Value, json};

use crate::support::{Namespace, node, restricted};

/// `examples/embed.rs`, which is the README's program.
pub(crate) fn readme_program() -> Value {
    json!({"image": "leasewarden.local/embed:1"})
}

/// A namespace whose Pods may use Leases.
pub(crate) fn namespace(name: &str) -> Namespace {
    let namespace = Namespace::new(name);
    let verbs = "--verb=get,create,update,patch,list,watch";
    namespace.kubectl(&["create", "role", "leases", verbs, "--resource=leases"]);
    let account = format!("--serviceaccount={name}:default");
    namespace.kubectl(&["create", "rolebinding", "leases", "--role=leases", &account]);
    eventually("the service account exists", || {
        node()
            .kubectl(&["get", "-n", name, "serviceaccount", "default"])
            .ok()
    });
    namespace
}

/// Starts a Pod with this container. `spec` has the Pod's other fields.
pub(crate) fn start(namespace: &Namespace, name: &str, mut container: Value, mut spec: Value) {
    container["name"] = "worker".into();
    container["resources"] = json!({"requests": {"memory": "16Mi"}, "limits": {"memory": "128Mi"}});
    container["securityContext"] = restricted();
    spec["containers"] = json!([container]);
    let metadata = json!({"name": name, "namespace": namespace.0});
    node()
        .apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
        .unwrap();
}

/// Uses up the memory of this process's container, until the kernel kills the process.
pub(crate) fn exhaust_memory(process: u32) {
    let groups = std::fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap();
    let v1 = groups
        .lines()
        .find_map(|line| Some(format!("/memory{}", line.split_once(":memory:")?.1)));
    let group = v1.unwrap_or_else(|| groups.trim().trim_start_matches("0::").to_owned());
    // With cgroup v1, the kernel kills only one process of the container.
    std::fs::write(format!("/proc/{process}/oom_score_adj"), "1000").unwrap();
    let script =
        r#"echo $$ > "/sys/fs/cgroup$0/cgroup.procs" && exec dd if=/dev/zero of=/dev/null bs=256M count=1"#;
    Command::new("sh").args(["-c", script, &group]).status().unwrap();
}
