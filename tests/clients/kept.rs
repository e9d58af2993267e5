//! Clients keep their connections between plain locks. The programs are `programs/kept.*`, and answer each command with a line:
//!
//! - `lock N` takes the lock `orders` N times, and `pairs N` acquires and releases another one as often.
//! - `hold` takes the lock for good, and `give-up` cancels a wait for it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use leasewarden_harness::{Release, Signal, Store, eventually, http};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    select,
    time::sleep,
};

use crate::{
    client::{Client, Program},
    scripted::Scripted,
    server::Server,
};

/// The language, the program and its mode.
type Kept = (&'static str, &'static str, &'static str);

const PROGRAMS: [Kept; 4] = [
    ("python", "kept.py", "threads"),
    ("python", "kept.py", "asyncio"),
    ("node", "kept.mjs", ""),
    ("java", "Kept", ""),
];

fn start((language, program, mode): Kept, url: &str) -> Program {
    Client::new(language, program, None).start(url, mode)
}

async fn ask(program: &mut Program, command: &str, answer: &str) {
    program.write(format!("{command}\n"));
    assert_eq!(program.line().await, answer, "{}", program.stderr());
}

/// Forwards to the server, and delays each request. Returns its own URL, and the number of connections so far.
async fn counting_proxy(server: &Server, delay: Duration) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (address, connections) = (server.address.clone(), Arc::<AtomicUsize>::default());
    let count = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            count.fetch_add(1, Relaxed);
            let mut server = TcpStream::connect(&address).await.unwrap();
            client.set_nodelay(true).and(server.set_nodelay(true)).unwrap();
            tokio::spawn(async move {
                let ((mut requests, mut to_client), (mut replies, mut to_server)) =
                    (client.split(), server.split());
                let forward = async {
                    let mut part = [0; 4096];
                    while let length @ 1.. = requests.read(&mut part).await? {
                        sleep(delay).await;
                        to_server.write_all(&part[..length]).await?;
                    }
                    Ok(0)
                };
                select! {
                    ended = forward => ended,
                    ended = copy(&mut replies, &mut to_client) => ended,
                }
            });
        }
    });
    (url, connections)
}

async fn has_crashed(server: &Server) {
    server.releases().await;
    let work = server.work("orders").await;
    assert_eq!(
        work["failure"], "closed its connection without an outcome",
        "{work}"
    );
}

#[tokio::test]
async fn plain_locks_share_connections_and_report_no_progress() {
    const TIMES: usize = 50;
    for kept in PROGRAMS {
        let server = Server::on(Store::file());
        let _sidecar = server.start().await;
        let (url, connections) = counting_proxy(&server, Duration::ZERO).await;
        let mut program = start(kept, &url);
        ask(&mut program, &format!("lock {TIMES}"), "locked").await;
        ask(&mut program, &format!("pairs {TIMES}"), "paired").await;
        // Two are enough, but a machine that stands still can cost some more.
        assert!(connections.load(Relaxed) < TIMES, "{kept:?}: {connections:?}");
        let metrics = http::get(&format!("{}/metrics", server.url)).await.body;
        assert!(
            metrics.contains("/outcome") && !metrics.contains("/progress"),
            "{kept:?}: {metrics}"
        );
        program.close_stdin();
        assert_eq!(program.code().await, Some(0), "{kept:?}");
    }
}

/// Python leaves a late grant to a thread.
#[tokio::test]
async fn plain_locks_share_connections_to_a_slow_server_too() {
    const TIMES: usize = 30;
    join_all(PROGRAMS.map(async |kept| {
        let server = Server::on(Store::file());
        let _sidecar = server.start().await;
        let (url, connections) = counting_proxy(&server, Duration::from_millis(120)).await;
        let mut program = start(kept, &url);
        for _ in 0..TIMES {
            ask(&mut program, "lock 1", "locked").await;
        }
        assert!(connections.load(Relaxed) < TIMES, "{kept:?}: {connections:?}");
    }))
    .await;
}

