//! Two replicas of `examples/controller.rs`. The test program starts itself again for each.

#[path = "../../examples/controller.rs"]
mod example;

use std::fs::{File, read_to_string};

use k8s_openapi::api::core::v1::ConfigMap;
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::is_stopped;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::support::{LIMIT, World, eventually};

/// The environment variable that makes this process a replica.
const REPLICA: &str = "LEASEWARDEN_TEST_CONTROLLER";
const OBJECTS: usize = 8;

struct Replica {
    child: Child,
    pid: Pid,
    folder: tempfile::TempDir,
}

impl Replica {
    async fn start(world: &World) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = read_to_string(ControlPlane::shared().await.kubeconfig_path()).unwrap();
        let mut config: Value = serde_saphyr::from_str(&config).unwrap();
        config["contexts"][0]["context"]["namespace"] = world.ns().into();
        let kubeconfig = folder.path().join("kubeconfig");
        std::fs::write(&kubeconfig, config.to_string()).unwrap();
        let child = Command::new(std::env::current_exe().unwrap())
            .args([
                "controller::reconcilers_drain_on_sigterm_and_take_no_step_after_a_takeover",
                "--exact",
                "--nocapture",
            ])
            .env(REPLICA, "1")
            .env("KUBECONFIG", kubeconfig)
            .stdout(File::create(folder.path().join("output")).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let pid = Pid::from_raw(child.id().unwrap().cast_signed()).unwrap();
        Self { child, pid, folder }
    }

    fn count(&self, text: &str) -> usize {
        read_to_string(self.folder.path().join("output"))
            .unwrap()
            .matches(text)
            .count()
    }

    async fn prints(&self, text: &str, times: usize) {
        eventually((text, times), || async {
            (self.count(text) >= times).then_some(())
        })
        .await;
    }
}

async fn create(world: &World, name: &str) {
    let object = serde_json::from_value(json!({"metadata": {"name": name, "labels": {"example": ""}}}));
    let api = kube::Api::<ConfigMap>::namespaced(world.client.clone(), world.ns());
    api.create(&Default::default(), &object.unwrap()).await.unwrap();
}

#[test]
fn reconcilers_drain_on_sigterm_and_take_no_step_after_a_takeover() {
    match std::env::var_os(REPLICA) {
        Some(_) => example::main().unwrap(),
        None => two_replicas(),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn two_replicas() {
    let world = World::new("controller").await;
    for n in 0..OBJECTS {
        create(&world, &format!("object-{n}")).await;
    }
    let first = Replica::start(&world).await;
    first.prints(": step 1", OBJECTS).await;
    kill_process(first.pid, Signal::STOP).unwrap();
    eventually("it stands still", || async {
        is_stopped(first.pid.as_raw_nonzero()).then_some(())
    })
    .await;
    let steps = first.count(": step");

    let mut second = Replica::start(&world).await;
    second.prints(": step", 1).await;
    kill_process(first.pid, Signal::CONT).unwrap();
    first.prints("standing by", 1).await;
    create(&world, "last").await;
    second.prints("last: step 1", 1).await;
    assert_eq!(first.count(": step"), steps, "the former leader took a step");

    kill_process(second.pid, Signal::TERM).unwrap();
    first.prints("this process leads", 2).await;
    assert_eq!(second.count("last: step 3"), 1, "it drains before it hands over");
    assert!(
        timeout(LIMIT, second.child.wait())
            .await
            .unwrap()
            .unwrap()
            .success()
    );
    first.prints("last: step 1", 1).await;
}

#[test]
fn the_page_shows_the_example() {
    let code = include_str!("../../examples/controller.rs")
        .split("// [controller]\n")
        .nth(1)
        .unwrap();
    assert!(include_str!("../../docs/rust.md").contains(&format!("```rust\n{code}```")));
}
