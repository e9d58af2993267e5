//! Runs the commands of `docs/getting-started.md` one after the other, as a reader does.

use std::path::Path;

use leasewarden_controlplane::locate;
use leasewarden_e2e::eventually;
use leasewarden_harness::command;

use crate::{
    replicas::exhaust_memory,
    support::{forget_crd, living, node, pod_of},
};

/// Runs what the page shows below a heading, and returns what it prints. The chart is always the one of this checkout.
fn run(page: &str, heading: &str) -> String {
    let (_, section) = page.split_once(&format!("## {heading}\n")).unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    let (commands, _) = block.split_once("```").unwrap();
    shell(&commands.replace("oci://ghcr.io/leasewarden/charts/", "charts/"))
}

/// Runs commands at the top of the repository, and returns what they print.
pub(crate) fn shell(commands: &str) -> String {
    let node = node();
    let kubectl = node.plane().kubectl().get_program().to_owned();
    let folders =
        [Path::new(&kubectl), &locate("helm").unwrap()].map(|program| program.parent().unwrap().to_owned());
    let path = std::env::var_os("PATH").unwrap();
    let path = std::env::join_paths(folders.into_iter().chain(std::env::split_paths(&path))).unwrap();
    let mut shell = command("bash");
    shell.args(["-euo", "pipefail", "-c", commands]);
    shell.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."));
    shell
        .env("PATH", path)
        .env("KUBECONFIG", node.plane().kubeconfig_path());
    for variable in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"] {
        shell.env(variable, node.folder().join(variable));
    }
    let output = shell.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{commands}\n{printed}\n{errors}");
    printed
}

/// The page's last step, also if an earlier one fails.
struct CleanUp<'a>(&'a str);

impl Drop for CleanUp<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = std::panic::catch_unwind(|| run(self.0, "9. Clean up"));
        } else {
            run(self.0, "9. Clean up");
        }
        let _ = node().kubectl(&[
            "delete",
            "rolebinding",
            "leasewarden-opt-in",
            "--namespace",
            "default",
        ]);
    }
}

/// Kills the leader for its memory, and waits until the history has this reason. Returns what `kubectl describe` shows then.
fn crash(page: &str, leader: &str, reason: &str) -> String {
    exhaust_memory(node().wait_for_process("default", &pod_of(leader)));
    eventually("the history says why", || {
        let described = run(page, "5. See what happened");
        let says = |line: &str| line.contains("Crash Reason:") && line.contains(reason);
        if described.lines().any(says) {
            Ok(described)
        } else {
            Err(described)
        }
    })
}

#[test]
fn the_commands_of_the_tutorial_show_a_takeover() {
    let page =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/getting-started.md"))
            .unwrap();
    forget_crd();
    let clean_up = CleanUp(&page);
    run(&page, "1. Install the operator");
    run(&page, "2. Start two replicas");
    // kubectl warns of each Pod that the standard would refuse.
    let enforce = "pod-security.kubernetes.io/enforce=restricted";
    let warnings = shell(&format!(
        "kubectl label namespace default {enforce} --dry-run=server 2>&1"
    ));
    assert!(!warnings.contains("Warning"), "{warnings}");
    // A reader looks again if there is no leader yet.
    let leader = |other: &str| {
        eventually(format!("the page shows a leader other than {other:?}"), || {
            let shown = run(&page, "3. See the leader");
            let holder = shown
                .lines()
                .find(|line| line.starts_with("orders "))?
                .split_whitespace()
                .nth(1)?;
            (holder.starts_with("worker-") && holder != other).then(|| holder.to_owned())
        })
    };
    let first = leader("");
    let log = eventually("the example's command prints its table", || {
        let log = shell(&format!("kubectl logs {}", pod_of(&first)));
        log.contains("HOLDER").then_some(log)
    });
    assert!(!log.contains("permission") && !log.contains("WARN"), "{log}");
    run(&page, "4. Stop the leader");
    let second = leader(&first);
    assert_ne!(pod_of(&second), pod_of(&first));
    let described = run(&page, "5. See what happened");
    assert!(
        described.contains("Released") && described.contains(&first),
        "{described}"
    );

    crash(&page, &second, "Restarted");
    // On a busy node, the restarted container may be quicker than the other Pod.
    leader(&second);

    let guide =
        include_str!("../../../../docs/crash-takeover.md").replace("--namespace shop", "--namespace default");
    run(&guide, "1. Enable it in your namespace");
    run(&guide, "2. Enable it in your program");
    shell("kubectl wait csleaders/orders --for=condition=CrashTakeover --timeout=3m");
    let marked = eventually("a new Pod leads", || {
        let (holder, pods) = (
            leader(""),
            node().json(&["get", "pods", "--namespace", "default"]).ok()?,
        );
        living(&pods).contains(&pod_of(&holder)).then_some(holder)
    });
    let described = crash(&page, &marked, "OOMKilled");
    assert_eq!(described.matches("Crash Reason:").count(), 2, "{described}");
    eventually("an Event says why", || {
        let described = run(&page, "5. See what happened");
        let says = |line: &str| line.contains("LeaderCrashed") && line.contains("OOMKilled");
        described.lines().any(says)
    });

    run(&page, "6. Roll out a broken version");
    eventually("the state names the cause", || {
        let shown = run(&page, "7. Find the cause");
        (shown.contains("Failing") && shown.contains("exit code 2")).then_some(())
    });
    run(&page, "8. Roll back");
    drop(clean_up);
    let left = node().json(&["get", "pods", "--namespace", "default"]).unwrap();
    assert_eq!(living(&left), Vec::<String>::new());
}