#[tokio::test]
async fn a_client_notices_neither_a_restart_nor_that_the_server_has_closed_its_idle_connections() {
    join_all(PROGRAMS.map(async |kept| {
        let server = Server::on(Store::file());
        let mut sidecar = server.start().await;
        let mut program = start(kept, &server.url);
        // These have no loop of retries around them, so they come first after each event.
        for (command, answer) in [("pairs 1", "paired"), ("lock 1", "locked")] {
            ask(&mut program, "lock 5", "locked").await;
            let lock = format!("{}/v1/streams/orders", server.url);
            eventually("the release", async || {
                http::get(&lock).await.json()["held"] == false
            })
            .await;
            sidecar.kill();
            sidecar = server.start().await;
            ask(&mut program, command, answer).await;
        }
        sleep(Duration::from_secs(11)).await;
        ask(&mut program, "pairs 1", "paired").await;
        ask(&mut program, "lock 1", "locked").await;
        assert!(!program.stderr().contains("Trying again"), "{}", program.stderr());
    }))
    .await;
}

/// The server of the previous release has no sessions.
#[tokio::test]
async fn a_client_that_is_killed_in_a_lock_frees_it_and_has_failed() {
    for release in [None, Some(Release::previous())] {
        join_all(PROGRAMS.map(async |kept| {
            let server = Server::new().await.of(release.as_ref());
            let _sidecar = server.start().await;
            let mut program = start(kept, &server.url);
            ask(&mut program, "lock 5", "locked").await;
            ask(&mut program, "hold", "holding").await;
            program.kill();
            has_crashed(&server).await;
        }))
        .await;
    }
}

/// Returns when the parent and its child have used the server side by side.
async fn fork(parent: &mut Program, command: &str) {
    ask(parent, "lock 5", "locked").await;
    ask(parent, command, "forked").await;
    assert_eq!(parent.line().await, "forked", "{}", parent.stderr());
}

#[tokio::test]
async fn a_child_of_python_or_of_uwsgi_keeps_no_lock_of_its_parent() {
    for command in ["fork", "fork-in-c"] {
        let server = Server::new().await;
        let _sidecar = server.start().await;
        let mut parent = start(PROGRAMS[0], &server.url);
        if command == "fork-in-c" {
            ask(&mut parent, "uwsgi", "master").await;
        }
        fork(&mut parent, command).await;
        ask(&mut parent, "hold", "holding").await;
        parent.signal(Signal::KILL);
        has_crashed(&server).await;
    }
}

#[tokio::test]
async fn a_child_that_python_knows_nothing_of_uses_its_own_connections() {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let (url, connections) = counting_proxy(&server, Duration::ZERO).await;
    let mut parent = start(PROGRAMS[0], &url);
    fork(&mut parent, "fork-in-c").await;
    assert!(connections.load(Relaxed) > 2, "{connections:?}");
}

#[tokio::test]
async fn python_passes_on_the_timeout_that_a_signal_handler_raises() {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let mut holder = server.lead().await;
    holder.next_with("token").await;
    let mut program = start(PROGRAMS[0], &server.url);
    ask(&mut program, "pairs 1", "paired").await;
    ask(&mut program, "time-out", "timed out").await;
}

#[tokio::test]
async fn a_client_that_gives_up_says_so_before_it_closes() {
    for kept in PROGRAMS {
        let server = Scripted::with_reports().await;
        let mut program = start(kept, &server.url);
        program.write("give-up\n");
        let lead = server.reply(200).await;
        let request = lead.request.to_lowercase();
        let mut headers = request.lines();
        let session = headers.find_map(|line| line.strip_prefix("leasewarden-session: "));
        let report = server.reply(200).await;
        for part in ["/outcome ", session.expect(&request), "stopped"] {
            assert!(report.request.contains(part), "{kept:?}: {}", report.request);
        }
        report.end_with("").await;
        lead.until_closed().await;
        assert_eq!(program.line().await, "gave up");
    }
}
