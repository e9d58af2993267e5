//! One broken API server out of several, and servers that are all slow. The network of a [`Process`] uses the real pool of connections.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::{
    process::{Fault, HOUR, Process, SECOND, leads_after},
    server::Server,
};

#[tokio::test(start_paused = true)]
async fn a_standby_leaves_a_broken_server_within_a_minute() {
    for seconds in (1..90).step_by(8) {
        let server = Server::new();
        let (a, b) = (Process::new(&server, "a"), Process::new(&server, "b"));
        let leadership = a.lead(HOUR).await.unwrap();
        // Its last success may come at any time during a watch.
        sleep(SECOND * seconds).await;
        let standby = b.lead(HOUR);
        sleep(SECOND).await;
        b.cut();
        leadership.release().await;
        let waited = leads_after(standby).await;
        assert!((1..60).contains(&waited), "{seconds}: {waited}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_behind_with_its_queue_causes_few_new_connections() {
    let a = Process::new(&Server::new(), "a");
    let began = Instant::now();
    let names: Vec<_> = (0..60).map(|n| format!("s{n}")).collect();
    // It answers two requests a second.
    let mut queued = 0;
    a.disturb(move |sent| {
        let now = (sent.at - began).as_secs();
        queued = (queued + 1).max(now * 2);
        Some(Fault::Late(queued / 2 - now))
    });
    while began.elapsed() < SECOND * 150 {
        join_all(names.iter().map(|name| a.acquire(name, 60))).await;
    }
    assert!(a.connections() <= 6, "{}", a.connections());
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_webhook_causes_few_new_connections() {
        for (seconds, streams) in [(3, 1), (6, 1), (3, 8), (6, 8)] {
            let a = Process::new(&Server::new(), "a");
            let names = &["a", "b", "c", "d", "e", "f", "g", "h"][..streams];
            let leaderships = join_all(names.iter().map(|name| a.lead_stream(name, 15))).await;
            a.disturb(move |sent| (sent.verb == "update").then_some(Fault::Late(seconds)));
            sleep(SECOND * 150).await;
            assert!(leaderships.into_iter().all(|led| led.unwrap().is_valid()));
            assert!(a.connections() <= 6, "{seconds} {streams}: {}", a.connections());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_leaves_a_broken_server_also_after_a_stall() {
        for fault in [Fault::Late(HOUR), Fault::Refuse(500, 0), Fault::Refuse(429, 1)] {
            for (ttl, stall) in [(3, 0), (15, 0), (15, 5), (15, 7), (120, 25)] {
                let a = Process::new(&Server::new(), "a");
                let leadership = a.lead(ttl).await.unwrap();
                let mut end = None;
                a.disturb(move |sent| {
                    let end = *end.get_or_insert(sent.at + SECOND * stall);
                    Some(Fault::Late((end - sent.at).as_secs() + u64::from(sent.at < end)))
                });
                while a.sent("update").is_empty() {
                    sleep(SECOND / 10).await;
                }
                sleep(SECOND * (stall + 2)).await;
                let broken = a.connections();
                a.disturb(move |sent| (sent.connection < broken).then_some(fault));
                sleep(Duration::from_secs(ttl * 2)).await;
                // A third of the shortest TTL is less than the pause that a 429 asks for.
                let may_lose = ttl == 3 && matches!(fault, Fault::Refuse(429, _));
                assert!(leadership.is_valid() || may_lose, "{fault:?} {ttl} {stall}");
            }
        }
    }
}
