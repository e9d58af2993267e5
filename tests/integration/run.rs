//! `leasewarden run`, as a user starts it.

mod acquiring;
mod exit_codes;
mod job_control;
mod outage;
mod outlives;
mod retry_after;
mod signals;
mod stopping;
mod terminal;
mod transparency;

use std::{
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::{Duration, SystemTime},
};

use http::{Method, StatusCode};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Canned, Fault, Match};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, Command},
    time::timeout,
};

use crate::support::*;

/// A namespace, a kubeconfig, and a folder for the files that commands write.
struct Place {
    world: World,
    kubeconfig: PathBuf,
    folder: tempfile::TempDir,
}

/// A started `leasewarden run`. It and its command are killed when this is dropped.
struct Run {
    child: Child,
    pid: Pid,
}

impl Place {
    async fn new(name: &str) -> Self {
        let world = World::new(name).await;
        Self {
            world,
            kubeconfig: ControlPlane::shared().await.kubeconfig_path().to_owned(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// `leasewarden run` in this namespace, with these options and this command.
    fn command(&self, line: &[&str]) -> Command {
        // Whoever started the tests may ignore some signals, as `nohup` does.
        let mut command = Command::new("env");
        command
            .arg("--default-signal")
            .arg(env!("CARGO_BIN_EXE_leasewarden"))
            .args(["run", "orders"]);
        self.here(command, line)
    }

    /// Adds arguments to a command, and gives it this namespace and folder.
    fn here(&self, mut command: Command, line: &[&str]) -> Command {
        command
            .args(line)
            .env("KUBECONFIG", &self.kubeconfig)
            .env("LEASEWARDEN_NAMESPACE", self.world.ns())
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    fn start(&self, line: &[&str]) -> Run {
        Run::new(self.command(line).spawn().unwrap())
    }

    /// Runs a shell script under the lock.
    fn script(&self, options: &[&str], script: &str) -> Run {
        let command = ["--", "sh", "-c", script];
        self.start(&[options, &command].concat())
    }

    /// Like `start`, but standard error goes to the file `stderr`.
    fn start_logged(&self, line: &[&str]) -> Run {
        let log = std::fs::File::create(self.folder.path().join("stderr")).unwrap();
        Run::new(self.command(line).stderr(log).spawn().unwrap())
    }

    /// From now on, commands reach the API server through this proxy.
    fn behind_proxy(&mut self) -> leasewarden_faultproxy::FaultProxy {
        let proxy = self.world.proxy();
        self.kubeconfig = self.folder.path().join("kubeconfig");
        proxy.write_kubeconfig(&self.kubeconfig).unwrap();
        proxy
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.folder.path().join(file), text).unwrap();
    }

    /// Waits until a file has `part` in it at least this often.
    async fn shows(&self, file: &str, part: &str, times: usize) {
        eventually((file, "shows", part, times), || async {
            (self.text(file).matches(part).count() >= times).then_some(())
        })
        .await;
    }

    /// The content of a file that a command writes. Empty if there is no such file.
    fn text(&self, file: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(file)).unwrap_or_default()
    }

    /// Waits until a file has at least `lines` lines.
    async fn written(&self, file: &str, lines: usize) -> Vec<String> {
        eventually((file, "gets lines", lines), || async {
            let text = self.text(file);
            let found: Vec<_> = text.lines().map(str::to_owned).collect();
            (found.len() >= lines).then_some(found)
        })
        .await
    }

    async fn holder(&self) -> String {
        let lease = self.world.lease_if_any("orders").await.unwrap_or_default();
        lease["spec"]["holderIdentity"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }
}

impl Run {
    fn new(child: Child) -> Self {
        let pid = Pid::from_raw(child.id().unwrap().cast_signed()).unwrap();
        Self { child, pid }
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid, signal).unwrap();
    }

    async fn ends(&mut self) -> ExitStatus {
        timeout(LIMIT, self.child.wait()).await.expect("it ends").unwrap()
    }

    async fn code(&mut self) -> Option<i32> {
        self.ends().await.code()
    }

    /// The second process, which starts the command.
    async fn supervisor(&self) -> Pid {
        let children = format!("/proc/{0}/task/{0}/children", self.pid.as_raw_nonzero());
        eventually("the supervisor runs", || async {
            let children = std::fs::read_to_string(&children).ok()?;
            children.split_whitespace().find_map(|pid| {
                let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
                let is_it = arguments
                    .split(|&byte| byte == 0)
                    .any(|argument| argument == b"supervise");
                is_it.then(|| Pid::from_raw(pid.parse().unwrap()).unwrap())
            })
        })
        .await
    }
}

/// The state of a process, such as `T` if it is stopped. `None` if it is gone.
fn state(pid: &str) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).ok()?;
    stat.rsplit_once(") ").unwrap().1.chars().next()
}

