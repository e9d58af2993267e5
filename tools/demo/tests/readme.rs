//! The examples of the README's section "Try it", run as a reader runs them: in two terminals, with Ctrl-C in the first.

#![allow(missing_docs, clippy::unwrap_used)]

use std::{
    fs::File,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, Instant},
};

use leasewarden_controlplane::ControlPlane;
use rustix::process::{Pid, Signal, kill_process_group};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// `make test` has compiled the examples already, with other features. This runs them instead of compiling them again.
const CARGO: &str = r#"#!/bin/sh
case "$*" in
"run --example "*) exec "$BINARIES/examples/$3" ;;
esac
"#;

/// The commands of each example.
fn commands() -> Vec<String> {
    let readme = std::fs::read_to_string(format!("{REPOSITORY}/README.md")).unwrap();
    let section = readme
        .split("\n## ")
        .find(|section| section.starts_with("Try it\n"))
        .unwrap();
    let blocks = section.split("```sh\n").skip(1);
    blocks
        .map(|block| block.split("```").next().unwrap().to_owned())
        .collect()
}

struct Terminal {
    shell: Child,
    output: PathBuf,
}

impl Terminal {
    fn run(commands: &str, folder: &Path, name: &str) -> Self {
        let output = folder.join(name);
        let file = File::create(&output).unwrap();
        // This test is in target/debug/deps.
        let this = std::env::current_exe().unwrap();
        let binaries = this.ancestors().nth(2).unwrap();
        let path = format!(
            "{}:{}:{}",
            folder.display(),
            binaries.display(),
            std::env::var("PATH").unwrap()
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", commands]).current_dir(REPOSITORY);
        shell
            .env("PATH", path)
            .env("BINARIES", binaries)
            .env("HOME", folder)
            .env_remove("XDG_STATE_HOME")
            .env("KUBECONFIG", folder.join("kubeconfig"));
        shell
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .process_group(0);
        let shell = shell.spawn().unwrap();
        Self { shell, output }
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap()
    }

    fn wait_for(&self, text: &str) {
        let began = Instant::now();
        loop {
            let output = self.output();
            if output.contains(text) {
                return;
            }
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "no {text:?} in:\n{output}"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn press_ctrl_c(&self) {
        let group = Pid::from_raw(self.shell.id().cast_signed()).unwrap();
        kill_process_group(group, Signal::INT).unwrap();
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.press_ctrl_c();
        self.shell.wait().unwrap();
    }
}

#[tokio::test]
async fn the_second_terminal_takes_over_when_the_first_is_stopped() {
    let plane = ControlPlane::shared().await;
    let namespace = plane.namespace("readme").await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let cargo = folder.path().join("cargo");
    std::fs::write(&cargo, CARGO).unwrap();
    std::fs::set_permissions(&cargo, PermissionsExt::from_mode(0o755)).unwrap();
    let mut kubeconfig: serde_json::Value =
        serde_json::to_value(kube::config::Kubeconfig::read_from(plane.kubeconfig_path()).unwrap()).unwrap();
    for context in kubeconfig["contexts"].as_array_mut().unwrap() {
        context["context"]["namespace"] = namespace.name().into();
    }
    std::fs::write(folder.path().join("kubeconfig"), kubeconfig.to_string()).unwrap();

    let examples = commands();
    assert_eq!(examples.len(), 2);
    for commands in examples {
        let first = Terminal::run(&commands, folder.path(), "first");
        first.wait_for("this process leads orders");
        let second = Terminal::run(&commands, folder.path(), "second");
        second.wait_for("standing by: orders is held by");
        assert!(!second.output().contains("this process leads orders"));
        first.press_ctrl_c();
        second.wait_for("this process leads orders");
    }
}
