//! An empty file or value never chooses a store silently.

#![cfg(target_os = "linux")]

use std::process::Stdio;

use super::*;

const RUN: [&str; 5] = ["run", "orders", "--", "echo", "ran"];

#[tokio::test]
async fn a_blank_file_takes_no_lock_in_kubernetes() {
    let place = Place::new("blank-file").await;
    let file = place.ns.folder().join("url");
    for text in ["", "\n", " \t\r\n", "\u{feff}\r\n"] {
        std::fs::write(&file, text).unwrap();
        let mut run = place.ns.command(&RUN);
        let printed = output(run.env("LEASEWARDEN_STORE", format!("@{}", file.display()))).await;
        assert_eq!(printed.stdout, "", "{text:?}");
        printed.assert(64, "the file is empty");
    }
}

#[tokio::test]
async fn an_empty_option_still_means_kubernetes_but_warns() {
    let place = Place::new("blank-option").await;
    let printed = place.run(&["run", "orders", "--store=", "--", "true"]).await;
    printed.assert(0, "--store is empty, so the locks are in Kubernetes");
    // An empty variable counts as not set.
    let printed = output(place.ns.command(&RUN).env("LEASEWARDEN_STORE", "")).await;
    assert!(!printed.stderr.contains("is empty"), "{printed}");
    assert_eq!(printed.success(), "ran\n");
}

#[tokio::test]
async fn a_pipe_is_not_taken_for_an_empty_file() {
    let place = Place::new("blank-pipe").await;
    // `--label-leader` needs the URL a second time.
    let mut run = place.ns.command(&[
        "run",
        "orders",
        "--store=@/dev/stdin",
        "--label-leader",
        "--",
        "true",
    ]);
    let mut run = Process::start(run.env("POD_NAME", "worker").stdin(Stdio::piped()));
    run.write("kubernetes\n");
    run.close_stdin();
    run.output().await.success();
}

#[tokio::test]
async fn in_a_pod_an_empty_kubeconfig_is_not_skipped_silently() {
    // Without KUBERNETES_SERVICE_PORT, the program stops before it connects.
    let mut who = leasewarden_harness::leasewarden(&["who", "orders", "--kubeconfig=/dev/null"]);
    let printed = output(who.env("KUBERNETES_SERVICE_HOST", "127.0.0.1")).await;
    printed.assert(2, "/dev/null is empty or has no current context");
}