fn is_alive(pid: &str) -> bool {
    // A process that has ended, but that nobody waited for, is a zombie.
    state(pid).is_some_and(|state| state != 'Z')
}

async fn is_gone(pid: &str) {
    eventually((pid, "is gone"), || async { (!is_alive(pid)).then_some(()) }).await;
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
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        assert!(expires.parse::<u64>().unwrap().abs_diff(now) < 120, "{line}");
    }
    assert!(place.world.is_free().await);
}

#[tokio::test]
async fn a_credential_plugin_is_not_reaped_with_the_orphans_of_the_command() {
    let mut place = Place::new("run-plugin").await;
    let file = |name: &str| place.folder.path().join(name).display().to_string();
    let text = std::fs::read_to_string(&place.kubeconfig).unwrap();
    let mut config: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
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
    place.kubeconfig = file("kubeconfig").into();
    let orphans = "until [ $(wc -l < plugin-runs) -ge 4 ]; do (sleep 0.01 &); sleep 0.02; done";
    let output = place.command(&["--", "sh", "-c", orphans]).output();
    let output = timeout(LIMIT, output).await.unwrap().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    assert!(!said.contains("could not replace"), "{said}");
}

#[tokio::test]
async fn a_command_that_ends_at_once_can_run_as_often_as_you_like() {
    let place = Place::new("run-often").await;
    let place = &place;
    let loops = (0..4).map(|n| async move {
        for _ in 0..25 {
            let line = ["run", &format!("orders-{n}"), "--ttl=1h", "--", "true"];
            let mut run = place.here(Command::new(env!("CARGO_BIN_EXE_leasewarden")), &line);
            assert!(timeout(LIMIT, run.status()).await.unwrap().unwrap().success());
        }
    });
    futures_util::future::join_all(loops).await;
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
    let mut child = place.command(&options).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let _run = Run::new(child);
    let address = loop {
        let line = timeout(LIMIT, lines.next_line()).await.unwrap().unwrap().unwrap();
        let event: serde_json::Value = serde_json::from_str(&line).unwrap();
        if event["message"] == "serving" {
            break event["address"].as_str().unwrap().to_owned();
        }
    };
    let get = async |path: &str| {
        let mut connection = tokio::net::TcpStream::connect(&address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut reply = String::new();
        connection.read_to_string(&mut reply).await.unwrap();
        reply
    };
    for path in ["/healthz", "/readyz"] {
        assert!(get(path).await.starts_with("HTTP/1.1 200 "), "{path}");
    }
    eventually("the metrics show the leader", || async {
        let page = get("/metrics").await;
        page.contains("leasewarden_stream_leader{stream=\"orders\"} 1")
            .then_some(())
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
    for run in &mut runs {
        run.signal(Signal::TERM);
        // The signal may have reached the command, or the pause after it.
        let code = run.code().await;
        assert!(code == Some(143) || code == Some(1), "{code:?}");
    }
    assert!(place.world.is_free().await);
}

#[tokio::test]
async fn with_min_hold_a_job_that_was_quick_is_not_run_again_elsewhere() {
    let place = Place::new("run-hold").await;
    let options = ["--no-wait", "--min-hold=10m"];
    assert_eq!(place.script(&options, "echo ran >> log").code().await, Some(0));
    assert_eq!(place.script(&options, "echo ran >> log").code().await, Some(75));
    assert_eq!(place.text("log"), "ran\n");
    let lease = place.world.lease("orders").await;
    let seconds = lease["spec"]["leaseDurationSeconds"].as_i64().unwrap();
    assert!((500..=600).contains(&seconds), "{lease}");
}
