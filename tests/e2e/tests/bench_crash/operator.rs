//! The time from SIGKILL of a leader until the next one works, if the operator releases the lock. client-go runs beside it.
//!
//! Each kill has a stream of its own, so that all wait for their TTLs at the same time.

use std::{
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use leasewarden_controlplane::locate;

use crate::{
    holders::{Running, install, processes, signal, standby, start_holder},
    setting,
    support::{Namespace, node},
};

/// Kills client-go's leaders. Returns their standbys, and when each was killed.
fn kill_client_go(namespace: &Namespace, ttl: u64, kills: u32) -> Vec<(Running, Instant)> {
    let program = locate("clientgo-elector").unwrap();
    let start = |n: u32, id: &str, event: &str| {
        let mut command = Command::new(&program);
        command.args([
            "-namespace",
            &namespace.0,
            "-id",
            id,
            &format!("-lease=go-{ttl}-{n}"),
        ]);
        command.args([
            format!("-lease-duration={ttl}s"),
            format!("-renew-deadline={}s", ttl * 2 / 3),
        ]);
        let elector = Running::start(&mut command);
        elector.wait_for(event);
        elector
    };
    let pairs: Vec<_> = (0..kills)
        .map(|n| (start(n, "a", r#""elected""#), start(n, "b", r#""leader":"a""#)))
        .collect();
    let kill = |(leader, standby)| {
        drop(leader);
        (standby, Instant::now())
    };
    pairs.into_iter().map(kill).collect()
}

/// Kills our leaders. Returns the mean times until the Pod's status shows the exit, and until the standby's command runs.
fn kill_ours(namespace: &Namespace, ttl: u64, kills: u32) -> (Duration, Duration) {
    let names: Vec<_> = (0..kills).map(|n| format!("ours-{ttl}-{n}")).collect();
    for name in &names {
        start_holder(namespace, name, &format!("{ttl}s"), |_| {});
    }
    let holders: Vec<_> = names
        .iter()
        .map(|name| (name, processes(namespace, name)))
        .collect();
    let columns =
        r#"-o=jsonpath={.metadata.name} {.status.containerStatuses[0].state.terminated.exitCode}{"\n"}"#;
    let pods = Running::start(node().plane().kubectl().args([
        "get",
        "pods",
        "--watch",
        "-n",
        &namespace.0,
        columns,
    ]));
    pods.wait_for("ours-");
    let (mut shown, mut works) = (Duration::ZERO, Duration::ZERO);
    for (n, (name, all)) in (0..).zip(holders) {
        let standby = standby("leasewarden", namespace, name, &all);
        // The kubelet first clears away the last Pod. The kills are spread over the second between two of its polls.
        sleep(Duration::from_secs(2) + Duration::from_secs(1) * n / kills);
        let killed = Instant::now();
        signal("-KILL", all[0]);
        works += standby.wait_for("took over, alive: []").0 - killed;
        shown += pods.wait_for(&format!("{name} 137")).0 - killed;
    }
    (shown / kills, works / kills)
}

#[test]
fn measure() {
    let kills: u32 = setting("KILLS", "15").parse().unwrap();
    let ttls: Vec<u64> = setting("TTLS", "15 300")
        .split_whitespace()
        .map(|ttl| ttl.parse().unwrap())
        .collect();
    let namespace = Namespace::new("bench");
    let theirs: Vec<_> = ttls
        .iter()
        .map(|&ttl| (ttl, kill_client_go(&namespace, ttl, kills)))
        .collect();
    let _release = install(&namespace);
    println!(
        "| TTL | the status shows the exit | the next leader works | client-go | ÷ client-go | ÷ status |"
    );
    println!("|---|---|---|---|---|---|");
    for (ttl, standbys) in theirs {
        let (shown, works) = kill_ours(&namespace, ttl, kills);
        let waits = standbys.iter().map(|(standby, killed)| {
            sleep(Duration::from_secs(ttl).saturating_sub(killed.elapsed()));
            standby.wait_for(r#""elected""#).0 - *killed
        });
        let go = waits.sum::<Duration>() / kills;
        let ratios = [go, shown].map(|other| works.div_duration_f64(other));
        println!(
            "| {ttl} s | {shown:.2?} | {works:.2?} | {go:.1?} | {:.3} | {:.2} |",
            ratios[0], ratios[1]
        );
    }
}
