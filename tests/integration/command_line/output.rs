//! What the program sends and prints, also if nobody reads it.

#![cfg(target_os = "linux")]

use std::process::Stdio;

use leasewarden_harness::{built, command, http::Request};
use serde_json::{Value, json};

use super::*;

/// A pipe whose reader has gone.
fn closed() -> Stdio {
    std::io::pipe().unwrap().1.into()
}

#[tokio::test]
async fn a_closed_output_changes_no_exit_code() {
    let place = Place::new("closed-output").await;
    for (args, code) in [
        (&["doctor", "-nprodd"][..], 1),
        (&["selftest"], 0),
        (&["run", "orders", "--", "sh", "-c", "exit 3"], 3),
        (&["status"], 0),
        (&["history", "orders"], 0),
        (&["who", "orders"], 1),
        (&["verify", "orders", "1"], 1),
    ] {
        let mut process = Process::start_uncaptured(place.ns.command(args).stdout(closed()).stderr(closed()));
        assert_eq!(process.code().await, Some(code), "{args:?}");
    }
}

#[tokio::test]
async fn release_fails_if_it_cannot_ask_for_confirmation() {
    let place = Place::new("closed-question").await;
    granted(&place.ns.locks(), "orders", "a", secs(600)).await;
    // It asks only on a terminal, which `script` makes. `wait` returns when the reader of the pipe has gone.
    let shell = "bash -c 'exec 2> >(true); wait $!; $LEASEWARDEN release orders --force; echo code $?'";
    let mut script = command("script");
    script.args(["--quiet", "--command", shell, "typescript"]);
    script.env("LEASEWARDEN", built("leasewarden"));
    let printed = output(place.ns.configure(&mut script)).await.success();
    assert_eq!(printed.trim(), "code 1");
    assert_eq!(place.ns.lease("orders").await["spec"]["holderIdentity"], "a");
}

#[tokio::test]
async fn serve_works_with_a_closed_standard_error() {
    let place = Place::new("closed-log").await;
    for format in ["text", "json"] {
        let socket = place.ns.folder().join(format);
        let listen = format!("--listen=unix:{}", socket.display());
        let mut serve = place.ns.command(&["serve", &listen, "--log-format", format]);
        let _serve = Process::start_uncaptured(serve.stderr(closed()));
        eventually("it serves", || tokio::net::UnixStream::connect(&socket)).await;
        let health = Request::new("GET", "http://localhost/healthz");
        assert_eq!(health.try_send_to(&socket).await.unwrap().status, 200);
    }
}

#[tokio::test]
async fn each_request_names_the_program_and_its_version() {
    let place = Place::new("user-agent").await;
    place.run(&["selftest"]).await;
    place.run(&["status"]).await;
    let mut agents: Vec<_> = place
        .proxy
        .seen()
        .into_iter()
        .map(|seen| seen.user_agent)
        .collect();
    agents.dedup();
    assert_eq!(agents, [concat!("leasewarden/", env!("CARGO_PKG_VERSION"))]);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn names_that_others_wrote_are_escaped_everywhere() {
        let place = Place::new("escapes").await;
        let is_escaped = |text: &str| {
            assert!(
                text.contains("202e")
                    && !text.contains(['\u{202e}', '\u{1b}', '\u{9b}', '\r'])
                    && !text.contains("\nZ"),
                "{text:?}"
            );
        };
        // YAML would quote only the second one by itself.
        for (name, holder) in [("a", "é\u{202e}b"), ("b", "\u{202e}\u{1b}[2J\u{9b}\r\nZ")] {
            let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": i32::MAX, "renewTime": format!("{:.6}", jiff::Timestamp::now())});
            place.ns.create(name, json!({}), spec).await;
            for args in [
                &["status", name, "-owide"][..],
                &["history", name],
                &["who", name],
                &["verify", name, "1"],
                &["doctor", name],
                &["wait", name, "--for=held"],
                &["wait", name, "--for=free", "--timeout=0"],
                &["run", name, "--no-wait", "--", "true"],
            ] {
                let printed = place.run(args).await;
                is_escaped(&(printed.stdout + &printed.stderr));
            }
            for format in ["-ojson", "-oyaml"] {
                let text = place.run(&["status", name, format]).await.stdout;
                is_escaped(&text);
                let object: Value = serde_saphyr::from_str(&text).unwrap();
                assert_eq!(object["status"]["holderIdentity"], holder);
            }
            for format in ["--log-format=text", "--log-format=json"] {
                let standby = place.start(&["run", name, format, "--", "true"]);
                let line = eventually("it logs the holder", async || {
                    let log = standby.stderr();
                    let mut lines = log.split_inclusive('\n');
                    lines
                        .find(|line| line.contains(['é', 'J']) && line.ends_with('\n'))
                        .map(str::to_owned)
                })
                .await;
                is_escaped(&line);
            }
        }
    }
}
