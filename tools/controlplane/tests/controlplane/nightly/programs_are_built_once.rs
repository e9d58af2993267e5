//! Builds with a fake `go`, and installs with a fake conda. They write a word instead of a program, and wait when a test wants that.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use leasewarden_harness::eventually_within;
use rustix::process::{Signal, kill_process_group};

use crate::common::{PATIENCE, Place, start};

/// Records the name of the program, writes half of the file, waits until the test lets it continue, and writes the whole file.
const GO: &str = r#"#!/bin/sh
[ "$1" = version ] && exit 0
while [ "$1" != -o ]; do shift; done
name=$(basename "$2"); name=${name%%.*}
printf half > "$2"
echo "$name" >> "$PLACE/calls"
while [ ! -e "$PLACE/go-on-$name" ] && [ ! -e "$PLACE/go-on" ]; do sleep 0.02; done
[ ! -e "$PLACE/fail" ] || { echo "$name: undefined: Frobnicate" >&2; exit 1; }
printf whole > "$2"; chmod +x "$2"
"#;

/// Does the same for all programs of a control plane, and records its packages.
const CONDA: &str = r#"#!/bin/sh
while [ "$1" != --prefix ]; do shift; done
mkdir -p "$2/bin"; cd "$2/bin"; shift 2
write() { for name in etcd kube-apiserver kubectl; do printf "$1" > $name; chmod +x $name; done; }
write half
echo "$*" >> "$PLACE/calls"
while [ ! -e "$PLACE/go-on" ] && [ -d "$PLACE" ]; do sleep 0.02; done
[ ! -e "$PLACE/fail" ] || { echo "no space left" >&2; exit 1; }
write whole
"#;

const DEFAULT: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"];

struct Builds(Place);

impl Builds {
    fn new() -> Self {
        let place = Place::new();
        let bin = place.path().join("bin");
        std::fs::create_dir(&bin).unwrap();
        // Nothing else is in PATH, so that a conda of this machine is not found.
        let path = std::env::var_os("PATH").unwrap();
        for name in "basename bash chmod cksum cut flock ln mkdir mktemp rm sleep".split(' ') {
            let mut files = std::env::split_paths(&path).map(|folder| folder.join(name));
            std::os::unix::fs::symlink(files.find(|file| file.exists()).unwrap(), bin.join(name)).unwrap();
        }
        Self(place).with("go", GO)
    }

    fn with(self, name: &str, script: &str) -> Self {
        let file = self.0.path().join("bin").join(name);
        std::fs::write(&file, script).unwrap();
        std::fs::set_permissions(file, PermissionsExt::from_mode(0o755)).unwrap();
        self
    }

    /// The content of the file that `controlplane path` prints.
    fn located(&self, name: &str) -> String {
        let output = self.command(&["path", name]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        std::fs::read_to_string(String::from_utf8(output.stdout).unwrap().trim()).unwrap()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.0.controlplane(arguments);
        let path = self.0.path().join("bin");
        command
            .env("PATH", path)
            .env("PLACE", self.0.path())
            .env("LEASEWARDEN_CACHE", self.0.path().join("cache"));
        without_assets(&mut command);
        command
    }

    fn calls(&self) -> Vec<String> {
        let calls = std::fs::read_to_string(self.0.path().join("calls")).unwrap_or_default();
        calls.lines().map(str::to_owned).collect()
    }

    fn touch(&self, name: &str) {
        std::fs::write(self.0.path().join(name), "").unwrap();
    }

    /// The only folder in the cache.
    fn folder(&self) -> PathBuf {
        let mut folders = std::fs::read_dir(self.0.path().join("cache/controlplane")).unwrap();
        folders.next().unwrap().unwrap().path()
    }

    fn built(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.folder().join(name)).ok()
    }
}

fn without_assets(command: &mut Command) {
    for name in [
        "CONDA_EXE",
        "MAMBA_EXE",
        "LEASEWARDEN_KUBERNETES",
        "TEST_ASSET_HELM",
        "KUBEBUILDER_ASSETS",
        "TEST_ASSET_ETCD",
        "TEST_ASSET_KUBE_APISERVER",
        "TEST_ASSET_KUBECTL",
        "TEST_ASSET_CLIENTGO_ELECTOR",
    ] {
        command.env_remove(name);
    }
}

#[tokio::test]
async fn two_builds_at_once_take_turns() {
    let builds = Builds::new();
    let mut first = start(&mut builds.command(&["build"]));
    eventually_within(PATIENCE, "the first builds", async || builds.calls().len() == 1).await;
    let mut second = start(&mut builds.command(&["build"]));
    second.logs("\n").await;
    let waiting = format!("waiting for another build (pid {})", first.id());
    assert_eq!(second.stderr().lines().next().map(str::trim), Some(&*waiting));
    builds.touch("go-on");
    assert!(first.ends().await.success());
    assert!(second.ends().await.success());
    assert_eq!(builds.calls(), DEFAULT);
    assert!(
        DEFAULT
            .iter()
            .all(|name| builds.built(name).as_deref() == Some("whole"))
    );
}

