//! A restarted container frees the lock of its predecessor, and no other. No lock expires during a test.
//!
//! The containers are only Linux namespaces. `tests/e2e` tries a real one.

use std::{fs, path::PathBuf, process::Command};

use leasewarden::{InstanceId, LockError, LockService};
use leasewarden_harness::{Containers, Process, Release, Store, command, eventually, output};

use crate::{call, hour, instance, orders};

const LEAD: &str = "leasewarden run orders -- sh -c 'echo leads; exec sleep 1000'";
const TRY: &str = "leasewarden run orders --no-wait -- true";
const FIRST: &str = "pod/containers/worker/0a";
const SECOND: &str = "pod/containers/worker/0b";

struct Node {
    store: Store,
    containers: Containers,
}

impl Node {
    fn new(store: Store) -> Self {
        let containers = Containers::default();
        Self { store, containers }
    }

    fn command_with(&self, namespaces: &[&str], start: &str, script: &str) -> Command {
        self.with_store(self.containers.command_with(namespaces, start, script))
    }

    fn command(&self, start: &str, script: &str) -> Command {
        self.with_store(self.containers.command(start, script))
    }

    fn with_store(&self, mut container: Command) -> Command {
        self.store.configure(&mut container).env("LEASEWARDEN_TTL", "1h");
        container
    }

    fn start(&self, start: &str, script: &str) -> Process {
        Process::start(&mut self.command(start, script))
    }

    async fn leader(&self, start: &str, script: &str) -> Process {
        let mut leader = self.start(start, script);
        assert_eq!(leader.line().await, "leads");
        leader
    }

    async fn crashes(&self, start: &str, script: &str) {
        Containers::kill(self.leader(start, script).await).await;
    }

    async fn gets_the_lock(&self, start: &str) -> bool {
        gets_the_lock(self.command(start, TRY)).await
    }

    async fn holder(&self) -> String {
        let locks = self.store.locks();
        let lock = call(async || locks.lock_state(&orders()).await).await;
        lock.unwrap().unwrap().holder
    }
}

async fn gets_the_lock(mut container: Command) -> bool {
    let output = output(&mut container).await;
    assert!(matches!(output.code(), Some(0 | 75)), "{output}");
    assert!(!output.stderr.contains("WARN"), "{output}");
    output.status.success()
}

async fn frees_the_lock_as_one_crash(store: Store) {
    let node = Node::new(store);
    node.crashes(FIRST, LEAD).await;
    let successor = node.leader(SECOND, LEAD).await;
    successor.logs("crashed before this container restarted").await;
    let status = output(&mut node.store.command(&["status", "orders", "-ojson"])).await;
    let status = status.json().to_string();
    assert!(
        status.contains("Failed once (crashed, and its container has restarted)"),
        "{status}"
    );
    Containers::kill(successor).await;
    assert!(node.gets_the_lock("pod/containers/worker/0c").await);
    a_late_write_of_the_dead_holder_changes_nothing(&node.store).await;
}

/// The holder's service knows nothing of the release, just as a request that was on its way.
async fn a_late_write_of_the_dead_holder_changes_nothing(store: &Store) {
    let (old, new, stream) = (store.locks(), store.locks(), orders());
    let (dead, next) = (instance("dead"), InstanceId::unique("next").unwrap());
    for has_next_begun in [false, true] {
        call(async || old.try_acquire(&stream, &dead, hour()).await)
            .await
            .unwrap();
        call(async || new.release(&stream, &dead).await).await.unwrap();
        if has_next_begun {
            call(async || new.try_acquire(&stream, &next, hour()).await)
                .await
                .unwrap();
        }
        let late = call(async || old.renew(&stream, &dead, hour()).await).await;
        assert!(late.as_ref().is_err_and(LockError::is_definite), "{late:?}");
        // Another process of the container may release it a second time.
        call(async || new.release(&stream, &dead).await).await.unwrap();
        let lock = call(async || new.lock_state(&stream).await).await.unwrap();
        assert_eq!(
            lock.map(|lock| lock.holder),
            has_next_begun.then(|| next.to_string())
        );
    }
}

#[tokio::test]
async fn in_a_file() {
    frees_the_lock_as_one_crash(Store::file()).await;
}

#[tokio::test]
async fn a_standby_that_restarts_leaves_the_leader_alone() {
    let node = Node::new(Store::file());
    let _leader = node.leader("pod/containers/other/01", LEAD).await;
    let standby = node.start(FIRST, LEAD);
    standby.logs("standing by").await;
    Containers::kill(standby).await;
    assert!(!node.gets_the_lock(SECOND).await);
}

#[tokio::test]
async fn a_missing_file_proves_nothing() {
    let node = Node::new(Store::file());
    node.crashes(FIRST, LEAD).await;
    fs::remove_file(&node.containers.files()[0]).unwrap();
    assert!(!node.gets_the_lock(SECOND).await);
}

#[tokio::test]
async fn a_container_that_runs_on_beside_its_next_start_keeps_the_lock() {
    let node = Node::new(Store::file());
    let leader = node.leader(FIRST, LEAD).await;
    assert!(!node.gets_the_lock(SECOND).await);
    Containers::kill(leader).await;
    assert!(node.gets_the_lock(SECOND).await);
}

