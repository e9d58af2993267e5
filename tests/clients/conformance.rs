//! The faults that each client must handle in the same way. `table` has the scenarios with two replicas.
//!
//! A few cases, which together use each request, also run with the previous release: its client with today's server, and the reverse.

use std::fs;

use leasewarden_harness::Signal;
use tokio::io::AsyncReadExt;

use crate::{
    client::{Client, LONG, Program, keeps_finishing},
    jobs::{
        a_failure_says_how_to_compete_again, a_job_runs_on_one_replica_and_says_so,
        a_limited_wait_ends_but_never_stops_the_work, an_outage_is_never_taken_for_another_leader,
        work_that_returns_at_once_gets_a_warning,
    },
    mistakes::each_wrong_argument_is_named,
    scripted::Scripted,
    server::Server,
    work::{a_watchdog_spares_slow_work_and_ends_work_that_hangs, the_lock_says_how_the_work_has_ended},
};

macro_rules! suite {
    ($module:ident: $language:literal, $program:literal $(, $more:ident)* $(; $jobs:ident)?) => {
        mod $module {
            fn client() -> crate::client::Client {
                crate::client::Client::new($language, $program, None)
            }

            suite!(@shared $($more),* $(; $jobs)?);
            suite!(@tests
                a_stolen_lock_is_a_loss,
                it_asks_again_after_a_move_and_after_each_fault,
                it_leads_only_for_the_time_that_counts_from_its_request,
                it_asks_again_if_all_grants_arrive_too_late,
                a_shutdown_ends_the_wait,
                failed_work_and_wrong_settings_are_errors,
                only_the_server_sees_the_bearer_token
            );
            $(suite!(@$jobs);)?

            mod previous_release {
                mod client {
                    fn client() -> crate::client::Client {
                        crate::client::Client::new($language, $program, Some(&leasewarden_harness::Release::previous()))
                    }

                    suite!(@shared $($more),* $(; $jobs)?);
                }

                mod server {
                    fn client() -> crate::client::Client {
                        super::super::client().with_server_of(leasewarden_harness::Release::previous())
                    }

                    suite!(@shared $($more),* $(; $jobs)?);
                }
            }
        }
    };
    (@shared $($more:ident),*; jobs) => {
        suite!(@shared $($more,)* a_job_runs_on_one_replica_and_says_so);
    };
    (@shared $($more:ident),*) => {
        suite!(@tests
            the_lock_outlasts_the_work_when_the_server_or_the_program_stops,
            the_lock_says_how_the_work_has_ended,
            a_watchdog_spares_slow_work_and_ends_work_that_hangs
            $(, $more)*
        );
    };
    (@jobs) => {
        suite!(@tests
            a_failure_says_how_to_compete_again,
            work_that_returns_at_once_gets_a_warning,
            a_limited_wait_ends_but_never_stops_the_work,
            an_outage_is_never_taken_for_another_leader,
            each_wrong_argument_is_named
        );
    };
    (@tests $($case:ident),*) => {$(
        #[tokio::test]
        async fn $case() {
            crate::conformance::$case(client()).await;
        }
    )*};
}

suite!(python: "python", "client.py", locks_may_have_any_name; jobs);
suite!(python_asyncio: "python", "client_asyncio.py"; jobs);
suite!(node_js: "node", "client.mjs", locks_may_have_any_name; jobs);
suite!(java: "java", "Client", locks_may_have_any_name; jobs);
suite!(bash: "bash", "client.sh", locks_may_have_any_name);

async fn the_lock_outlasts_the_work_when_the_server_or_the_program_stops(client: Client) {
    let server = client.server().await;
    let mut program = client.start(&server.url, "again");
    // Nobody listens yet, as on a wrong port.
    program.logs(&server.url).await;
    let mut tokens = Vec::<i64>::new();
    for stops_server in [true, false] {
        let mut sidecar = server.start().await;
        tokens.push(program.prints("leads").await.parse().unwrap());
        if stops_server { &sidecar } else { &program }.signal(Signal::TERM);
        keeps_finishing(&mut program).await;
        assert!(server.is_held().await);
        program.touch("finish");
        program.prints("finished").await;
        fs::remove_file(program.file("finish")).unwrap();
        server.releases().await;
        if stops_server { &mut sidecar } else { &mut program }
            .ends()
            .await;
    }
    program.prints("done").await;
    assert!(tokens[0] < tokens[1], "{tokens:?}");
}

