//! The plain lock: no replica starts on an unfinished migration.
//!
//! Each language has the same app. Its migration prints `migrates`, and goes on until the file `finish` exists or the leadership is invalid.
//! Then it fails if the file `fail` exists. The last line is `app starts`, `app failed`, `app cancelled`, or `app` and the error's code.
//! With `withLock`, the word `starts` is the work's result. With `$NO_WAIT`, the app tries only once.

use std::{cell::Cell, process::Command};

use futures_util::future::join_all;
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{Namespace, Process, Release, Signal, command, output};

use crate::{
    client::{Client, LONG, Program, installed, java},
    server,
};

const WAITING: &str = "waiting for the lock";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    MigrationEnds,
    Sigterm,
    /// The migration also fails, once it is asked to stop.
    SigtermAndError,
    SigtermToServer,
    /// SIGKILL to `serve` or `run`.
    Killed,
    KilledAndError,
    StoreIsSilent,
}

impl Event {
    /// A lock that expires too early on a busy machine has the same result.
    fn ttl_ms(self) -> u64 {
        match self {
            Self::Killed | Self::KilledAndError | Self::StoreIsSilent => 10_000,
            _ => LONG,
        }
    }
}

/// Makes the app's command from the server's URL and the TTL.
type App<'a> = &'a dyn Fn(&str, u64) -> Command;

async fn serve(ns: &Namespace, release: Option<&Release>) -> (Process, String) {
    let mut serve = command(server::program(release));
    let server =
        Process::start(ns.configure(serve.args(["serve", "--listen=127.0.0.1:0", "--log-format=json"])));
    let url = format!("http://{}", server.address().await);
    (server, url)
}

async fn the_next_replica_migrates(app: App<'_>, servers: Option<&Release>, event: Event, error: &str) {
    let mut ns = Namespace::new("migration").await;
    let (_healthy, healthy_url) = serve(&ns, servers).await;
    let proxy = ns.behind_proxy();
    let (server, url) = serve(&ns, servers).await;
    let mut first = Program::start(&mut app(&url, event.ttl_ms()));
    first.prints("migrates").await;
    let mut second = Program::start(&mut app(&healthy_url, LONG));
    second.logs(WAITING).await;
    if error == "failed" {
        first.touch("fail");
    }
    match event {
        Event::MigrationEnds => first.touch("finish"),
        Event::Sigterm | Event::SigtermAndError => first.signal(Signal::TERM),
        Event::SigtermToServer => server.signal(Signal::TERM),
        Event::Killed | Event::KilledAndError => server.signal(Signal::KILL),
        Event::StoreIsSilent => _ = proxy.rule(Match::any(), Fault::Hold),
    }
    assert_eq!(first.prints("app").await, error, "{event:?}");
    assert_eq!(second.line().await, "migrates", "{event:?}");
    second.touch("finish");
    assert_eq!(second.line().await, "app starts", "{event:?}");
}

async fn the_others_wait_and_say_so_or_never_begin(app: App<'_>, servers: Option<&Release>) {
    let ns = Namespace::new("migration").await;
    let (_server, url) = serve(&ns, servers).await;
    let start = || Program::start(&mut app(&url, LONG));
    let mut first = start();
    first.prints("migrates").await;
    let (mut second, mut stopped) = (start(), start());
    second.touch("finish");
    second.logs(WAITING).await;

    stopped.logs(WAITING).await;
    stopped.signal(Signal::TERM);
    assert_eq!(stopped.line().await, "app cancelled");
    let mut impatient = Program::start(app(&url, LONG).env("NO_WAIT", "1"));
    assert_eq!(impatient.line().await, "app held");

    assert_eq!(second.stdout(), "");
    first.touch("finish");
    assert_eq!(first.line().await, "app starts");
    assert_eq!(second.output().await.success(), "migrates\napp starts\n");
    let log = second.stderr();
    let notices: Vec<_> = log.lines().filter(|line| line.contains(WAITING)).collect();
    assert!(matches!(notices[..], [line] if line.contains("schema")), "{log}");
    assert!(ns.is_free("schema").await);
}

async fn starts_only_after_a_whole_migration(app: App<'_>) {
    the_others_wait_and_say_so_or_never_begin(app, None).await;
    for (event, error) in [
        (Event::MigrationEnds, "failed"),
        (Event::Sigterm, "interrupted"),
        (Event::SigtermAndError, "failed"),
        (Event::SigtermToServer, "interrupted"),
    ] {
        the_next_replica_migrates(app, None, event, error).await;
    }
    // Each of these waits for an expiry.
    tokio::join!(
        the_next_replica_migrates(app, None, Event::Killed, "interrupted"),
        the_next_replica_migrates(app, None, Event::KilledAndError, "failed"),
        the_next_replica_migrates(app, None, Event::StoreIsSilent, "interrupted"),
    );
}

fn script(language: &'static str, program: &'static str, mode: &str) -> impl Fn(&str, u64) -> Command {
    script_of(Client::new(language, program, None), mode)
}

