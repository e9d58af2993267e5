//! Scripts go by their hash. The tests of failovers show a new master that lacks them.

use leasewarden::{LockService, stores::RedisLockService};
use leasewarden_harness::{command, output};

use super::{
    statistic,
    support::{acquire, address, long, open, release, send},
};
use crate::{Redis, answer, eventually, instance, orders};

/// Waits for ten requests in a row that leave this counter as it is. After a stall, a new connection may add to it.
async fn stops_counting(locks: &RedisLockService, server: &Redis, command: &str, counter: &str) {
    eventually((command, counter, "stays"), async || {
        let before = statistic(server, command, counter).await;
        for _ in 0..5 {
            acquire(locks, "mail", "a").await.unwrap();
            release(locks, "mail", "a").await;
        }
        statistic(server, command, counter).await == before
    })
    .await;
}

#[tokio::test]
async fn a_script_is_sent_in_full_only_when_the_server_lacks_it() {
    for program in ["redis-server", "valkey-server"] {
        // A server can restart itself only if it was started by its path.
        let path = output(command("sh").args(["-c", "command -v $0", program]))
            .await
            .stdout;
        let config = "appendonly yes\nenable-debug-command yes\nuser locks on >secret ~* &* +@all -script";
        let server = Redis::start_program(path.trim(), config).await;
        let locks = open(&format!("redis://locks:secret@{}", address(&server)));
        let token = acquire(&locks, "orders", "a").await.unwrap().token;
        for fault in [["SCRIPT", "FLUSH"], ["DEBUG", "RESTART"]] {
            // A restart has no reply.
            let _ = server.try_ask::<()>(&fault).await;
            server.waits_until_info_has("number_of_cached_scripts:0").await;
            let renewed = answer(async || locks.renew(&orders(), &instance("a"), long()).await).await;
            assert_eq!(renewed.unwrap().token, token);
            stops_counting(&locks, &server, "eval", "calls").await;
        }
    }
}

#[tokio::test]
async fn a_server_that_refuses_hashes_is_not_asked_again() {
    for program in ["redis-server", "valkey-server"] {
        let server = Redis::start_program(program, "").await;
        let locks = open(&server.url());
        acquire(&locks, "orders", "a").await.unwrap();
        send(&server, "ACL SETUSER default -evalsha -script").await;
        stops_counting(&locks, &server, "evalsha", "rejected_calls").await;
        assert!(statistic(&server, "evalsha", "rejected_calls").await > 0);
    }
    let server = Redis::start("rename-command EVALSHA \"\"").await;
    acquire(&open(&server.url()), "orders", "a").await.unwrap();
}
