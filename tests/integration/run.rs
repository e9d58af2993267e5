//! `leasewarden run`, as a user starts it.

mod acquiring;
mod exit_codes;
mod job_control;
mod log;
mod outcomes;
mod outlives;
mod probe;
mod recorder;
mod signals;
mod stopping;
mod terminal;
mod transparency;
mod watchdog;

mod long {
    mod outage;
    mod repeated;
    mod retry_after;

    use super::*;

    #[tokio::test]
    async fn a_credential_plugin_is_not_reaped_with_the_orphans_of_the_command() {
        let mut place = Place::new("run-plugin").await;
        let file = |name: &str| place.ns.folder().join(name).display().to_string();
        let text = std::fs::read_to_string(&place.ns.kubeconfig).unwrap();
        let mut config: Value = serde_saphyr::from_str(&text).unwrap();
        let pem = |key: &str| {
            let data = config["users"][0]["user"][key].as_str().unwrap();
            String::from_utf8(data_encoding::BASE64.decode(data.as_bytes()).unwrap()).unwrap()
        };
        let credential = json!({
            "apiVersion": "client.authentication.k8s.io/v1",
            "kind": "ExecCredential",
            "status": {
                "clientCertificateData": pem("client-certificate-data"),
                "clientKeyData": pem("client-key-data"),
                "expirationTimestamp": "EXPIRES",
            },
        });
        std::fs::write(file("credential"), credential.to_string()).unwrap();
        let plugin = format!(
            "echo run >> {}; sed s/EXPIRES/$(date -u -d '2 seconds' +%FT%TZ)/ {}",
            file("plugin-runs"),
            file("credential")
        );
        config["users"][0]["user"] = json!({"exec": {
            "apiVersion": "client.authentication.k8s.io/v1",
            "interactiveMode": "Never",
            "command": "sh",
            "args": ["-c", plugin],
        }});
        std::fs::write(file("kubeconfig"), config.to_string()).unwrap();
        place.ns.kubeconfig = file("kubeconfig").into();
        let orphans = "until [ $(wc -l < plugin-runs) -ge 4 ]; do (sleep 0.01 &); sleep 0.02; done";
        let output = output(&mut place.command(&["--", "sh", "-c", orphans])).await;
        let said = output.stderr;
        assert!(output.status.success(), "{said}");
        assert!(!said.contains("could not replace"), "{said}");
    }

    #[tokio::test]
    async fn with_restart_a_command_that_always_fails_is_started_less_and_less_often() {
        let place = Place::new("run-fails").await;
        let _run = place.script(&["--restart"], "date +%s%N >> starts");
        let starts = place.written("starts", 4).await;
        let starts: Vec<u64> = starts.iter().map(|start| start.parse().unwrap()).collect();
        for (number, pair) in starts.windows(2).enumerate() {
            assert!(pair[1] - pair[0] >= 1_000_000_000 << number, "{starts:?}");
        }
    }
}

use std::{
    os::unix::process::ExitStatusExt,
    process::{Command, Stdio},
    time::{Duration, SystemTime},
};

use http::{Method, StatusCode};
use leasewarden_faultproxy::{Canned, Fault, Match};
use leasewarden_harness::{Pid, built, command, http::get, is_alive, is_stopped, notice_standstill};
use serde_json::{Value, json};

use crate::support::*;

const METRICS: [&str; 2] = ["--metrics-bind-address=127.0.0.1:0", "--log-format=json"];

/// The option for a test that waits for a renewal, or for the end of the TTL. `run` renews earlier because of its grace period, so a
/// renewal has about as much time as without one.
fn steady_ttl() -> String {
    format!("--ttl={STEADY_TTL}s")
}

/// A namespace, and the files that commands write into its folder.
struct Place {
    ns: Namespace,
}

impl Place {
    async fn new(name: &str) -> Self {
        let ns = Namespace::new(name).await;
        Self { ns }
    }

    /// `leasewarden run` in this namespace, with these options and this command. The TTL is an hour, unless an option sets it.
    fn command(&self, line: &[&str]) -> Command {
        // Whoever started the tests may ignore some signals, as `nohup` does.
        let mut run = command("env");
        run.arg("--default-signal").arg(built("leasewarden"));
        run.env("LEASEWARDEN_TTL", "1h");
        self.ns.configure(run.args(["run", "orders"]).args(line));
        run
    }

    fn start(&self, line: &[&str]) -> Process {
        Process::start(&mut self.command(line))
    }

