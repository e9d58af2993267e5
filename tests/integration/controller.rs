//! Two replicas of `examples/controller.rs`. The test program starts itself again for each.

#[path = "../../examples/controller.rs"]
mod example;
mod takeover;

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use leasewarden::{LeaderElector, election::ControllerError, lock::InMemoryLockService};
use leasewarden_faultproxy::{Fault, FaultProxy, Match};
use leasewarden_harness::{blocking, is_stopped, log, other_test};
use serde_json::json;

use crate::support::{LIMIT, Namespace, Process, Signal, eventually, granted, release, secs};

/// The environment variable that makes this process a replica.
const REPLICA: &str = "LEASEWARDEN_TEST_CONTROLLER";
const OBJECTS: usize = 8;
/// The example prints this for each effect.
const OPENED: &str = ": opened ticket ";

fn replica(ns: &Namespace) -> Process {
    let test = "controller::long::reconcilers_drain_on_sigterm_and_take_no_step_after_a_takeover";
    let mut replica = other_test(test);
    replica.env(REPLICA, "1");
    Process::start(replica.env("KUBECONFIG", &ns.kubeconfig))
}

/// Gives the next replica a proxy of its own. A replica reads its kubeconfig only when it starts.
fn next_proxy(ns: &mut Namespace) -> FaultProxy {
    let proxy = ns.behind_proxy();
    ns.put_into_kubeconfig();
    proxy
}

fn count(replica: &Process, text: &str) -> usize {
    replica.stdout().matches(text).count()
}

async fn prints(replica: &Process, text: &str, times: usize) {
    eventually((text, times), async || count(replica, text) >= times).await;
}

async fn create(ns: &Namespace, name: &str) {
    let object = serde_json::from_value(json!({"metadata": {"name": name, "labels": {"example": ""}}}));
    let api = ns.api::<ConfigMap>();
    api.create(&Default::default(), &object.unwrap()).await.unwrap();
}

async fn create_objects(ns: &Namespace) -> Vec<String> {
    let names: Vec<_> = (0..OBJECTS).map(|n| format!("object-{n}")).collect();
    for name in &names {
        create(ns, name).await;
    }
    names
}

async fn mark(ns: &Namespace, name: &str) -> Option<String> {
    let object = ns.api::<ConfigMap>().get(name).await.unwrap();
    object.annotations().get("example.com/ticket").cloned()
}

/// Whether the object's mark is a ticket that this replica has opened.
async fn is_marked_by(ns: &Namespace, name: &str, replica: &Process) -> bool {
    let ticket = mark(ns, name).await;
    ticket.is_some_and(|ticket| count(replica, &format!("{name}{OPENED}{ticket}")) == 1)
}

async fn freeze(replica: &Process) {
    replica.signal(Signal::STOP);
    eventually("it stands still", async || is_stopped(replica.id())).await;
}

#[tokio::main(flavor = "current_thread")]
async fn two_replicas() {
    let mut ns = Namespace::new("controller").await;
    create_objects(&ns).await;
    let proxy = next_proxy(&mut ns);
    let reads = proxy.rule(Match::get("/configmaps/"), Fault::HoldReply);
    let first = replica(&ns);
    reads.wait_fired(OBJECTS as u64, LIMIT).await.unwrap();
    freeze(&first).await;
    // When the former leader wakes, these replies tell it that each object needs a ticket.
    reads.release();

    let mut second = replica(&ns);
    prints(&second, OPENED, OBJECTS).await;
    first.signal(Signal::CONT);
    prints(&first, "standing by", 1).await;
    create(&ns, "last").await;
    prints(&second, "last: opened", 1).await;

    second.signal(Signal::TERM);
    prints(&first, "this process leads", 2).await;
    assert!(
        is_marked_by(&ns, "last", &second).await,
        "it drains before it hands over"
    );
    assert!(second.ends().await.success());
    create(&ns, "new").await;
    prints(&first, "new: opened", 1).await;
    assert_eq!(count(&first, OPENED), 1, "the former leader took a step");
}

#[tokio::test]
async fn a_standby_lists_its_objects_and_a_leader_without_them_releases_at_once() {
    let mut ns = Namespace::new("warm").await;
    let (proxy, locks) = (next_proxy(&mut ns), ns.locks());
    let list = proxy.rule(Match::get("configmaps"), Fault::Hold);
    granted(&locks, "controller", "other", secs(3600)).await;
    let mut replica = replica(&ns);
    list.wait_fired(1, LIMIT).await.unwrap();

    release(&locks, "controller", "other").await;
    prints(&replica, "this process leads", 1).await;
    assert!(replica.ends_after(Signal::TERM).await.success());
    assert!(ns.is_free("controller").await);
    // A drain that times out logs a warning which names this setting.
    assert_eq!(count(&replica, "drain_timeout"), 0);
}

