//! Counts the requests of idle leaders and standbys, and compares them with the table in `docs/dev/placement.md`. All bounds grow with
//! the time that has passed, so a slow machine only makes them easier to keep.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use leasewarden_harness::{
    Namespace, Process, Standstill, Store, happens_within, leasewarden, output_within,
};
use tokio::time::sleep;

use crate::{Mongo, Redis, eventually, network::Network};

const ROLES: [(&str, &str); 4] = [
    ("a leader", "plain"),
    ("a standby", "plain"),
    ("a leader that spreads", "spread --spread --restart"),
    ("a standby that spreads", "spread --spread --restart"),
];
const WINDOW: Duration = Duration::from_secs(15);
/// For the last requests of the start, and a renewal.
const SLACK: f64 = 5.0;

/// The requests per second in the documentation.
fn documented(role: &str, column: usize) -> f64 {
    let mut lines = include_str!("../../../docs/dev/placement.md").lines();
    let row = lines.find_map(|line| line.strip_prefix(&format!("| {role} |")));
    row.unwrap()
        .split('|')
        .nth(column)
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

/// Returns when the process leads, or stands by.
async fn start(mut program: Command, role: &str, line: &str) -> Process {
    program.args(format!("run {line} --ttl=1h -- sleep 3600").split(' '));
    let process = Process::start(program.env("POD_NAME", role.replace(' ', "-")));
    if role.starts_with("a leader") {
        process.logs("this process leads").await;
    } else {
        // A standby that spreads logs this only if it is next in line, as the only one is.
        process.logs("standing by").await;
    }
    process
}

/// Each counter comes with its name, and the most that it may rise in a second.
async fn stay_within<const N: usize>(counters: [(&str, f64, impl Fn() -> usize); N]) {
    let began = Instant::now();
    let before = counters.each_ref().map(|(_, _, count)| count());
    sleep(WINDOW).await;
    for ((name, rate, count), before) in counters.iter().zip(before) {
        let (sent, seconds) = (count() - before, began.elapsed().as_secs_f64());
        println!("{name}: {sent} requests in {seconds:.1} s");
        assert!(before > 0, "the requests of {name} are not counted");
        assert!(
            sent as f64 <= rate * seconds + SLACK,
            "{name} sends more than {rate} a second"
        );
    }
}

/// `request` is a text that each request has once, except those that set up or monitor a connection.
async fn on_a_server(port: u16, url: impl Fn(u16) -> String, column: usize, request: &str) {
    let program = |port| {
        let mut program = leasewarden(&[]);
        program.env("LEASEWARDEN_STORE", url(port));
        program
    };
    let (mut networks, mut processes) = (Vec::new(), Vec::new());
    for (role, line) in ROLES {
        let network = Network::to(port).await;
        processes.push(start(program(network.port), role, line).await);
        networks.push(network);
    }
    stay_within([0, 1, 2, 3].map(|index| {
        let (role, network) = (ROLES[index].0, &networks[index]);
        (role, documented(role, column), move || network.sent(request))
    }))
    .await;

    // Not even a claim on another stream makes them download notes.
    let mut pause = program(port);
    pause.args(["pause", "spread", "--reason=cost", "--timeout=5m"]);
    output_within(Duration::from_secs(400), &mut pause)
        .await
        .success();
    let has_notes: Vec<_> = networks
        .iter()
        .map(|network| network.received("standsBy") > 0)
        .collect();
    assert_eq!(has_notes, [false, false, true, true]);
}

/// SQLite counts the writes in the header of a file. So a leader and its standby are counted together.
#[tokio::test]
async fn on_a_file() {
    let writes = |file: &Path| {
        let header = std::fs::read(file).unwrap_or_default();
        header
            .get(24..28)
            .map_or(0, |count| u32::from_be_bytes(count.try_into().unwrap()) as usize)
    };
    let (stores, mut processes) = ([Store::file(), Store::file()], Vec::new());
    for (index, (role, line)) in ROLES.into_iter().enumerate() {
        processes.push(start(stores[index / 2].command(&[]), role, line).await);
    }
    stay_within([0, 2].map(|index| {
        let (leader, standby) = (ROLES[index].0, ROLES[index + 1].0);
        let files = ["locks.db", "locks.db-notes"].map(|name| stores[index / 2].folder().join(name));
        let count = move || files.iter().map(|file| writes(file)).sum();
        (leader, documented(leader, 3) + documented(standby, 3), count)
    }))
    .await;
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases() {
        let mut namespace = Namespace::new("cost").await;
        let (mut proxies, mut processes) = (Vec::new(), Vec::new());
        for (index, (role, line)) in ROLES.into_iter().enumerate() {
            let proxy = namespace.proxy();
            namespace.kubeconfig = namespace.folder().join(format!("kubeconfig-{index}"));
            proxy.write_kubeconfig(&namespace.kubeconfig).unwrap();
            processes.push(start(namespace.command(&[]), role, line).await);
            eventually("it watches the notes and its lock", async || {
                proxy.count(|seen| seen.path.contains("watch=true")) >= 2
            })
            .await;
            proxies.push(proxy);
        }
        stay_within([0, 1, 2, 3].map(|index| {
            let (role, proxy) = (ROLES[index].0, &proxies[index]);
            (role, documented(role, 0), move || proxy.count(|_| true))
        }))
        .await;
    }
}

mod mongodb {
    use super::*;

    /// With a replica set, because only that has the requests of a change stream.
    #[tokio::test]
    async fn on_mongodb() {
        let mongo = Mongo::replica_set().await;
        let url = |port| format!("mongodb://127.0.0.1:{port}/shop?directConnection=true");
        on_a_server(mongo.members[0].port, url, 1, "$db\0\x05\0\0\0shop").await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn on_redis() {
        let server = Redis::start("").await;
        on_a_server(
            server.port,
            |port| format!("redis://127.0.0.1:{port}"),
            2,
            "\r\nEVAL",
        )
        .await;
    }

    #[tokio::test]
    async fn one_replica_too_many_for_redis_says_so_and_still_leads() {
        const FILL: &str = r#"for slot = 0, 199 do
        redis.call('HSET', KEYS[1], slot, ARGV[1], slot .. ':writer', 'other', slot .. ':written', redis.call('TIME')[1] .. '000')
    end"#;
        const NOTE: &str = r#"{"id":"other","name":"other","started":5,"sharesLoad":true,"reserve":false,
        "failures":0,"leads":"","standsBy":"AAAAAAAAAAI=","claims":[]}"#;
        let server = Redis::start("").await;
        let store = Store::at(&server.url(), ());
        let mut round = 0;
        // After a long stall, the notes have stopped counting, and the process gets a slot.
        eventually("it is refused", async || {
            round += 1;
            let standstill = Standstill::watch();
            server
                .ask::<()>(&["EVAL", FILL, "1", "{fw:lock:}:token", NOTE])
                .await;
            let line = format!("orders-{round} --spread --restart");
            let process = start(store.command(&[]), "a leader", &line).await;
            let is_refused = happens_within(WINDOW, async || {
                process.stderr().contains("at most 200 replicas can spread")
            })
            .await;
            assert!(is_refused || standstill.excuses("the replica was not refused, and another was started"));
            is_refused
        })
        .await;
    }
}
