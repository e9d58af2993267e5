//! Credential plugins. Each is a script that notes its runs.

use std::path::PathBuf;

use leasewarden_harness::{Process, built, install_crd};
use serde_json::{Value, json};

use crate::cluster::{Access, credentials::only};
use crate::support::{Replica, eventually, granted, renew, secs};

const CERTIFICATE: &str = "client-certificate-data";
const KEY: &str = "client-key-data";

impl Access {
    /// A user whose plugin runs these lines. `$RUN` is the number of the run, from 1.
    fn plugin(&self, script: &str) -> Value {
        let runs = self.runs_file();
        let script = format!(
            "echo run >> {runs}\nRUN=$(wc -l < {runs})\n{script}\n",
            runs = runs.display()
        );
        json!({"exec": {
            "apiVersion": "client.authentication.k8s.io/v1",
            "interactiveMode": "IfAvailable",
            "command": "sh",
            "args": ["-c", script],
        }})
    }

    fn runs_file(&self) -> PathBuf {
        self.ns.folder().join("runs")
    }

    fn runs(&self) -> usize {
        std::fs::read_to_string(self.runs_file()).map_or(0, |runs| runs.lines().count())
    }
}

/// Prints credentials that are valid for this many seconds.
fn prints(credentials: &Value, seconds: i64) -> String {
    let expires = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(seconds);
    let mut status = credentials.clone();
    status["expirationTimestamp"] = json!(expires.to_string());
    print(&status)
}

fn print(status: &Value) -> String {
    let output =
        json!({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status});
    format!("echo '{output}'")
}

#[tokio::test]
async fn plugins_work_as_with_kubectl() {
    let access = Access::new("plugins").await;
    let pem = |key: &str| {
        let data = access.admin["user"][key].as_str().unwrap();
        String::from_utf8(data_encoding::BASE64.decode(data.as_bytes()).unwrap()).unwrap()
    };
    let secret = access.token("worker").await;
    let token = print(&json!({"token": secret}));
    let until = |time: &str| print(&json!({"token": secret, "expirationTimestamp": time}));
    // `echo` of some shells would interpret the line breaks in the certificate.
    let certificate = print(&json!({"clientCertificateData": pem(CERTIFICATE), "clientKeyData": pem(KEY)}));
    let certificate = certificate.replacen("echo", "printf %s", 1);
    let with = |script: &str, changes: Value| {
        let mut user = access.plugin(script);
        crate::cluster::merge(&mut user["exec"], &changes);
        only(&user)
    };
    access.works("a token", with(&token, json!({})), &[]).await;
    access
        .works("a certificate", with(&certificate, json!({})), &[])
        .await;
    for never in [
        "9999-12-31T23:59:59Z",
        "9998-12-31T23:59:59Z",
        "0001-01-01T00:00:00Z",
    ] {
        access.works(never, with(&until(never), json!({})), &[]).await;
    }
    let checks = |what: &str| format!("case $KUBERNETES_EXEC_INFO in *'{what}'*) {token};; *) exit 3;; esac");
    let server = format!(
        "\"server\":\"{}\"",
        access.admin["cluster"]["server"].as_str().unwrap()
    );
    access
        .works(
            "provideClusterInfo",
            with(&checks(&server), json!({"provideClusterInfo": true})),
            &[],
        )
        .await;
    access
        .works(
            "not interactive",
            with(&checks("\"interactive\":false"), json!({})),
            &[],
        )
        .await;
    let variable = json!({"env": [{"name": "REGION", "value": "north"}, {"name": "EMPTY", "value": ""}]});
    access
        .works(
            "env",
            with(&format!("test $REGION = north && {token}"), variable),
            &[],
        )
        .await;
    std::fs::create_dir(access.ns.folder().join("bin")).unwrap();
    std::os::unix::fs::symlink("/bin/sh", access.ns.folder().join("bin/plugin")).unwrap();
    access
        .works(
            "a relative path",
            with(&token, json!({"command": "bin/plugin"})),
            &[],
        )
        .await;

    // The administrator's certificate takes precedence.
    let before = access.runs();
    access
        .works("both", json!({"user": access.plugin("exit 1")}), &[])
        .await;
    assert_eq!(access.runs(), before);

    let missing = json!({"command": "no-such-plugin", "installHint": "Run: get plugin"});
    for (what, changes, advice) in [
        (
            "not installed",
            with("", missing),
            "No such file or directory (os error 2). Run: get plugin",
        ),
        ("a failure", with("exit 7", json!({})), "failed (exit status: 7)"),
        (
            "no output",
            with("", json!({})),
            "did not print an ExecCredential with a status",
        ),
        (
            "no credentials",
            with(&print(&json!({})), json!({})),
            "returned neither a token nor a certificate",
        ),
        (
            "no time",
            with(&until("never"), json!({})),
            "expirationTimestamp that is not a time",
        ),
        (
            "no terminal",
            with(&token, json!({"interactiveMode": "Always"})),
            "needs a terminal",
        ),
    ] {
        access.fails(what, changes, &[], advice).await;
    }
}

