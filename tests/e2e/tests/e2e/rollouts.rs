//! The manifests for Rust, `run` and the sidecar, with the promises of `docs/rollouts.md`.

use std::{
    io::{self, Write as _},
    net::TcpStream,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use leasewarden_e2e::{Node, eventually};
use serde_json::json;

use crate::support::{Namespace, living, node, pod_of, yaml};

const SIDECAR: &str = include_str!("../../../../docs/sidecar.md");
const ROLLOUTS: &str = include_str!("../../../../docs/rollouts.md");
/// This outlasts a TTL, and the 15 s after which a check without an answer gives up.
const LONG: Duration = Duration::from_secs(20);

/// A guide's Deployment, in a namespace of its own.
struct App {
    namespace: Namespace,
    name: &'static str,
    role: &'static str,
    stream: &'static str,
}

impl App {
    fn deploy(name: &'static str, role: &'static str, stream: &'static str, manifest: &str) -> Self {
        // The namespace of an earlier test may still be terminating.
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let namespace = Namespace::new(&format!("rollout-{}", COUNT.fetch_add(1, Relaxed)));
        namespace.apply(manifest);
        Self {
            namespace,
            name,
            role,
            stream,
        }
    }

    fn finishes_rollout(&self) {
        self.namespace
            .kubectl(&["rollout", "status", "deployment", self.name, "--timeout=180s"]);
    }

    fn pods(&self) -> Vec<String> {
        living(&self.namespace.json(&["get", "pods"]))
    }

    fn log(&self, pod: &str) -> String {
        let logs = ["logs", "-n", &self.namespace.0, pod, "--all-containers"];
        node().kubectl(&logs).unwrap_or_default()
    }

    /// Waits until one of these Pods leads, and has done a further piece of work.
    fn works_in(&self, pods: &[String]) {
        let mut before = None;
        eventually((self.name, "works in one of", pods), || {
            let pod = pod_of(self.namespace.lease(self.stream)["spec"]["holderIdentity"].as_str()?);
            let done = self.log(&pod).matches(" token ").count();
            let (leader, earlier) = before.replace((pod.clone(), done))?;
            (pods.contains(&pod) && leader == pod && done > earlier).then_some(())
        });
    }

    fn addresses(&self) -> Vec<String> {
        let addresses = self
            .namespace
            .kubectl(&["get", "pods", "-o=jsonpath={.items[*].status.podIP}"]);
        addresses.split(' ').map(str::to_owned).collect()
    }
}

fn probe(address: &str, path: &str) -> io::Result<String> {
    let mut connection = TcpStream::connect((address, 8081))?;
    connection.set_read_timeout(Some(LONG))?;
    write!(connection, "GET {path} HTTP/1.0\r\n\r\n")?;
    io::read_to_string(connection)
}

// One test, so that the three share its waits.
#[test]
fn a_rollout_without_the_role_stops_until_the_grant_and_an_outage_makes_no_pod_unready() {
    let (sidecar, _) = yaml(SIDECAR, 0).split_once("curlimages/").unwrap();
    let (_, rest) = yaml(SIDECAR, 0).split_once("  done").unwrap();
    let shipping = include_str!("../../../../examples/shipping/deployment.yaml");
    let run = yaml(include_str!("../../../../docs/run.md"), 0);
    let apps = [
        App::deploy("shipping", "shipping", "shipping", shipping),
        App::deploy("worker", "worker", "orders", run),
        App::deploy(
            "shop",
            "shop-leases",
            "orders",
            &format!("{sidecar}worker:1{rest}"),
        ),
    ];
    apps.iter().for_each(App::finishes_rollout);
    no_probe_fails_in_an_outage(&apps);

    let old = apps.each_ref().map(App::pods);
    for app in &apps {
        app.namespace
            .kubectl(&["set", "serviceaccount", "deployment", app.name, "default"]);
    }
    let new: Vec<_> = apps
        .iter()
        .zip(&old)
        .map(|(app, old)| denied_pod(app, old))
        .collect();
    thread::sleep(LONG);
    for ((app, old), new) in apps.iter().zip(&old).zip(&new) {
        let ready = r#"-o=jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
        assert_eq!(app.namespace.kubectl(&["get", "pod", new, ready]), "False");
        assert_eq!(app.pods().len(), old.len() + 1);
        assert!(old.iter().all(|pod| app.pods().contains(pod)));
        app.works_in(old);
        let account = format!("--serviceaccount={}:default", app.namespace.0);
        app.namespace
            .kubectl(&["create", "rolebinding", "granted", "--role", app.role, &account]);
    }
    for (app, old) in apps.iter().zip(&old) {
        app.finishes_rollout();
        let pods = app.pods();
        assert!(pods.iter().all(|pod| !old.contains(pod)), "{pods:?}");
        app.works_in(&pods);
    }
}

/// Waits for a new Pod whose log says what to grant.
fn denied_pod(app: &App, old: &[String]) -> String {
    eventually((app.name, "has a new Pod that says what to grant"), || {
        let new = app.pods().into_iter().find(|pod| !old.contains(pod))?;
        let says = |line: &str| line.contains("not ready, because") && line.contains("kubectl create role");
        app.log(&new).lines().any(says).then_some(new)
    })
}

/// The kubelet cannot report in an outage, so this asks the Pods itself.
fn no_probe_fails_in_an_outage(apps: &[App]) {
    let addresses: Vec<_> = apps.iter().flat_map(App::addresses).collect();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(node().plane().pause_apiserver()).unwrap();
    let (began, mut failures) = (Instant::now(), Vec::new());
    while began.elapsed() < LONG {
        for address in &addresses {
            let replies = ["/healthz", "/readyz"].map(|path| probe(address, path));
            let has_failed =
                |reply: &io::Result<String>| !reply.as_ref().is_ok_and(|reply| reply.contains(" 200 OK"));
            failures.extend(replies.into_iter().filter(has_failed));
        }
        thread::sleep(Duration::from_millis(500));
    }
    runtime.block_on(node().plane().resume_apiserver()).unwrap();
    assert!(failures.is_empty(), "{failures:?}");
}

#[test]
fn the_sidecar_of_the_guide_leads_with_a_spread_and_a_drain_leaves_a_pod() {
    let spread = format!("spec:\n{}", yaml(ROLLOUTS, 1)).replace('\n', "\n      ");
    let manifest = yaml(SIDECAR, 0).replace("\n    spec:", &format!("\n    {spread}"));
    assert!(yaml(ROLLOUTS, 0).lines().all(|probe| manifest.contains(probe)));
    let app = App::deploy("shop", "shop-leases", "orders", &manifest);
    app.namespace.apply(yaml(ROLLOUTS, 2));
    app.finishes_rollout();
    let pods = app.pods();
    eventually("a Pod leads", || {
        let lease = app.namespace.lease("orders");
        pods.contains(&pod_of(lease["spec"]["holderIdentity"].as_str()?))
            .then_some(())
    });
    let spec = &app.namespace.json(&["get", "pod", &pods[0]])["spec"];
    assert_eq!(spec["topologySpreadConstraints"][0]["maxSkew"], 1);

    app.namespace.kubectl(&[
        "wait",
        "pdb/shop",
        "--for=jsonpath={.status.disruptionsAllowed}=1",
        "--timeout=180s",
    ]);
    // As in a drain, the replacement finds no node.
    node().kubectl(&["cordon", Node::NAME]).unwrap();
    let evictions = pods.iter().map(|pod| {
        let file = node().folder().join("eviction.json");
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        std::fs::write(&file, eviction.to_string()).unwrap();
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", app.namespace.0);
        node().kubectl(&["create", "--raw", &path, "--filename", &file.to_string_lossy()])
    });
    let evictions: Vec<_> = evictions.collect();
    node().kubectl(&["uncordon", Node::NAME]).unwrap();
    assert!(
        matches!(&evictions[..], [Ok(_), Err(error)] if error.to_string().contains("disruption budget")),
        "{evictions:?}"
    );
}
