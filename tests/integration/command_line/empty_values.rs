//! An empty file or value never chooses another store or cluster.

#![cfg(target_os = "linux")]

use std::process::Stdio;

use super::*;

const RUN: [&str; 5] = ["run", "orders", "--", "echo", "ran"];

#[tokio::test]
async fn a_file_without_exactly_one_url_takes_no_lock() {
    let place = Place::new("blank-file").await;
    let file = place.ns.folder().join("url");
    for text in ["", "\n", " \t\r\n", "\u{feff}\r\n"] {
        std::fs::write(&file, text).unwrap();
        let mut run = place.ns.command(&RUN);
        let printed = output(run.env("LEASEWARDEN_STORE", format!("@{}", file.display()))).await;
        assert_eq!(printed.stdout, "", "{text:?}");
        printed.assert(64, "the file is empty");
    }
    std::fs::write(&file, "local:a.db\nlocal:b.db\n").unwrap();
    let mut run = place.ns.command(&RUN);
    let printed = output(run.env("LEASEWARDEN_STORE", format!("@{}", file.display()))).await;
    printed.assert(64, "the file has several lines");
    // With a replacement character, this Latin-1 would name another lock file.
    std::fs::write(&file, b"local:b\xfcro.db\n").unwrap();
    let mut run = place.ns.command(&RUN);
    let printed = output(run.env("LEASEWARDEN_STORE", format!("@{}", file.display()))).await;
    printed.assert(64, "Save it as UTF-8");
}

#[tokio::test]
async fn an_empty_store_is_refused_but_other_empty_variables_are_unset() {
    let place = Place::new("blank-variable").await;
    let printed = output(place.ns.command(&RUN).env("LEASEWARDEN_STORE", "")).await;
    printed.assert(64, "LEASEWARDEN_STORE is empty");
    assert_eq!(place.ns.lease_if_any("orders").await, None);

    let mut run = place
        .ns
        .command(&["run", "orders", "--store=kubernetes", "--", "true"]);
    let empty = ["STORE", "NAME_PREFIX", "EXACT_NAME"].map(|name| (format!("LEASEWARDEN_{name}"), ""));
    output(run.envs(empty)).await.success();
    assert!(place.ns.is_free("orders").await);
}

#[tokio::test]
async fn a_pipe_is_not_taken_for_an_empty_file() {
    let place = Place::new("blank-pipe").await;
    place.ns.create_pod(serde_json::json!({"name": "worker"})).await;
    // `--label-leader` needs the URL a second time.
    let mut run = place.ns.command(&[
        "run",
        "orders",
        "--store=@/dev/stdin",
        "--label-leader",
        "--",
        "true",
    ]);
    run.env("POD_NAMESPACE", place.ns.name());
    let mut run = Process::start(run.env("POD_NAME", "worker").stdin(Stdio::piped()));
    run.write("kubernetes\n");
    run.close_stdin();
    run.output().await.success();
}

#[tokio::test]
async fn a_pod_uses_its_own_cluster_only_without_any_kubeconfig() {
    let home = tempfile::tempdir().unwrap();
    let who = async |kubeconfig: &str, options: &[&str]| {
        let mut who = leasewarden_harness::leasewarden(&["who", "orders"]);
        who.args(options)
            .env("HOME", home.path())
            .env("KUBECONFIG", kubeconfig);
        // Without KUBERNETES_SERVICE_PORT, the program stops before it connects.
        output(who.env("KUBERNETES_SERVICE_HOST", "127.0.0.1")).await
    };
    let refusal = "is missing, is empty or has no current context";
    for kubeconfig in ["/missing", "/dev/null", ":"] {
        who(kubeconfig, &[]).await.assert(2, refusal);
    }
    who("", &["--kubeconfig=/dev/null"]).await.assert(2, refusal);
    who("", &[])
        .await
        .assert(2, "cannot use the Pod's service account");
    std::fs::create_dir(home.path().join(".kube")).unwrap();
    std::fs::write(home.path().join(".kube/config"), "").unwrap();
    who("", &[]).await.assert(2, refusal);
}