    /// Runs a shell script under the lock.
    fn script(&self, options: &[&str], script: &str) -> Process {
        let command = ["--", "sh", "-c", script];
        self.start(&[options, &command].concat())
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.ns.folder().join(file), text).unwrap();
    }

    /// Waits until a file has `part` in it.
    async fn shows(&self, file: &str, part: &str) {
        eventually((file, "shows", part), async || {
            let text = self.text(file);
            text.contains(part).then_some(()).ok_or(text)
        })
        .await;
    }

    /// The content of a file that a command writes. Empty if there is no such file.
    fn text(&self, file: &str) -> String {
        std::fs::read_to_string(self.ns.folder().join(file)).unwrap_or_default()
    }

    /// The record of the work in the Lease. Null if there is no Lease.
    async fn work(&self) -> Value {
        let lease = self.ns.lease_if_any("orders").await.unwrap_or_default();
        let term = lease["metadata"]["annotations"]["leasewarden.dev/term"].as_str();
        serde_json::from_str::<Value>(term.unwrap_or("null")).unwrap()["work"].take()
    }

    /// Waits until the Lease says something about the work.
    async fn reports(&self, holds: impl Fn(&Value) -> bool) -> Value {
        eventually("the Lease reports it", async || {
            let work = self.work().await;
            if holds(&work) { Ok(work) } else { Err(work) }
        })
        .await
    }

    /// Waits until a file has at least `lines` lines.
    async fn written(&self, file: &str, lines: usize) -> Vec<String> {
        eventually((file, "gets lines", lines), async || {
            let text = self.text(file);
            let found: Vec<_> = text.lines().map(str::to_owned).collect();
            (found.len() >= lines).then_some(found).ok_or(text)
        })
        .await
    }
}

/// Waits until the metrics of `run` have this value for the stream.
async fn counts(run: &Process, metric: &str, value: u32) {
    let url = format!("http://{}/metrics", run.address().await);
    let line = format!("leasewarden_{metric}{{stream=\"orders\"}} {value}\n");
    eventually(&line, async || {
        let page = get(&url).await.body;
        page.contains(&line).then_some(()).ok_or(page)
    })
    .await;
}

async fn is_gone(pid: &str) {
    eventually((pid, "is gone"), async || !is_alive(pid)).await;
}

#[tokio::test]
async fn only_one_instance_runs_the_command_and_it_learns_about_its_lock() {
    let place = Place::new("run-one").await;
    // `mkdir` fails if the folder exists, which would mean that two run at once.
    let script = "mkdir alone || echo two >> errors
        echo $LEASEWARDEN_STREAM $LEASEWARDEN_HOLDER $LEASEWARDEN_TOKEN $(cat $LEASEWARDEN_EXPIRES_FILE) >> log
        sleep 0.3; rmdir alone";
    let mut runs: Vec<_> = (0..4).map(|_| place.script(&[], script)).collect();
    for run in &mut runs {
        assert_eq!(run.code().await, Some(0));
    }
    assert_eq!(place.text("errors"), "");
    let mut last = 0;
    for line in place.written("log", 4).await {
        let words: Vec<_> = line.split(' ').collect();
        let [stream, holder, token, expires] = words[..] else {
            panic!("{line}")
        };
        assert_eq!(stream, "orders");
        assert!(holder.contains('_'), "{line}");
        let token: i64 = token.parse().unwrap();
        assert!(token > last, "{line}");
        last = token;
        let expected = SystemTime::UNIX_EPOCH.elapsed().unwrap() + secs(3600).holder_share();
        assert!(
            expires.parse::<u64>().unwrap().abs_diff(expected.as_secs()) < 120,
            "{line}"
        );
    }
    assert!(place.ns.is_free("orders").await);
}

#[tokio::test]
async fn probes_and_metrics_are_served_on_request() {
    let place = Place::new("run-metrics").await;
    let options = [
        "--metrics-bind-address=127.0.0.1:0",
        "--log-format=json",
        "--",
        "sleep",
        "600",
    ];
    let run = place.start(&options);
    let address = run.address().await;
    let get = async |path: &str| get(&format!("http://{address}{path}")).await;
    assert_eq!(get("/healthz").await.status, 200);
    eventually("it is ready", async || get("/readyz").await.status == 200).await;
    eventually("the metrics show the leader", async || {
        let page = get("/metrics").await.body;
        page.contains("leasewarden_stream_leader{stream=\"orders\"} 1")
    })
    .await;
}

#[tokio::test]
async fn with_restart_another_instance_gets_a_turn_after_each_end() {
    let place = Place::new("run-restart").await;
    let mut runs =
        ["a", "b"].map(|name| place.script(&["--restart"], &format!("echo {name} >> log; exit 1")));
    eventually("both have run the command", || async {
        let log = place.text("log");
        (log.contains('a') && log.contains('b')).then_some(())
    })
    .await;
    let mut standstills = Vec::new();
    for run in &mut runs {
        let (status, standstill) = notice_standstill(run.ends_after(Signal::TERM)).await;
        // The signal may have reached the command, or the pause after it.
        assert!(matches!(status.code(), Some(143 | 1)), "{status}");
        standstills.push(standstill);
    }
    // After a signal between two runs, `run` waits only 2 s for the release.
    let is_excused = || {
        standstills
            .iter()
            .any(|standstill| standstill.excuses("the lock was not released"))
    };
    assert!(place.ns.is_free("orders").await || is_excused());
}

#[tokio::test]
async fn with_min_hold_a_job_that_was_quick_is_not_run_again_elsewhere() {
    let place = Place::new("run-hold").await;
    let options = ["--no-wait", "--min-hold=2h"];
    assert_eq!(place.script(&options, "echo ran >> log").code().await, Some(0));
    assert_eq!(place.script(&options, "echo ran >> log").code().await, Some(75));
    assert_eq!(place.text("log"), "ran\n");
    let lease = place.ns.lease("orders").await;
    let seconds = lease["spec"]["leaseDurationSeconds"].as_i64().unwrap();
    assert!((7100..=7200).contains(&seconds), "{lease}");
}
