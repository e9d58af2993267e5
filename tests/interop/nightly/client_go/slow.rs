//! Slow and lost requests. With a TTL of 15 s, each of these keeps a leadership, and lets a free lock be acquired.
//!
//! client-go's elector runs beside ours with its default durations. If ours fails, the message says how client-go did.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasewarden::Leadership;
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Fault, FaultProxy, Match, Rule};
use leasewarden_harness::{LIMIT, Namespace, Replica, eventually, log};
use tokio::net::TcpListener;

use super::ClientGo;

/// One leader of ours and one of client-go's, each with its own Lease.
struct Pair {
    ours: Replica,
    leadership: Leadership,
    client_go: ClientGo,
}

impl Pair {
    async fn new(ours: Replica, ns: &Namespace, kubeconfig: &Path) -> Self {
        let client_go = ClientGo::start(ns, kubeconfig, "client-go", "beside", &[]).await;
        let leadership = ours.leads().await;
        client_go.leads().await;
        Self {
            ours,
            leadership,
            client_go,
        }
    }

    /// Waits for four renewals, which takes longer than a TTL, and checks that our leadership was not lost.
    async fn keep_their_leaderships(&self, fault: &str) {
        let renewed = tokio::time::timeout(LIMIT, self.ours.renews(4)).await;
        let client_go = if self.client_go.has_led_once() {
            "kept"
        } else {
            "lost"
        };
        println!("{fault}: client-go {client_go} its leadership");
        assert!(
            renewed.is_ok() && self.leadership.is_valid(),
            "{fault}: ours was lost, client-go {client_go} its own: {:?}",
            self.ours.events()
        );
    }
}

/// An admission webhook on the Leases of a namespace. Its backend accepts connections and never answers.
struct DeadWebhook(Arc<AtomicUsize>);

impl DeadWebhook {
    async fn install(plane: &ControlPlane, ns: &Namespace, seconds: u64) -> Self {
        let backend = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let (port, namespace) = (backend.local_addr().unwrap().port(), ns.name());
        let calls = Arc::<AtomicUsize>::default();
        let count = Arc::clone(&calls);
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok(connection) = backend.accept().await {
                open.push(connection);
                count.fetch_add(1, Ordering::SeqCst);
            }
        });
        let configuration = format!(
            "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingWebhookConfiguration\n\
             metadata: {{name: {namespace}}}\nwebhooks:\n- name: dead.example.com\n  failurePolicy: Ignore\n  \
             timeoutSeconds: {seconds}\n  sideEffects: None\n  admissionReviewVersions: [v1]\n  \
             clientConfig: {{url: \"https://127.0.0.1:{port}/\"}}\n  \
             namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {namespace}}}}}\n  rules:\n  \
             - {{apiGroups: [coordination.k8s.io], apiVersions: [v1], resources: [leases], operations: [CREATE, UPDATE]}}\n"
        );
        plane.apply_yaml(&configuration).await.unwrap();
        Self(calls)
    }

    async fn is_called(&self) {
        eventually("the webhook is called", async || {
            self.0.load(Ordering::SeqCst) > 0
        })
        .await;
    }
}

async fn behind_a_dead_webhook(plane: &ControlPlane, seconds: u64) {
    let ns = Namespace::on(plane, "webhook").await;
    let stream = format!("webhook-of-{seconds}s");
    let ours = Replica::of(&stream, ns.locks(), "ours", 15);
    let pair = Pair::new(ours, &ns, plane.kubeconfig_path()).await;
    DeadWebhook::install(plane, &ns, seconds).await.is_called().await;
    pair.keep_their_leaderships(&stream).await;
    // Two writes: it creates the Lease, and then acquires it.
    let free = Replica::of("free", ns.locks(), "ours", 15).leads().await;
    assert!(free.is_valid() && pair.leadership.is_valid());
}

/// Applies these rules to the writes of a Lease, in order.
async fn behind_a_proxy(what: &str, rules: &[(Option<u64>, Fault)]) {
    let ns = Namespace::new("slow").await;
    let (proxy, other_proxy) = (ns.proxy(), ns.proxy());
    let folder = tempfile::tempdir().unwrap();
    let kubeconfig = folder.path().join("kubeconfig");
    other_proxy.write_kubeconfig(&kubeconfig).unwrap();
    let ours = Replica::new(ns.locks_behind(&proxy), "ours", 15);
    let pair = Pair::new(ours, &ns, &kubeconfig).await;
    let rules_of = |proxy: &FaultProxy, lease: &str| -> Vec<Rule> {
        let add = |(times, fault): &(Option<u64>, Fault)| {
            let writes = Match::put(ns.path(lease));
            let writes = times.map_or(writes.clone(), |times| writes.times(times));
            proxy.rule(writes, fault.clone())
        };
        rules.iter().map(add).collect()
    };
    rules_of(&other_proxy, "beside");
    let faults = [rules_of(&proxy, "orders"), rules_of(&proxy, "free")];
    pair.keep_their_leaderships(what).await;
    let free = Replica::of("free", ns.locks_behind(&proxy), "ours", 15)
        .leads()
        .await;
    assert!(free.is_valid() && pair.leadership.is_valid());
    assert!(
        faults.iter().flatten().all(|fault| fault.fired() > 0),
        "{faults:?}"
    );
}

#[tokio::test]
async fn scenario_03_writes_that_are_never_answered_cost_no_leadership() {
    let slow = Fault::Delay(Duration::from_secs(3));
    let (one, two) = ([(Some(1), Fault::Hold), (None, slow)], [(Some(2), Fault::Hold)]);
    tokio::join!(
        behind_a_proxy("one is never answered, the others take 3 s", &one),
        behind_a_proxy("two in a row are never answered", &two),
    );
}

mod own_cluster {
    use super::*;

    #[tokio::test]
    async fn scenario_03_scenario_27_a_dead_admission_webhook_costs_no_leadership_and_the_log_names_it() {
        log::begin();
        // This test has a control plane of its own. The API server allows a limited number of requests at once, and these are slow.
        let plane = ControlPlane::builder().without_controller_manager();
        let plane = plane.start().await.unwrap();
        tokio::join!(behind_a_dead_webhook(&plane, 3), behind_a_dead_webhook(&plane, 6));
        let named = ["webhook-of-", "The usual cause is an admission webhook"];
        assert_ne!(log::lines(&named), [""; 0]);
        plane.stop().unwrap();
    }
}