#[tokio::test]
async fn an_interrupted_build_leaves_only_complete_programs() {
    let builds = Builds::new();
    let mut build = start(&mut builds.command(&["build"]));
    builds.touch("go-on-etcd");
    eventually_within(PATIENCE, "the second program is half built", async || {
        builds.calls().len() == 2
    })
    .await;
    build.kill();
    assert_eq!(builds.built("etcd").as_deref(), Some("whole"));
    assert_eq!(builds.built("kube-apiserver"), None);

    // The compiler is still running, although its builder was killed. It must do no harm.
    builds.touch("go-on");
    eventually_within(PATIENCE, "the compiler has ended", async || {
        builds.0.running().is_empty()
    })
    .await;
    assert_eq!(builds.built("kube-apiserver"), None);

    assert!(builds.command(&["build"]).output().unwrap().status.success());
    // The finished program is not built again.
    assert_eq!(
        builds.calls(),
        [
            "etcd",
            "kube-apiserver",
            "kube-apiserver",
            "kube-controller-manager",
            "kubectl"
        ]
    );
    let names = std::fs::read_dir(builds.folder())
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    let partial: Vec<_> = names
        .filter(|name| name.to_string_lossy().contains("partial"))
        .collect();
    assert!(partial.is_empty(), "{partial:?}");
}

#[test]
fn errors_of_the_compiler_are_shown() {
    let builds = Builds::new();
    builds.touch("go-on");
    builds.touch("fail");
    let output = builds.command(&["path", "kubectl"]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(
        said.contains("kubectl: undefined: Frobnicate") && said.contains("kubectl.log"),
        "{said}"
    );
}

#[test]
fn without_go_the_error_lists_what_to_do() {
    let place = Place::new();
    let commands = [(&["run", "--", "true"][..], true), (&["build"], false)];
    for (arguments, existing) in commands {
        let mut command = place.controlplane(arguments);
        without_assets(&mut command);
        command
            .env("PATH", place.path())
            .env("LEASEWARDEN_CACHE", place.path())
            .env("CI", "true");
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        for way in [
            "install micromamba",
            "install Go",
            "KUBEBUILDER_ASSETS",
            "TEST_ASSET_KUBE_APISERVER",
            "TEST_ASSET_ETCD",
            "TEST_ASSET_KUBECTL",
            "LEASEWARDEN_CACHE",
        ] {
            assert!(said.contains(way), "{way} is not in: {said}");
        }
        assert_eq!(
            said.contains("USE_EXISTING_CLUSTER=true"),
            existing,
            "{arguments:?}: {said}"
        );
    }
}

#[test]
fn other_programs_have_a_folder_of_their_own() {
    let builds = Builds::new();
    builds.touch("go-on");
    let built = |name: &str| {
        let output = builds.command(&["path", name]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
    };
    let elector = built("clientgo-elector");
    assert_eq!(builds.calls(), ["clientgo-elector"]);
    let source = elector.parent().unwrap().join("modules/client-go/main.go");
    assert!(source.is_file(), "{} has its code", source.display());
    assert_ne!(built("etcd").parent(), elector.parent());
    assert_eq!(builds.calls(), ["clientgo-elector", "etcd"]);
}

#[test]
fn other_programs_are_not_expected_in_kubebuilder_assets() {
    let place = Place::new();
    let folder = place.path().to_str().unwrap();
    std::fs::write(place.path().join("clientgo-elector"), "").unwrap();
    let path = |variable: &str, value: &str| {
        let mut command = place.controlplane(&["path", "clientgo-elector"]);
        without_assets(&mut command);
        let command = command
            .env("PATH", place.path())
            .env("LEASEWARDEN_CACHE", place.path())
            .env(variable, value);
        command.output().unwrap()
    };
    let output = path("KUBEBUILDER_ASSETS", folder);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    for way in ["install Go", "TEST_ASSET_CLIENTGO_ELECTOR", "LEASEWARDEN_CACHE"] {
        assert!(said.contains(way), "{way} is not in: {said}");
    }
    assert!(!said.contains("KUBEBUILDER_ASSETS"), "this does not help: {said}");
    let file = format!("{folder}/clientgo-elector");
    let output = path("TEST_ASSET_CLIENTGO_ELECTOR", &file);
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), file);
}

