//! Outcomes and the watchdog. `conformance.rs` runs the cases that take a [`Client`] in each language.

use leasewarden_harness::{Signal, command, output};
use serde_json::{Value, json};

use crate::{
    client::{Client, LONG, PROGRAMS, Program, installed},
    scripted::Scripted,
    server::Server,
};

fn watched(client: &Client, server: &Server, watchdog_ms: &str) -> Program {
    watched_on(client, server, "orders", 6000, watchdog_ms)
}

fn watched_on(client: &Client, server: &Server, stream: &str, ttl_ms: u64, watchdog_ms: &str) -> Program {
    let mut command = client.command(&server.url, "watched", stream, ttl_ms);
    Program::start(command.env("WATCHDOG_MS", watchdog_ms))
}

/// The record of the work, once the program has ended with this code.
async fn after(server: &Server, mut program: Program, code: i32) -> Value {
    assert_eq!(program.code().await, Some(code), "{}", program.stderr());
    server.releases().await;
    server.work("orders").await
}

pub(crate) async fn the_lock_says_how_the_work_has_ended(client: Client) {
    let server = client.server().await;
    let _sidecar = server.start().await;
    let failure = match client.language {
        "python" => "KeyError",
        "node" => "RangeError",
        "java" => "java.lang.IllegalStateException",
        _ => "exit code 1",
    };
    let mut program = client.start(&server.url, "raises");
    program.fails_with("a secret").await;
    let failed = json!({"outcome": "failed", "failures": 1, "failure": failure});
    assert_eq!(after(&server, program, 1).await, failed);
    let status = output(&mut server.namespace().command(&["status"])).await;
    assert!(status.stdout.contains("Failing"), "{status}");

    let work = after(&server, client.start(&server.url, "complains"), 0).await;
    let message = work["failure"].as_str().unwrap();
    assert!(
        message.starts_with("\"disk\"") && message.ends_with("€…"),
        "{work}"
    );
    assert!(message.len() <= 256 && work["failures"] == 2, "{work}");

    // A shutdown is no failure, and ends none.
    let mut program = client.start(&server.url, "again");
    program.prints("leads").await;
    program.touch("finish");
    program.signal(Signal::TERM);
    program.ends().await;
    server.releases().await;
    let work = server.work("orders").await;
    assert!(work["outcome"] == "stopped" && work["failures"] == 2, "{work}");

    let work = after(&server, client.start(&server.url, "job"), 0).await;
    assert_eq!(work, json!({"outcome": "finished", "finished": 1}));
}

pub(crate) async fn a_watchdog_spares_slow_work_and_ends_work_that_hangs(client: Client) {
    let server = client.server().await;
    watched(&client, &server, "0").fails_with("at least").await;

    let _sidecar = server.start().await;
    // On a busy machine, a process may stand still for 5 s. So slow work needs a long watchdog, and runs beside the work that hangs.
    let mut slow = watched_on(&client, &server, "slow", 15_000, "8000");
    slow.prints("leads").await;

    let mut program = watched_on(&client, &server, "orders", 10_000, "4000");
    program.prints("works").await;
    program.touch("hang");
    program.logs("no progress").await;
    program.prints("leads").await;
    let stalled = json!({"failures": 1, "failure": "stalled: no progress for 4s", "watchdog_ms": 4000});
    assert_eq!(server.work("orders").await, stalled);

    for _ in 0..10 {
        slow.prints("works").await;
    }
    assert_eq!(server.work("slow").await, json!({"watchdog_ms": 8000}));
    tokio::join!(program.ends_after(Signal::TERM), slow.ends_after(Signal::TERM));
}

#[tokio::test]
async fn a_standby_takes_over_from_a_frozen_python_client_only_after_its_time() {
    let (server, python) = (Server::new().await, Client::new("python", "client.py", None));
    let _sidecar = server.start().await;
    let mut frozen = watched(&python, &server, "4000");
    frozen.prints("works").await;
    let mut standby = watched(&python, &server, "60000");
    frozen.signal(Signal::STOP);
    // Both print the same monotonic clock: the standby when it begins, and the leader until when it may work.
    let last_number = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
    let began = last_number(&standby.prints("leads").await);
    assert_eq!(
        server.work("orders").await["failure"],
        "stalled: no progress for 4s"
    );

    frozen.signal(Signal::CONT);
    frozen.logs("no longer leading").await;
    for line in frozen.stdout().lines() {
        assert!(last_number(line) < began, "{line} {began}");
    }
    standby.ends_after(Signal::TERM).await;
    frozen.prints("leads").await;
}