#[tokio::test]
async fn a_slow_plugin_runs_once_for_all_clients_of_the_operator() {
    let access = Access::new("slow-plugin").await;
    install_crd(&access.ns.client).await;
    let token = access.token("operator").await;
    let plugin = access.plugin(&format!("sleep 2\n{}", prints(&json!({"token": token}), 3600)));
    let file = access.write_kubeconfig(&only(&plugin));
    let environment = [("KUBECONFIG", file.to_str().unwrap())];
    let mut operator = access.command(&built("leasewarden"), &environment);
    // Not the usual name: `doctor` in other tests would find this Lease, and report a stopped operator.
    let lease = "operator-with-a-plugin";
    operator.args(["operator", "--leader-election-namespace", access.ns.name()]);
    operator.args(["--leader-election-lease-name", lease]);
    operator.args(["--metrics-bind-address=", "--health-probe-bind-address="]);
    let _operator = Process::start(&mut operator);
    eventually("the operator leads", || access.ns.is_held(lease)).await;
    assert_eq!(access.runs(), 1);
}

#[tokio::test]
async fn a_client_certificate_is_replaced_before_it_expires() {
    let access = Access::new("certificates").await;
    let verbs = ["get", "list", "watch", "create", "update"];
    let mut scripts = Vec::new();
    for user in ["first", "second"] {
        access.ns.user(user, &verbs).await;
        let file = access.ns.folder().join(user);
        access.plane.write_kubeconfig_for_user(&file, user, &[]).unwrap();
        let config: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let pem = |key: &str| {
            let data = config["users"][0]["user"][key].as_str().unwrap();
            String::from_utf8(data_encoding::BASE64.decode(data.as_bytes()).unwrap()).unwrap()
        };
        let credentials = json!({"clientCertificateData": pem(CERTIFICATE), "clientKeyData": pem(KEY)});
        let valid = if user == "first" { 20 } else { 3600 };
        scripts.push(prints(&credentials, valid).replacen("echo", "printf %s", 1));
    }
    let script = format!("if [ $RUN = 1 ]; then {}; else {}; fi", scripts[0], scripts[1]);
    let locks = access.locks(&access.plugin(&script)).await;
    granted(&locks, "orders", "a", secs(60)).await;
    eventually("the plugin runs again", async || access.runs() == 2).await;
    // Now only the second certificate has permissions.
    access.kubectl(&["delete", "rolebinding", "first"]).await;
    eventually("the second certificate is used", || async {
        renew(&locks, "orders", "a", secs(60)).await.ok()
    })
    .await;
    assert_eq!(access.runs(), 2);
}

#[tokio::test]
async fn a_plugin_that_hangs_delays_no_renewal_and_is_ended() {
    let access = Access::new("hung-plugin").await;
    let credentials = json!({"token": access.token("worker").await});
    let (short, long) = (prints(&credentials, 10), prints(&credentials, 3600));
    let script = format!("case $RUN in 1) {short};; 2) exec sleep 3600;; *) {long};; esac");
    let locks = access.locks(&access.plugin(&script)).await;
    let replica = Replica::new(locks.clone(), "a", 15);
    let leadership = replica.leads().await;
    eventually("the plugin hangs", async || access.runs() == 2).await;
    replica.renews(3).await;
    eventually("it is ended, and runs again", async || access.runs() == 3).await;
    replica.renews(1).await;
    assert!(leadership.is_valid());
    leadership.release().await;
}
