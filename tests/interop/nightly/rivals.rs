//! A rolling update from kube-leader-election or kube-lease-manager to Leasewarden, and back, as in `docs/migrate.md`.
//!
//! Only one of their replicas runs at a time. They write without a `resourceVersion`, so in a race one could overwrite our leader.

use std::path::{Path, PathBuf};

use leasewarden::{Grant, InstanceId, LeaseLockService, LockError, LockService, StreamName, Ttl};
use leasewarden_faultproxy::FaultProxy;
use leasewarden_harness::{
    Namespace,
    electors::{Elector, Ours, Span, Terms, overlaps},
    eventually,
};

/// Without `exact_name`, a stream with this name would have another Lease.
const LEASE: &str = "shop.example.com";
/// The TTL of the programs in `tools/rivals`.
const TTL: u64 = 15;

/// A replica of the program with the other library.
struct Rival {
    elector: Elector,
    proxy: FaultProxy,
}

impl Rival {
    fn start(program: &Path, ns: &Namespace, id: &str) -> Self {
        let (proxy, kubeconfig) = (ns.proxy(), ns.folder().join(id));
        proxy.write_kubeconfig(&kubeconfig).unwrap();
        let arguments = [
            // kube would ask the developer's proxy even for this machine.
            "--unset=HTTPS_PROXY",
            "--unset=https_proxy",
            program.to_str().unwrap(),
            &format!("--kubeconfig={}", kubeconfig.display()),
            &format!("--namespace={}", ns.name()),
            &format!("--lease={LEASE}"),
            &format!("--id={id}"),
        ];
        let elector = Elector::start(Path::new("env"), &arguments, true);
        Self { elector, proxy }
    }

    async fn has_read_the_lease(&self) {
        let replies = || self.proxy.count(|seen| seen.status().is_some());
        eventually("the other library reads the Lease", async || replies() > 0).await;
    }

    async fn leads(&self) {
        eventually("the other library leads", async || self.elector.leads(LEASE)).await;
    }

    /// Sends SIGTERM, and waits for its end. Returns the times in which it has led.
    async fn stop(mut self) -> Vec<Span> {
        self.elector.terminate();
        eventually("the other library ends", async || self.elector.has_ended()).await;
        self.elector.wait_ended_well();
        Span::of(&self.elector.events(), LEASE, None)
    }
}

/// The first call on a machine builds it.
fn program(library: &str) -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/hack/rivals.sh");
    let output = std::process::Command::new(script).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let folder = String::from_utf8(output.stdout).unwrap();
    Path::new(folder.trim_end()).join(format!("{library}-elector"))
}

fn locks(ns: &Namespace, config: kube::Config) -> LeaseLockService {
    let builder = LeaseLockService::builder(config).namespace(ns.name());
    builder.exact_name().build().unwrap()
}

async fn update_and_roll_back(program: &Path) {
    let (ns, terms) = (Namespace::new("migrate").await, Terms::default());
    let old = Rival::start(program, &ns, "old");
    old.leads().await;

    let ours = Ours::start(locks(&ns, ns.config.clone()), "new", TTL, &[LEASE], &terms);
    ours.stands_by("old").await;
    let mut spans = old.stop().await;
    eventually("our work runs", async || terms.led("new") > 0).await;

    let rolled_back = Rival::start(program, &ns, "rolled-back");
    rolled_back.has_read_the_lease().await;
    ours.shut_down().await;
    rolled_back.leads().await;
    spans.extend(rolled_back.stop().await);

    spans.extend(terms.spans(LEASE));
    assert_eq!(overlaps(&spans), []);
    spans.sort_by_key(|span| span.from);
    let mut leaders: Vec<_> = spans.iter().map(|span| span.who.as_str()).collect();
    leaders.dedup();
    assert_eq!(leaders, ["old", "new", "rolled-back"]);

    // The Lease still has our annotations. They must not make the other library's release look like a wipe.
    acquire(&locks(&ns, ns.config.clone())).await.unwrap();
}

/// With the old Role, we can create the Lease, but not acquire it.
async fn roll_back_before_the_role_was_changed(program: &Path) {
    let ns = Namespace::new("old-role").await;
    let locks = locks(&ns, ns.user("old-role", &["get", "create", "patch"]).await);
    eventually("we create the Lease", async || {
        acquire(&locks).await.unwrap_err();
        ns.lease_if_any(LEASE).await
    })
    .await;
    Rival::start(program, &ns, "rolled-back").leads().await;
}

async fn acquire(locks: &impl LockService) -> Result<Grant, LockError> {
    let (stream, id) = (StreamName::new(LEASE).unwrap(), InstanceId::new("next").unwrap());
    locks.try_acquire(&stream, &id, Ttl::DEFAULT).await
}

async fn switch_from(library: &str) {
    let program = program(library);
    tokio::join!(
        update_and_roll_back(&program),
        roll_back_before_the_role_was_changed(&program)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_switches_from_kube_leader_election_and_back() {
    switch_from("kube-leader-election").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_switches_from_kube_lease_manager_and_back() {
    switch_from("kube-lease-manager").await;
}
