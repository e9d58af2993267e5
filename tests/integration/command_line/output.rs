//! What the program sends and prints, also if nobody reads it.

#![cfg(target_os = "linux")]

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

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
        let status = place
            .command(args)
            .stdout(closed())
            .stderr(closed())
            .status()
            .await;
        assert_eq!(status.unwrap().code(), Some(code), "{args:?}");
    }
}

#[tokio::test]
async fn serve_works_with_a_closed_standard_error() {
    let place = Place::new("closed-log").await;
    for format in ["text", "json"] {
        let socket = place.folder.path().join(format);
        let listen = format!("--listen=unix:{}", socket.display());
        let _serve = place
            .command(&["serve", &listen, "--log-format", format])
            .stderr(closed())
            .spawn()
            .unwrap();
        let mut connection = eventually("it serves", || async {
            tokio::net::UnixStream::connect(&socket).await.ok()
        })
        .await;
        connection
            .write_all(b"GET /healthz HTTP/1.0\r\n\r\n")
            .await
            .unwrap();
        let mut reply = String::new();
        connection.read_to_string(&mut reply).await.unwrap();
        assert!(reply.contains("200 OK"), "{reply}");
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
        place.world.create(name, json!({}), spec).await;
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
            is_escaped(&(printed.out + &printed.err));
        }
        for format in ["-ojson", "-oyaml"] {
            let text = place.run(&["status", name, format]).await.out;
            is_escaped(&text);
            let object: Value = serde_saphyr::from_str(&text).unwrap();
            assert_eq!(object["status"]["holderIdentity"], holder);
        }
        for format in ["--log-format=text", "--log-format=json"] {
            let mut standby = place
                .command(&["run", name, format, "--", "true"])
                .stderr(Stdio::piped())
                .spawn()
                .unwrap();
            let mut lines = BufReader::new(standby.stderr.take().unwrap()).lines();
            let mut line = String::new();
            while !line.contains(['é', 'J']) {
                line = tokio::time::timeout(LIMIT, lines.next_line())
                    .await
                    .unwrap()
                    .unwrap()
                    .unwrap();
            }
            is_escaped(&line);
        }
    }
}
