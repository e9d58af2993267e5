//! The release: its test, its metrics, an upgrade, a rollback, and the objects that stay after it.

use std::{io::Write as _, path::PathBuf, process::Stdio};

use leasewarden_controlplane::locate;
use leasewarden_e2e::eventually;
use serde_json::json;

use crate::support::{Namespace, Release, accounts, chart, forget_crd, node, workers};

/// The second test replaces the Pod that the first has left.
fn helm3_and_4_show_the_log_of_the_test(release: &Release<'_>) {
    let helm3 = PathBuf::from(std::env::var_os("LEASEWARDEN_E2E_HELM3").unwrap());
    let namespace = &release.namespace.0;
    let test = ["test", release.name, "-n", namespace, "--logs", "--timeout=120s"];
    for helm in [helm3, locate("helm").unwrap()] {
        let said = node().helm_at(&helm, &test).unwrap();
        assert!(said.contains("released it"), "{}: {said}", helm.display());
    }
}

#[test]
fn helm_test_passes_and_promtool_accepts_the_metrics() {
    let namespace = Namespace::new("metrics");
    let release = Release::install("lw", &namespace, &[&accounts(&[&namespace])]);
    helm3_and_4_show_the_log_of_the_test(&release);
    workers(&namespace, "worker", 2);
    let pages = eventually("the metrics tell of leaders", || {
        let pages: Vec<_> = release
            .pods()
            .iter()
            .map(|pod| format!("/api/v1/namespaces/metrics/pods/{pod}:8080/proxy/metrics"))
            .filter_map(|path| node().kubectl(&["get", "--raw", &path]).ok())
            .collect();
        let leads = |stream: &str| {
            let held = |line: &str| {
                line.starts_with("leasewarden_stream_held{")
                    && line.contains(&format!("stream=\"{stream}\""))
                    && line.ends_with(" 1")
            };
            pages.iter().any(|page| page.lines().any(held))
        };
        (leads("orders") && leads("payments") && pages.len() == release.pods().len()).then_some(pages)
    });
    for mut page in pages {
        assert!(page.contains("leasewarden_build_info"), "{page}");
        // promtool reads only the older text format, in which the name of a counter always ends in _total.
        let counters: Vec<String> = page
            .lines()
            .filter_map(|line| Some(line.strip_prefix("# TYPE ")?.strip_suffix(" counter")?.to_owned()))
            .collect();
        assert!(!counters.is_empty(), "{page}");
        for name in counters {
            for line in ["HELP", "TYPE"] {
                page = page.replace(&format!("# {line} {name} "), &format!("# {line} {name}_total "));
            }
        }
        let mut promtool = std::process::Command::new(locate("promtool").unwrap())
            .args(["check", "metrics"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The helper removes the last line break of kubectl's output.
        promtool
            .stdin
            .take()
            .unwrap()
            .write_all(format!("{page}\n").as_bytes())
            .unwrap();
        let said = promtool.wait_with_output().unwrap();
        let text =
            String::from_utf8_lossy(&said.stdout).into_owned() + &String::from_utf8_lossy(&said.stderr);
        assert!(said.status.success(), "{text}\n{page}");
    }
}

#[test]
fn with_a_replica_on_each_node_the_test_and_an_upgrade_finish() {
    let namespace = Namespace::new("one-per-node");
    let selector = json!({"matchLabels": {"app.kubernetes.io/name": "leasewarden"}});
    let terms = json!([{"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}]);
    let affinity = format!("affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution={terms}");
    let release = Release::install("lw", &namespace, &["replicaCount=1", &affinity]);
    let before = release.pods();
    let helm = |args: &[&str]| {
        node()
            .helm(&[args, &["-n", &namespace.0, "--timeout=180s"]].concat())
            .unwrap()
    };
    helm(&["test", "lw"]);
    let changes = "--set=strategy.rollingUpdate.maxSurge=0,operator.events=false";
    helm(&["upgrade", "lw", &chart(), "--reuse-values", "--wait", changes]);
    eventually("the Pod is replaced", || {
        let pods = release.pods();
        (pods.len() == 1 && pods != before).then_some(())
    });
}

#[test]
fn objects_survive_an_upgrade_of_the_crd_a_rollback_and_an_uninstallation() {
    let namespace = Namespace::new("upgrade");
    forget_crd();
    // A copy of the chart with an older CRD, which lacks a column and a field of the status.
    let older = node().folder().join("older");
    let copied = std::process::Command::new("cp")
        .args(["-r", &chart()])
        .arg(&older)
        .status()
        .unwrap();
    assert!(copied.success());
    let file = older.join("files/crd.yaml");
    let crd = std::fs::read_to_string(&file).unwrap();
    assert!(crd.contains("fencingToken:"));
    let renamed = crd.replace("fencingToken:", "olderToken:");
    std::fs::write(&file, renamed).unwrap();
    let older = older.display().to_string();
    node()
        .helm(&[
            "install",
            "lw",
            &older,
            "-n",
            "upgrade",
            "--wait",
            "--timeout=180s",
        ])
        .unwrap();
    let release = Release {
        name: "lw",
        namespace: &namespace,
    };
    let schema = || {
        let crd = node()
            .json(&["get", "crd", "changestreamleaders.leasewarden.dev"])
            .unwrap();
        let status =
            &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"]["properties"];
        !status["fencingToken"].is_null()
    };
    assert!(!schema());
    let object = json!({
        "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
        "metadata": {"name": "orders", "namespace": "upgrade"}, "spec": {"streamName": "orders"},
    });
    node().apply(&object).unwrap();
    let uid = || namespace.json(&["get", "csleaders", "orders"])["metadata"]["uid"].clone();
    let before = uid();

    let chart = chart();
    node()
        .helm(&[
            "upgrade",
            "lw",
            &chart,
            "-n",
            "upgrade",
            "--wait",
            "--timeout=180s",
        ])
        .unwrap();
    assert!(schema(), "the new schema is there");
    assert_eq!(uid(), before);
    node()
        .helm(&["rollback", "lw", "1", "-n", "upgrade", "--wait", "--timeout=180s"])
        .unwrap();
    assert_eq!(uid(), before);
    drop(release);
    let deployments = namespace.json(&["get", "deployments"]);
    assert_eq!(deployments["items"], json!([]), "it is uninstalled");
    assert_eq!(uid(), before, "the CRD is kept, and with it the objects");
    // Delete the CRD, because releases of other tests, with other names or namespaces, could not install it.
    node()
        .kubectl(&["delete", "crd", "changestreamleaders.leasewarden.dev"])
        .unwrap();
}
