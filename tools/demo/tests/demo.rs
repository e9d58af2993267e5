//! The demo, run as a person runs it: what it shows, and that it leaves nothing behind.

#![allow(missing_docs, clippy::unwrap_used)]

use std::{
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use kube::{
    ResourceExt,
    api::ListParams,
    core::{ApiResource, DynamicObject, GroupVersionKind},
};
use leasewarden_controlplane::ControlPlane;
use rustix::process::{Pid, Signal, kill_process};

const DEMO: &str = env!("CARGO_BIN_EXE_leasewarden-demo");

/// With a folder of its own for everything that it makes, so that the test sees what is left.
fn demo(program: &Path, temporary: &Path) -> Command {
    let mut demo = Command::new(program);
    demo.env("TMPDIR", temporary).env_remove("USE_EXISTING_CLUSTER");
    demo
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Starts the demo, and waits until it prints `text`.
fn start(demo: &mut Command, log: &Path, text: &str) -> Child {
    let mut child = demo.stdout(std::fs::File::create(log).unwrap()).spawn().unwrap();
    eventually(text, || {
        assert!(
            child.try_wait().unwrap().is_none(),
            "{}",
            std::fs::read_to_string(log).unwrap()
        );
        std::fs::read_to_string(log).unwrap().contains(text)
    });
    child
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(300), "never: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(folder).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

/// Processes that have this folder in their environment.
fn processes(folder: &Path) -> usize {
    let folder = folder.to_str().unwrap().as_bytes();
    let has_it = |process: &std::fs::DirEntry| {
        let environment = std::fs::read(process.path().join("environ")).unwrap_or_default();
        environment.windows(folder.len()).any(|text| text == folder)
    };
    std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter(has_it)
        .count()
}

/// Runs the whole demo. `table` begins each list of the leaders.
fn tells_its_story(arguments: &[&str], table: &str) {
    let temporary = tempfile::tempdir().unwrap();
    let output = demo(DEMO.as_ref(), temporary.path())
        .args(arguments)
        .output()
        .unwrap();
    let text = text(&output);
    assert!(output.status.success(), "{text}");
    for claim in [
        "(SIGKILL), which led orders",
        "(SIGTERM), which led orders",
        "was refused: token",
        "w4 got its share",
    ] {
        assert!(text.contains(claim), "no {claim:?} in\n{text}");
    }
    assert_eq!(text.matches(table).count(), 3, "{text}");
    assert_eq!(
        (processes(temporary.path()), files(temporary.path())),
        (0, vec![])
    );
}

#[test]
fn it_replaces_leaders_and_leaves_nothing() {
    tells_its_story(&[], "$ kubectl get csleaders\nNAME        HOLDER");
}

#[test]
fn it_works_with_a_file() {
    tells_its_story(&["--store=local"], "locks.db\nSTREAM ");
}

#[test]
fn it_works_with_redis() {
    tells_its_story(&["--store=redis"], "redis.sock\nSTREAM ");
}

#[test]
fn it_leaves_nothing_if_it_is_killed() {
    let (temporary, log) = (
        tempfile::tempdir().unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let mut child = start(
        &mut demo(DEMO.as_ref(), temporary.path()),
        log.path(),
        "$ kubectl get csleaders",
    );
    child.kill().unwrap();
    child.wait().unwrap();
    eventually("nothing is left", || {
        processes(temporary.path()) == 0 && files(temporary.path()).is_empty()
    });
}

#[test]
fn it_shows_why_a_worker_failed() {
    let temporary = tempfile::tempdir().unwrap();
    let programs = tempfile::tempdir().unwrap();
    for name in ["leasewarden-demo", "leasewarden", "controlplane"] {
        std::fs::copy(Path::new(DEMO).with_file_name(name), programs.path().join(name)).unwrap();
    }
    let worker = programs.path().join("examples/worker");
    std::fs::create_dir(programs.path().join("examples")).unwrap();
    std::fs::write(&worker, "#!/bin/sh\necho no work today >&2\nexit 3\n").unwrap();
    std::fs::set_permissions(&worker, PermissionsExt::from_mode(0o755)).unwrap();
    let output = demo(&programs.path().join("leasewarden-demo"), temporary.path())
        .output()
        .unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(
        text.contains("ended (exit status: 3)") && text.contains("no work today"),
        "{text}"
    );
    assert_eq!(
        (processes(temporary.path()), files(temporary.path())),
        (0, vec![])
    );
}

#[tokio::test]
async fn on_your_cluster_it_deletes_what_it_made() {
    let plane = ControlPlane::builder().start().await.unwrap();
    let (temporary, log) = (
        tempfile::tempdir().unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let mut demo = demo(DEMO.as_ref(), temporary.path());
    demo.args(["--current-cluster", "--keep"])
        .env("KUBECONFIG", plane.kubeconfig_path());
    let mut child = start(demo.stderr(Stdio::inherit()), log.path(), "Press Ctrl-C");
    let printed = std::fs::read_to_string(log.path()).unwrap();
    assert!(
        printed.contains("in your browser: http://127.0.0.1:"),
        "{printed}"
    );
    kill_process(Pid::from_raw(child.id().cast_signed()).unwrap(), Signal::INT).unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(
        (processes(temporary.path()), files(temporary.path())),
        (0, vec![])
    );

    let client = plane.client().unwrap();
    let is_left = async |group, version, kind| {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        let objects = kube::Api::<DynamicObject>::all_with(client.clone(), &resource);
        let objects = objects.list(&ListParams::default()).await.unwrap().items;
        objects
            .iter()
            .any(|object| object.name_any().contains("leasewarden"))
    };
    for (group, version, kind) in [
        ("", "v1", "Namespace"),
        ("apiextensions.k8s.io", "v1", "CustomResourceDefinition"),
    ] {
        let began = Instant::now();
        // The cluster deletes them in the background.
        while is_left(group, version, kind).await {
            assert!(began.elapsed() < Duration::from_secs(120), "{kind} is left");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