#[tokio::test]
async fn a_client_that_is_killed_has_failed() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let programs = [
        ("python", "client.py"),
        ("node", "client.mjs"),
        ("java", "Client"),
    ];
    for (before, (language, program)) in programs.into_iter().enumerate() {
        let mut program = Client::new(language, program, None).start(&server.url, "once");
        program.prints("leads").await;
        program.signal(Signal::KILL);
        server.releases().await;
        assert_eq!(server.work("orders").await["failures"], before + 1, "{language}");
    }
}

#[tokio::test]
async fn an_outcome_that_gets_no_answer_neither_blocks_nor_hides_the_error() {
    for (language, program) in PROGRAMS {
        let server = Scripted::with_reports().await;
        let mut program = Client::new(language, program, None).start(&server.url, "raises");
        let mut lead = server.reply(200).await;
        let line =
            format!(r#"{{"event":"leading","sent_ms":0,"token":1,"valid_ms":{LONG},"instance":"a\"b"}}"#);
        lead.send(&(line + "\n")).await;
        let progress = server.reply(409).await;
        assert!(progress.request.contains(r#""a\"b""#), "{}", progress.request);
        let problem = r#"{"status":409,"code":"not-held","detail":"this instance does not lead"}"#;
        progress.end_with(problem).await;
        // The body of this reply never ends.
        let outcome = server.reply(500).await;
        assert!(outcome.request.contains("/outcome "), "{}", outcome.request);
        program.fails_with("a secret").await;
        assert!(
            !program.stderr().contains("report the progress"),
            "{}",
            program.stderr()
        );
    }
}

pub(crate) fn script(url: &str, language: &str, code: &str) -> Program {
    let folder = installed(language, None);
    let (interpreter, options) = match language {
        "python" => ("python3", ["-B", "-c"]),
        _ => ("node", ["--input-type=module", "--eval"]),
    };
    let import = match language {
        "python" => "import sys; from leasewarden import lead".to_owned(),
        _ => format!(
            "import {{ lead }} from {:?};",
            folder.join("node_modules/leasewarden/src/index.js")
        ),
    };
    let mut command = command(interpreter);
    command.args(options).arg(format!("{import}\n{code}"));
    Program::start(command.env("PYTHONPATH", folder).env("LEASEWARDEN_URL", url))
}

#[tokio::test]
async fn an_exit_inside_the_work_is_a_failure_only_if_its_code_says_so() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    for (language, code, exit, failure) in [
        (
            "python",
            "with lead('orders'): sys.exit(3)",
            3,
            Some("SystemExit"),
        ),
        ("python", "with lead('orders'): sys.exit()", 0, None),
        (
            "node",
            "await lead('orders'); process.exit(3)",
            3,
            Some("exit code 3"),
        ),
        (
            "node",
            "(await lead('orders')).release(); process.exit()",
            0,
            None,
        ),
    ] {
        let work = after(&server, script(&server.url, language, code), exit).await;
        assert_eq!(work["failure"].as_str(), failure, "{code}");
        assert_ne!(work["outcome"], "finished", "{code} may be a shutdown");
    }
}

#[tokio::test]
async fn a_watchdog_of_the_wrong_type_is_an_error() {
    let server = Server::new().await;
    for (language, code) in [
        ("python", "with lead('orders', watchdog='60'): pass"),
        ("python", "with lead('orders', watchdog=True): pass"),
        ("node", "await lead('orders', { watchdogMs: '60000' })"),
    ] {
        script(&server.url, language, code)
            .fails_with("must be a number of")
            .await;
    }
    let bash = Client::new("bash", "client.sh", None);
    watched(&bash, &server, "60s")
        .fails_with("must be a number of")
        .await;
}
