//! A headless Chromium with one tab. It is driven by its debugging protocol over a pipe, so it needs no driver and no port.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{sleep, timeout},
};

use crate::require;

/// On a busy machine, a browser is slower than any server.
const LIMIT: Duration = Duration::from_secs(180);

const OPTIONS: [&str; 15] = [
    "--headless",
    "--remote-debugging-pipe",
    "--window-size=1400,900",
    "--disable-gpu",
    "--disable-extensions",
    "--no-first-run",
    // Otherwise it may take a starved renderer for a hung one.
    "--disable-hang-monitor",
    "--disable-background-timer-throttling",
    // The others keep it from using the network.
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "about:blank",
];

/// A browser that ends when this is dropped, or when this process ends.
pub struct Chromium {
    process: Child,
    requests: ChildStdin,
    replies: BufReader<ChildStdout>,
    sent: u64,
    session: Option<Value>,
    /// Uncaught exceptions of the page, and what its content security policy has blocked.
    pub errors: Vec<Value>,
    folder: tempfile::TempDir,
}

impl Chromium {
    /// Starts `chromium` with an empty profile.
    pub async fn start() -> Self {
        require("chromium");
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        // Chromium reads requests from descriptor 3, and writes replies to 4.
        command.args([
            "-c",
            r#"exec chromium "$@" 3<&0 4>&1 </dev/null >"$HOME/log" 2>&1"#,
            "sh",
        ]);
        // As root, it refuses to start with its sandbox.
        command.args(geteuid().is_root().then_some("--no-sandbox"));
        command
            .arg(format!("--user-data-dir={}/profile", folder.path().display()))
            .args(OPTIONS);
        command.env("HOME", folder.path()).env("TMPDIR", folder.path());
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut browser = Self {
            requests: process.stdin.take().unwrap(),
            replies: BufReader::new(process.stdout.take().unwrap()),
            process,
            sent: 0,
            session: None,
            errors: Vec::new(),
            folder,
        };
        let tab = browser
            .call("Target.createTarget", json!({"url": "about:blank"}))
            .await;
        let attach = json!({"targetId": tab["targetId"], "flatten": true});
        browser.session = Some(browser.call("Target.attachToTarget", attach).await["sessionId"].take());
        browser.call("Runtime.enable", json!({})).await;
        browser.call("Log.enable", json!({})).await;
        browser
            .call("Emulation.setFocusEmulationEnabled", json!({"enabled": true}))
            .await;
        browser
    }

    /// Calls a method of the protocol, and returns its result.
    pub async fn call(&mut self, method: &str, params: Value) -> Value {
        let mut reply = self.send(method, params).await;
        assert!(reply["error"].is_null(), "{method}: {reply}");
        reply["result"].take()
    }

    async fn send(&mut self, method: &str, params: Value) -> Value {
        self.sent += 1;
        let mut request = json!({"id": self.sent, "method": method, "params": params});
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        // If it has ended, the read below says why.
        let _ = self.requests.write_all(format!("{request}\0").as_bytes()).await;
        loop {
            let mut bytes = Vec::new();
            let _ = timeout(LIMIT, self.replies.read_until(0, &mut bytes)).await;
            let log = || std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            assert_eq!(
                bytes.pop(),
                Some(0),
                "Chromium does not answer {method}:\n{}",
                log()
            );
            let message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == self.sent {
                return message;
            }
            let is_blocked = message["params"]["entry"]["source"] == "security";
            if is_blocked || message["method"] == "Runtime.exceptionThrown" {
                self.errors.push(message);
            }
        }
    }

    /// Begins to load a page.
    pub async fn open(&mut self, url: &str) {
        let result = self.call("Page.navigate", json!({"url": url})).await;
        assert!(result["errorText"].is_null(), "{url}: {result}");
    }

    /// The value of a JavaScript expression. It is `null` if that throws, as it may while the page loads.
    pub async fn value(&mut self, expression: &str) -> Value {
        let params = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        self.send("Runtime.evaluate", params).await["result"]["result"]["value"].clone()
    }

    /// Waits until an expression has this value. A benchmark times this, so the pauses do not grow as in `eventually`.
    pub async fn until(&mut self, expression: &str, wanted: impl Into<Value>) {
        let (begun, wanted) = (Instant::now(), wanted.into());
        loop {
            let found = self.value(expression).await;
            if found == wanted {
                return;
            }
            if begun.elapsed() > LIMIT {
                let page = self.value("document.body.innerText").await;
                panic!(
                    "{expression} is {found}, and not {wanted}. Errors: {:?}. Page: {page}",
                    self.errors
                );
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Presses Tab, Enter, Escape, or the key of a character.
    pub async fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            "Escape" => (27, ""),
            _ => (0, key),
        };
        for (kind, text) in [("keyDown", text), ("keyUp", "")] {
            let event = json!({"type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code});
            self.call("Input.dispatchKeyEvent", event).await;
        }
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        if let Some(group) = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