fn script_of(client: Client, mode: &str) -> impl Fn(&str, u64) -> Command {
    move |url, ttl_ms| client.command(url, mode, "schema", ttl_ms)
}

async fn java_app(release: Option<&Release>) -> impl Fn(&str, u64) -> Command {
    let (folder, classes) = (installed("java", release), tempfile::tempdir().unwrap());
    let mut javac = command("javac");
    javac.args(["-cp", "leasewarden.jar", "Migration.java", "-d"]);
    output(javac.arg(classes.path()).current_dir(&folder))
        .await
        .success();
    move |url, ttl_ms| {
        let mut app = java(
            &[folder.join("leasewarden.jar"), classes.path().into()],
            "Migration",
        );
        app.args(["plain", "schema", &ttl_ms.to_string()])
            .env("LEASEWARDEN_URL", url);
        app
    }
}

#[tokio::test]
async fn python_starts_only_after_a_whole_migration() {
    starts_only_after_a_whole_migration(&script("python", "migration.py", "plain")).await;
}

#[tokio::test]
async fn asyncio_starts_only_after_a_whole_migration() {
    starts_only_after_a_whole_migration(&script("python", "migration.py", "asyncio")).await;
}

#[tokio::test]
async fn node_starts_only_after_a_whole_migration() {
    starts_only_after_a_whole_migration(&script("node", "migration.mjs", "plain")).await;
    let aborts = script("node", "migration.mjs", "aborts");
    the_next_replica_migrates(&aborts, None, Event::Sigterm, "interrupted").await;
    // Only the first replica releases its lock early.
    let mode = Cell::new("releases");
    let releases = |url: &str, ttl_ms| script("node", "migration.mjs", mode.replace("plain"))(url, ttl_ms);
    the_next_replica_migrates(&releases, None, Event::MigrationEnds, "interrupted").await;
}

#[tokio::test]
async fn java_starts_only_after_a_whole_migration() {
    starts_only_after_a_whole_migration(&java_app(None).await).await;
}

/// Only the cases that depend on what the server says: the client must wait, is refused, or must stop.
async fn plain_locks_work(clients: Option<&Release>, servers: Option<&Release>) {
    let script = |language, program, mode| script_of(Client::new(language, program, clients), mode);
    let apps: [App<'_>; 4] = [
        &script("python", "migration.py", "plain"),
        &script("python", "migration.py", "asyncio"),
        &script("node", "migration.mjs", "plain"),
        &java_app(clients).await,
    ];
    // They mostly wait, and none of their locks can expire meanwhile.
    join_all(apps.map(async |app| {
        the_others_wait_and_say_so_or_never_begin(app, servers).await;
        the_next_replica_migrates(app, servers, Event::SigtermToServer, "interrupted").await;
    }))
    .await;
}

#[tokio::test]
async fn run_exits_with_0_only_after_a_whole_migration() {
    const MIGRATION: &str = "echo migrates; until [ -e finish ]; do sleep 0.1; done; ! [ -e fail ]";
    let cases = [
        (Event::MigrationEnds, "", Some(1)),
        (Event::Sigterm, "", Some(143)),
        (Event::Killed, "", None),
        (Event::StoreIsSilent, "trap 'exit 0' TERM;", Some(76)),
        // The exception, of which the guide warns.
        (Event::Sigterm, "trap 'exit 0' TERM;", Some(0)),
    ];
    join_all(cases.map(async |(event, trap, code)| {
        let script = format!("{trap} {MIGRATION}");
        let run = |ns: &Namespace, ttl_ms| {
            ns.command(&[
                "run",
                "schema",
                &format!("--ttl={ttl_ms}ms"),
                "--",
                "sh",
                "-c",
                &script,
            ])
        };
        let mut ns = Namespace::new("migration").await;
        let mut healthy = run(&ns, LONG);
        let proxy = ns.behind_proxy();
        let mut first = Program::start(&mut run(&ns, event.ttl_ms()));
        first.prints("migrates").await;
        let mut second = Program::start(&mut healthy);
        match event {
            Event::MigrationEnds => {
                first.touch("fail");
                first.touch("finish");
            }
            Event::Sigterm => first.signal(Signal::TERM),
            Event::Killed => first.signal(Signal::KILL),
            _ => _ = proxy.rule(Match::any(), Fault::Hold),
        }
        assert_eq!(first.code().await, code, "{event:?}");
        second.prints("migrates").await;
        second.touch("finish");
        assert_eq!(second.code().await, Some(0), "{event:?}");
    }))
    .await;
}

mod previous_release {
    use super::*;

    #[tokio::test]
    async fn the_plain_locks_of_the_previous_release_work() {
        plain_locks_work(Some(&Release::previous()), None).await;
    }

    #[tokio::test]
    async fn plain_locks_work_with_the_server_of_the_previous_release() {
        plain_locks_work(None, Some(&Release::previous())).await;
    }
}
