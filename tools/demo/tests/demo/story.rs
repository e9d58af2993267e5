//! The demo, run as a person runs it: what it shows, and that it leaves nothing behind.

use std::{
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use kube::{
    ResourceExt,
    api::ListParams,
    core::{ApiResource, DynamicObject, GroupVersionKind},
};
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Process, Signal, blocking, command, eventually_within, output_within};

const DEMO: &str = env!("CARGO_BIN_EXE_leasewarden-demo");

/// The demo itself waits this long for one step.
const PATIENCE: Duration = Duration::from_secs(300);

/// With a folder of its own for everything that it makes, so that the test sees what is left.
fn demo(program: &Path, temporary: &Path) -> Command {
    let mut demo = command(program);
    demo.env("TMPDIR", temporary).env_remove("USE_EXISTING_CLUSTER");
    demo
}

/// Runs the demo to its end. Returns its exit code, and all that it has printed.
fn finish(demo: &mut Command) -> (Option<i32>, String) {
    let output = blocking::run(output_within(PATIENCE * 2, demo));
    (output.code(), output.stdout + &output.stderr)
}

/// Starts the demo, and waits until it prints `text`.
fn start(demo: &mut Command, text: &str) -> Process {
    let mut demo = Process::start(demo).with_limit(PATIENCE);
    blocking::eventually_within(PATIENCE, text, || {
        assert!(demo.is_running());
        demo.stdout().contains(text)
    });
    demo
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

/// Runs the whole demo. `table` begins each list of the leaders. Returns all that it has printed.
fn tells_its_story(set_up: impl FnOnce(&mut Command) -> &mut Command, table: &str) -> String {
    let temporary = tempfile::tempdir().unwrap();
    // The demo must ignore the user's own settings.
    let mut demo = demo(DEMO.as_ref(), temporary.path());
    let (code, text) = finish(set_up(&mut demo).env("LEASEWARDEN_STORE", "nonsense"));
    assert_eq!(code, Some(0), "{text}");
    for claim in [
        "(SIGKILL), which led orders",
        "(SIGTERM), which led orders",
        "was refused: token",
        "w4 got its share",
        "but still renews its lock",
    ] {
        assert!(text.contains(claim), "no {claim:?} in\n{text}");
    }
    let (_, after_the_hang) = text.split_once(" hangs in a write ").unwrap();
    assert!(after_the_hang.contains(" took over "), "{text}");
    assert_eq!(text.matches(table).count(), 3, "{text}");
    let (_, last_screen) = text.rsplit_once(table).unwrap();
    assert_eq!(last_screen.matches(" Leading").count(), 3, "{text}");
    assert!(last_screen.contains("leasewarden run orders"), "{text}");
    // A control plane that does not start keeps its logs, and says where.
    let logs = text
        .lines()
        .filter_map(|line| line.strip_prefix("All logs are in "));
    let kept = logs.map(|logs| Path::new(logs).parent().unwrap().to_owned());
    assert_eq!(
        (processes(temporary.path()), files(temporary.path())),
        (0, kept.collect())
    );
    text
}

#[test]
fn it_replaces_leaders_and_leaves_nothing() {
    // Nothing listens on that port, and the demo's own servers need no proxy.
    tells_its_story(
        |demo| demo.env("HTTPS_PROXY", "http://127.0.0.1:1"),
        "$ kubectl get csleaders\nNAME        HOLDER",
    );
}

mod nightly {
    use super::*;

    #[test]
    fn it_works_with_a_file_if_the_api_server_does_not_start() {
        let text = tells_its_story(
            |demo| demo.env("TEST_ASSET_KUBE_APISERVER", "/bin/false"),
            "locks.db\nSTREAM ",
        );
        assert!(text.contains("The API server did not start"), "{text}");
    }

    #[test]
    fn it_leaves_nothing_if_it_is_killed() {
        let temporary = tempfile::tempdir().unwrap();
        let mut child = start(
            &mut demo(DEMO.as_ref(), temporary.path()),
            "$ kubectl get csleaders",
        );
        child.kill();
        blocking::eventually_within(PATIENCE, "nothing is left", || {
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
        let (code, text) = finish(&mut demo(
            &programs.path().join("leasewarden-demo"),
            temporary.path(),
        ));
        assert_eq!(code, Some(1), "{text}");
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
        let temporary = tempfile::tempdir().unwrap();
        let mut demo = demo(DEMO.as_ref(), temporary.path());
        demo.args(["--current-cluster", "--keep"])
            .env("KUBECONFIG", plane.kubeconfig_path());
        let mut child = start(&mut demo, "Press Ctrl-C");
        let printed = child.stdout();
        assert!(
            printed.contains("in your browser: http://127.0.0.1:"),
            "{printed}"
        );
        assert!(child.ends_after(Signal::INT).await.success());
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
            // The cluster deletes them in the background.
            eventually_within(PATIENCE, (kind, "is gone"), async || {
                !is_left(group, version, kind).await
            })
            .await;
        }
    }

    mod redis {
        use super::*;

        #[test]
        fn it_works_with_redis() {
            tells_its_story(
                |demo| demo.arg("--store=redis").env("LC_ALL", "not_INSTALLED"),
                "redis.sock\nSTREAM ",
            );
        }
    }
}