#[test]
fn variables_can_name_programs() {
    let place = Place::new();
    let path = |program: &str, variables: &[(&str, &str)]| {
        let mut command = place.controlplane(&["path", program]);
        without_assets(&mut command);
        command
            .env("PATH", place.path())
            .envs(variables.iter().copied())
            .output()
            .unwrap()
    };
    let folder = place.path().to_str().unwrap();
    let (ours, other) = (format!("{folder}/kubectl"), format!("{folder}/other"));
    std::fs::write(&ours, "").unwrap();
    std::fs::write(&other, "").unwrap();

    let found = path("kubectl", &[("KUBEBUILDER_ASSETS", folder)]);
    assert_eq!(String::from_utf8_lossy(&found.stdout).trim(), ours);
    let found = path(
        "kubectl",
        &[("KUBEBUILDER_ASSETS", folder), ("TEST_ASSET_KUBECTL", &other)],
    );
    assert_eq!(String::from_utf8_lossy(&found.stdout).trim(), other);
    std::fs::write(format!("{folder}/helm"), "").unwrap();
    let found = path("helm", &[("KUBEBUILDER_ASSETS", folder)]);
    assert_eq!(
        String::from_utf8_lossy(&found.stdout).trim(),
        format!("{folder}/helm")
    );
    let missing = path("etcd", &[("KUBEBUILDER_ASSETS", folder)]);
    assert!(!missing.status.success());
    assert!(String::from_utf8_lossy(&missing.stderr).contains("KUBEBUILDER_ASSETS names"));
}

#[test]
fn each_kind_of_conda_installs_pinned_versions_once() {
    for conda in ["micromamba", "mamba", "conda"] {
        let builds = Builds::new().with(conda, CONDA);
        builds.touch("go-on");
        assert_eq!([builds.located("etcd"), builds.located("kubectl")], ["whole"; 2]);
        let packages = "kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16";
        assert_eq!(
            builds.calls(),
            [format!("--override-channels --channel conda-forge {packages}")]
        );
    }
}

#[tokio::test]
async fn two_installations_at_once_take_turns() {
    let builds = Builds::new().with("micromamba", CONDA);
    let mut first = start(&mut builds.command(&["build"]));
    eventually_within(PATIENCE, "the first installs", async || builds.calls().len() == 1).await;
    let mut second = start(&mut builds.command(&["build"]));
    second.logs("\n").await;
    assert_eq!(
        second.stderr().lines().next(),
        Some("tools: waiting for another installation")
    );
    builds.touch("go-on");
    assert!(first.ends().await.success());
    assert!(second.ends().await.success());
    assert_eq!(builds.located("etcd"), "whole");
    assert_eq!(builds.calls().len(), 1);
}

#[tokio::test]
async fn a_killed_or_failed_installation_is_done_again() {
    let builds = Builds::new().with("micromamba", CONDA);
    let mut killed = start(builds.command(&["build"]).process_group(0));
    eventually_within(PATIENCE, "it is half installed", async || {
        builds.calls().len() == 1
    })
    .await;
    kill_process_group(killed.pid(), Signal::KILL).unwrap();
    killed.ends().await;

    builds.touch("go-on");
    builds.touch("fail");
    let failed = builds.command(&["build"]).output().unwrap();
    assert!(!failed.status.success());
    assert!(String::from_utf8_lossy(&failed.stderr).contains("no space left"));

    std::fs::remove_file(builds.0.path().join("fail")).unwrap();
    assert_eq!(builds.located("etcd"), "whole");
    let cache = std::fs::read_dir(builds.0.path().join("cache/tools")).unwrap();
    let attempts = cache
        .flatten()
        .filter(|entry| entry.file_type().unwrap().is_dir());
    assert_eq!(attempts.count(), 1);
}

#[test]
fn a_build_first_names_the_quick_way() {
    let builds = Builds::new();
    builds.touch("go-on");
    let output = builds.command(&["path", "etcd"]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    let (before, _) = said.split_once("building etcd").unwrap();
    assert!(before.contains("install micromamba"), "{said}");
}

#[test]
fn a_chosen_version_is_never_replaced_by_another() {
    let get = |builds: &Builds, version| {
        builds.touch("go-on");
        let mut command = builds.command(&["path", "kubectl"]);
        let output = command.env("LEASEWARDEN_KUBERNETES", version).output().unwrap();
        (output.status.success(), builds.calls())
    };
    let with_conda = Builds::new().with("micromamba", CONDA);
    assert_eq!(get(&with_conda, "1.37"), (true, vec!["kubectl".to_owned()]));
    assert!(get(&with_conda, "1.18").1[1].contains("kubernetes-server=1.18.8"));
    assert_eq!(get(&Builds::new(), "1.18"), (false, vec![]));
}