#[tokio::test]
async fn a_standby_that_was_cut_off_gets_a_new_controller_and_resigns_on_ctrl_c() {
    let mut ns = Namespace::new("outage").await;
    let (proxy, locks) = (next_proxy(&mut ns), ns.locks());
    // The lock outlasts the outage, so the standby has no reason to ask for it.
    granted(&locks, "controller", "other", secs(3600)).await;
    let mut replica = replica(&ns);
    prints(&replica, "standing by", 1).await;
    let outage = proxy.rule(Match::get("leases"), Fault::Cut);
    proxy.cut_connections();
    outage.wait_fired(3, LIMIT).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    outage.remove();
    prints(&replica, "Restarting the controller", 1).await;

    create(&ns, "new").await;
    release(&locks, "controller", "other").await;
    prints(&replica, "new: opened", 1).await;
    assert!(replica.ends_after(Signal::INT).await.success() && ns.is_free("controller").await);
    assert!(is_marked_by(&ns, "new", &replica).await);
    let place = format!(
        "is the Lease controller in the namespace {} at 127.0.0.1",
        ns.name()
    );
    assert_eq!((count(&replica, &place), count(&replica, "Restarting")), (1, 1));
}

#[tokio::test]
async fn a_controller_that_blocks_the_only_thread_fails_the_liveness_probe() {
    let ns = Namespace::new("blocked").await;
    let elector = LeaderElector::new(ns.locks()).ttl(secs(3));
    let election = elector
        .watchdog(Duration::from_secs(1))
        .unwrap()
        .campaign("orders")
        .unwrap();
    let deadline = Instant::now() + LIMIT;
    let controller = || async {
        while election.is_alive() {
            assert!(Instant::now() < deadline);
            std::thread::sleep(Duration::from_millis(50));
        }
        std::future::pending().await
    };
    let ended = election.run_until_shutdown(controller).await;
    assert!(matches!(ended, Err(ControllerError::Blocked)), "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn work_that_a_shutdown_cancels_is_logged() {
    log::begin();
    for (stream, limit, warnings) in [
        ("drained-too-slowly", 25, "15s of the request"),
        ("cut-off-by-limit", 5, "the limit"),
    ] {
        let election = LeaderElector::new(InMemoryLockService::new())
            .campaign(stream)
            .unwrap();
        let work = tokio::spawn(election.if_leader(|| tokio::time::sleep(Duration::from_secs(20))));
        tokio::time::sleep(Duration::from_secs(1)).await;
        election.resign(Duration::from_secs(limit)).await.unwrap();
        assert_eq!(work.await.unwrap(), None);
        // Another thread writes the log, in real time.
        let logged = || log::lines(&["WARN", stream, warnings, "drain_timeout"]);
        blocking::eventually("the warning", || !logged().is_empty());
        assert_eq!(logged().len(), 1);
    }
}

#[test]
fn the_pages_show_the_examples() {
    let rust = include_str!("../../docs/rust.md");
    let guide = include_str!("../../docs/controller.md");
    let controller = include_str!("../../examples/controller.rs");
    for (page, name, source) in [
        (guide, "controller", controller),
        (guide, "reconcile", controller),
        (rust, "flag", include_str!("../../examples/leader_flag.rs")),
        (rust, "job", include_str!("../../examples/job.rs")),
        (rust, "lock", include_str!("../../examples/watchdog.rs")),
        (rust, "tasks", include_str!("../../examples/tasks.rs")),
    ] {
        let code = source.split(&format!("// [{name}]\n")).nth(1).unwrap();
        assert!(page.contains(&format!("```rust\n{code}```")), "[{name}] differs");
    }
    let (_, shipping) = include_str!("../e2e/examples/shipping.rs")
        .split_once("// The rest is the program.\n")
        .unwrap();
    assert!(include_str!("../../docs/rust-kubernetes.md").contains(shipping));
    let (_comment, service) = include_str!("../../examples/embed.rs")
        .split_once("\n\n")
        .unwrap();
    assert!(include_str!("../../README.md").contains(service));
    let subscriber = service
        .lines()
        .skip_while(|line| !line.contains("RUST_LOG"))
        .take(3);
    let subscriber = subscriber.map(str::trim).collect::<Vec<_>>().join("\n");
    assert!(include_str!("../../docs/observability.md").contains(&format!("```rust\n{subscriber}\n```")));
}

mod long {
    use super::*;

    #[test]
    fn reconcilers_drain_on_sigterm_and_take_no_step_after_a_takeover() {
        match std::env::var_os(REPLICA) {
            Some(_) => {
                // Unlike the example's own program, this one has the MongoDB driver, and so perhaps two TLS providers.
                leasewarden_controlplane::choose_tls_provider();
                example::main().unwrap();
            }
            None => two_replicas(),
        }
    }
}
