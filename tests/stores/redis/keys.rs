//! What stays in Redis after a lock, and what the command line makes of it.

use std::time::Duration;

use leasewarden::LeaderElector;
use leasewarden_harness::{command, leasewarden, output};

use super::{
    start_watch, statistic,
    support::{acquire, documented, finish, open, release, send},
};
use crate::{Redis, eventually};

const DAY: i64 = 86_400;

async fn calls(server: &Redis, command: &str) -> u64 {
    statistic(server, command, "calls").await
}

async fn forgets_a_stream_after_a_day(server: Redis) {
    let (locks, key) = (open(&server.url()), "{fw:lock:orders}:token");
    let expires_in = async |seconds: i64| {
        let fields: Vec<String> = server.ask(&["HKEYS", key]).await;
        assert!(fields.contains(&"token".to_owned()));
        for field in fields {
            let [left]: [i64; 1] = server.ask(&["HTTL", key, "FIELDS", "1", &field]).await;
            assert!((left - seconds).abs() < 600, "{field}: {left}");
        }
        assert_eq!(
            server.ask::<i64>(&["TTL", key]).await,
            -1,
            "volatile-lru must not evict it"
        );
    };
    let first = acquire(&locks, "orders", "a").await.unwrap().token;
    expires_in(3600 + DAY).await;
    release(&locks, "orders", "a").await;
    expires_in(DAY).await;
    send(&server, &format!("HPEXPIRE {key} 10 FIELDS 3 token caller sent")).await;
    eventually("no key is left", async || {
        server.ask::<usize>(&["DBSIZE"]).await == 0
    })
    .await;
    assert!(acquire(&locks, "orders", "b").await.unwrap().token > first);

    // A token that is ahead of the clock must stay until the clock has passed it.
    send(&server, &format!("HINCRBY {key} token {}", 1000 * DAY)).await;
    release(&locks, "orders", "b").await;
    expires_in(2 * DAY).await;

    // The hold of a weekly job must outlast its crash.
    let weekly = LeaderElector::new(open(&server.url())).min_hold(4 * Duration::from_secs(DAY as u64));
    let _job = weekly.try_lead("orders").await.unwrap();
    expires_in(5 * DAY).await;
}

#[tokio::test]
async fn a_stream_leaves_no_key_after_a_day() {
    forgets_a_stream_after_a_day(Redis::start("").await).await;
}

#[tokio::test]
async fn the_documented_cleanup_deletes_only_old_and_free_keys() {
    let server = Redis::start("rename-command HPEXPIREAT \"\"").await;
    let locks = open(&server.url());
    for name in ["held", "recent", "old one"] {
        acquire(&locks, name, "a").await.unwrap();
    }
    for name in ["recent", "old one"] {
        release(&locks, name, "a").await;
    }
    for key in ["{fw:lock:held}:token", "{fw:lock:old one}:token"] {
        server
            .ask::<()>(&["HINCRBY", key, "token", &(-2000 * DAY).to_string()])
            .await;
    }
    let script =
        documented("redis-cli --scan").replace("redis-cli", &format!("redis-cli -p {}", server.port));
    let output = output(command("sh").args(["-c", &script])).await;
    let mut keys: Vec<String> = server.ask(&["KEYS", "*:token"]).await;
    keys.sort();
    assert_eq!(
        keys,
        ["{fw:lock:held}:token", "{fw:lock:recent}:token"],
        "{output:?}"
    );
}

mod valkey {
    use super::*;

    #[tokio::test]
    async fn a_stream_leaves_no_key_in_valkey_after_a_day() {
        forgets_a_stream_after_a_day(Redis::start_program("valkey-server", "").await).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn status_shows_a_lock_without_its_first_key_and_forgets_released_ones() {
        let server = Redis::start("").await;
        let (url, names) = (server.url(), ["orders", "{shop}mail"]);
        let locks = open(&url);
        for name in names {
            acquire(&locks, name, "a").await.unwrap();
            send(&server, &format!("DEL fw:lock:{name}")).await;
        }
        let listed = finish(&url, &["status", "-o", "name"]).await;
        assert_eq!(listed, (true, "orders\n{shop}mail\n".to_owned()));

        let mut watch = start_watch(leasewarden(&["status", "--watch"]).env("LEASEWARDEN_STORE", &url)).await;
        watch.prints("orders").await;
        for name in names {
            release(&locks, name, "a").await;
        }
        eventually("it reads no released lock", async || {
            let (reads, scans) = (calls(&server, "hgetall").await, calls(&server, "scan").await);
            eventually("it lists again", async || {
                calls(&server, "scan").await >= scans + 2
            })
            .await;
            calls(&server, "hgetall").await == reads
        })
        .await;
        acquire(&locks, "orders", "successor").await.unwrap();
        eventually("it shows the successor", async || {
            watch.stdout().contains("successor")
        })
        .await;
    }
}