#[tokio::test]
async fn a_child_that_runs_on_keeps_the_lock() {
    let node = Node::new(Store::file());
    // Both processes of `run` stand still first, because either would end the command if the other died.
    let work = r#"sh -c 'both="$PPID $(cut -d" " -f4 /proc/$PPID/stat)"; kill -STOP $both; kill -KILL $both; echo leads; exec sleep 1000'"#;
    let script = format!("leasewarden run orders -- {work}; exec sleep 1000");
    let leader = node.leader(FIRST, &script).await;
    assert!(!node.gets_the_lock(SECOND).await);
    Containers::kill(leader).await;
    assert!(node.gets_the_lock(SECOND).await);
}

#[tokio::test]
async fn only_a_later_start_of_the_same_container_has_proof() {
    for other in [
        "pod/containers/sibling/0b",
        "other-pod/containers/worker/0b",
        FIRST,
    ] {
        let node = Node::new(Store::file());
        node.crashes(FIRST, LEAD).await;
        assert!(!node.gets_the_lock(other).await, "{other}");
        // A process of the same start removes the file, so that a living container collects none.
        assert_eq!(node.gets_the_lock(SECOND).await, other != FIRST, "{other}");
    }
}

#[tokio::test]
async fn a_shared_process_namespace_gives_no_proof() {
    let node = Node::new(Store::file());
    let mut leader = Process::start(&mut node.command_with(&[], FIRST, &format!("exec {LEAD}")));
    leader.line().await;
    leader.kill();
    let file = fs::File::open(&node.containers.files()[0]).unwrap();
    eventually("the command has ended too", async || {
        file.try_lock_shared().is_ok()
    })
    .await;
    assert!(!gets_the_lock(node.command_with(&[], SECOND, TRY)).await);
}

#[tokio::test]
async fn each_of_several_processes_frees_its_lock() {
    let node = Node::new(Store::file());
    let script = format!("{LEAD} & {} & wait", LEAD.replace("orders", "payments"));
    let mut leader = node.leader(FIRST, &script).await;
    leader.line().await;
    Containers::kill(leader).await;
    let script = format!("{} && {TRY}", TRY.replace("orders", "payments"));
    assert!(gets_the_lock(node.command(SECOND, &script)).await);
}

#[tokio::test]
async fn a_lock_that_must_outlast_its_container_leaves_no_file() {
    for option in ["--min-hold=1h", "--crash-takeover=false"] {
        let node = Node::new(Store::file());
        node.crashes(FIRST, &LEAD.replace("orders", &format!("orders {option}")))
            .await;
        assert_eq!(node.containers.files(), [] as [PathBuf; 0], "{option}");
        assert!(!node.gets_the_lock(SECOND).await, "{option}");
    }
    let node = Node::new(Store::file());
    let server = node.start(
        FIRST,
        "exec leasewarden serve --listen=127.0.0.1:0 --log-format=json",
    );
    let url = format!("http://{}/v1/streams/orders/lead", server.address().await);
    let mut client = command("curl");
    let mut client =
        Process::start(client.args(["--silent", "--no-buffer", "--noproxy", "*", "-XPOST", &url]));
    while !client.line().await.contains("leading") {}
    assert_eq!(node.containers.files(), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn an_unusable_folder_is_no_error_and_an_ordinary_exit_leaves_no_file() {
    let node = Node::new(Store::file());
    for setup in [
        "true",
        "mount -t tmpfs -o ro tmpfs /dev/shm",
        "mount -t tmpfs -o size=4k tmpfs /dev/shm; echo >/dev/shm/full",
        "mount -t tmpfs -o nr_inodes=1 tmpfs /dev/shm",
    ] {
        let script = format!("set -e; {setup}; {TRY}; ls /dev/shm");
        let output = output(&mut node.command(FIRST, &script)).await;
        assert!(
            output.status.success() && !output.stderr.contains("shm"),
            "{output}"
        );
        assert!(!output.stdout.contains("leasewarden"), "{output}");
    }
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_kubernetes() {
        frees_the_lock_as_one_crash(Store::kubernetes().await).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn in_redis() {
        frees_the_lock_as_one_crash(Store::redis().await).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn in_mongodb() {
        frees_the_lock_as_one_crash(Store::mongodb().await).await;
    }
}

mod previous_release {
    use super::*;

    mod kubernetes {
        use super::*;

        #[tokio::test]
        async fn the_previous_release_on_kubernetes_leaves_no_proof_and_gains_as_a_standby() {
            let old = LEAD.replace(
                "leasewarden ",
                &format!("'{}' ", Release::previous().program().display()),
            );
            let node = Node::new(Store::kubernetes().await);
            node.crashes(FIRST, &old).await;
            assert!(!node.gets_the_lock(SECOND).await);

            let node = Node::new(Store::kubernetes().await);
            let leader = node.leader(FIRST, LEAD).await;
            let mut standby = node.start("other-pod/containers/worker/01", &old);
            standby.logs("standing by").await;
            let dead = node.holder().await;
            Containers::kill(leader).await;
            node.gets_the_lock(SECOND).await;
            assert_eq!(standby.line().await, "leads");
            assert_ne!(node.holder().await, dead);
        }
    }
}