async fn a_stolen_lock_is_a_loss(client: Client) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    // An address needs no scheme, and may end with a slash.
    let url = format!("{}/", server.address);
    let mut program = Program::start(&mut client.command(&url, "once", "orders", 45_000));
    program.prints("leads").await;
    let theft = serde_json::json!({"spec": {"holderIdentity": "thief"}});
    server.namespace().patch("orders", theft).await;
    program.prints("lost").await;
    assert!(program.ends().await.success());
}

async fn it_asks_again_after_a_move_and_after_each_fault(client: Client) {
    const ENDED: &str = r#"{"event":"ended","status":409,"code":"held","detail":"held by another"}"#;
    let server = Scripted::start().await;
    let mut program = client.start(&server.url, "again");
    server.reply(502).await.end_with("<h1>Bad Gateway</h1>").await;
    server
        .reply(503)
        .await
        .end_with(r#"{"status":503,"code":"busy","detail":"later"}"#)
        .await;
    server.reply(200).await.end_with(ENDED).await;
    server.reply(200).await.send(r#"{"event":"lead"#).await;
    server.reply(200).await.until_closed().await; // because nothing arrives

    let mut moved_before_work = server.reply(200).await;
    moved_before_work.grant("stopping", 1, LONG).await;
    moved_before_work.until_closed().await;

    let mut lost = server.reply(200).await;
    assert!(lost.request.ends_with(&format!("{LONG}}}")), "{}", lost.request);
    lost.grant("leading", 2, LONG).await;
    assert_eq!(program.prints("leads").await, "2");
    lost.end_with(ENDED).await;

    let mut moved = server.reply(200).await;
    moved.grant("leading", 3, LONG).await;
    assert_eq!(program.prints("leads").await, "3");
    moved.send("{\"event\":\"of-a-later-version\"}\n").await;
    moved.grant("stopping", 3, LONG).await;
    keeps_finishing(&mut program).await;
    moved.stays_open().await;
    program.touch("finish");
    moved.until_closed().await;

    let mut last = server.reply(200).await;
    last.grant("leading", 4, LONG).await;
    assert_eq!(program.prints("leads").await, "4");
    program.signal(Signal::KILL);
    last.until_closed().await;
}

async fn it_leads_only_for_the_time_that_counts_from_its_request(client: Client) {
    let server = Scripted::start().await;
    let mut program = client.start(&server.url, "once");
    let mut exchange = server.reply(200).await;
    exchange.stays_open().await;
    exchange.grant("leading", 1, 900).await; // is over when it arrives
    exchange
        .send(r#"{"event":"leading","instance":"a","sent_ms":0,"token":2,"valid_ms":6"#)
        .await;
    exchange.stays_open().await;
    exchange.send("00000}\n").await;
    assert_eq!(program.prints("leads").await, "2");
    // After this line, the server hangs.
    exchange.grant("leading", 2, 4000).await;
    program.prints("lost").await;
}

/// A server that was frozen when the request came counts its time from the thaw. It holds the lock until the client hangs up.
async fn it_asks_again_if_all_grants_arrive_too_late(client: Client) {
    let server = Scripted::start().await;
    let mut program = client.start(&server.url, "once");
    server.reply(200).await.grant_too_late_until_closed().await;
    program.logs("Trying again").await;
    let mut next = server.reply(200).await;
    next.grant("leading", 2, LONG).await;
    assert_eq!(program.prints("leads").await, "2");
}

async fn a_shutdown_ends_the_wait(client: Client) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut leader = server.lead().await;
    leader.next_with("token").await;
    // The relay tells us when the client waits.
    let relay = Scripted::start().await;
    let mut program = client.start(&relay.url, "again");
    let mut inbound = relay.accept().await;
    let mut outbound = tokio::net::TcpStream::connect(&server.address).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await });
    leader.next_with("token").await;
    program.signal(Signal::TERM);
    assert_eq!(program.prints("").await, "done");
    program.ends().await;
}

async fn failed_work_and_wrong_settings_are_errors(client: Client) {
    let server = Server::new().await;
    let mut program = client.start(&server.url, "again");
    program.touch("fail");
    let _sidecar = server.start().await;
    program.fails_with("the work has failed").await;
    server.releases().await;

    Program::start(&mut client.command(&server.url, "again", "orders", 0))
        .fails_with("more than zero")
        .await;
    client
        .start(&server.url.replace("http", "tcp"), "again")
        .fails_with("LEASEWARDEN_URL")
        .await;

    let other_service = Scripted::start().await;
    let mut program = client.start(&other_service.url, "again");
    other_service
        .reply(404)
        .await
        .end_with("<h1>Not Found</h1>")
        .await;
    program.fails_with("LEASEWARDEN_URL").await;
}

async fn only_the_server_sees_the_bearer_token(client: Client) {
    const TLS_HANDSHAKE: u8 = 22;
    let (server, proxy) = (Scripted::start().await, Scripted::start().await);
    let file = tempfile::NamedTempFile::new().unwrap();
    let start = |url: &str| {
        let mut command = client.command(url, "once", "orders", LONG);
        let java = format!(
            "-Dhttp.proxyHost=127.0.0.1 -Dhttp.proxyPort={} -Dhttp.nonProxyHosts=",
            proxy.port
        );
        command.envs(["http_proxy", "HTTP_PROXY", "https_proxy", "ALL_PROXY"].map(|name| (name, &proxy.url)));
        command.envs([
            ("no_proxy", ""),
            ("NO_PROXY", ""),
            ("NODE_USE_ENV_PROXY", "1"),
            ("JAVA_TOOL_OPTIONS", &java),
        ]);
        Program::start(command.env("LEASEWARDEN_TOKEN_FILE", file.path()))
    };
    fs::write(&file, "first-secret\r\n").unwrap();
    let mut program = start(&server.url);
    // The proxy forwards nothing, so this request has come directly.
    let first = server.reply(200).await;
    assert!(
        first.request.contains(": Bearer first-secret\r\n"),
        "{}",
        first.request
    );
    let arguments = arguments_in_tree(&program.id().to_string());
    assert!(
        arguments.contains("orders") && !arguments.contains("-secret"),
        "{arguments}"
    );

    // As an editor on Windows saves it.
    fs::write(&file, "\u{feff}next-secret").unwrap();
    drop(first);
    let next = server.reply(200).await;
    assert!(
        next.request.contains(": Bearer next-secret\r\n"),
        "{}",
        next.request
    );

    fs::write(&file, "two-secret\nlines").unwrap();
    drop(next);
    program.fails_with("must have one line").await;
    assert!(!program.stderr().contains("-secret"));

    fs::write(&file, "last-secret").unwrap();
    let _program = start(&server.url.replace("http", "https"));
    assert_eq!(server.accept().await.read_u8().await.unwrap(), TLS_HANDSHAKE);
}

/// The output of `ps` for a process and its descendants.
fn arguments_in_tree(id: &str) -> String {
    let read = |file: &str| fs::read_to_string(format!("/proc/{id}/task/{id}/{file}")).unwrap_or_default();
    let descendants: String = read("children")
        .split_whitespace()
        .map(arguments_in_tree)
        .collect();
    read("cmdline") + &descendants
}

async fn locks_may_have_any_name(client: Client) {
    let server = client.server().await;
    let _sidecar = server.start().await;
    for name in [r#"a/b ü+%41?#[1-2] "c\" & $(d)\n"#, ".."] {
        let mut program = Program::start(&mut client.command(&server.url, "locks", name, LONG));
        program.prints("held").await;
        assert!(program.ends().await.success());
        assert_eq!(server.holder(name).await, format!("{name}2"));
    }
}
