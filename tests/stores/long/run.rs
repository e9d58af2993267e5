//! `leasewarden run` and `serve` on a store that refuses writes.

use leasewarden::{LockService, Ttl, stores::RedisLockService};
use leasewarden_harness::{Process, http::post, leasewarden, resend_after_standstill};

use crate::{Redis, call, eventually, instance, network::Network, orders, output_with_redis};

/// Returns the final error of a wait on a full Redis, which answers no more after its first refusal.
async fn error_after_one_refusal(wait: impl AsyncFn(String) -> String) -> String {
    let server = Redis::start("maxmemory 1").await;
    let network = Network::to(server.port).await;
    let cut_off = async {
        // Redis also refuses the test write for readiness, whose script has only one line.
        let has_refused = async || network.received("-OOM") > network.received("@user_script:1.");
        eventually("Redis refuses the acquisition", has_refused).await;
        network.cut_off(true);
    };
    tokio::join!(wait(format!("redis://127.0.0.1:{}", network.port)), cut_off).0
}

/// Checks a wait that has time for a timeout or two, and one in which the silence becomes an outage.
async fn names_a_recent_refusal_or_else_the_outage(wait: impl AsyncFn(String, u64) -> String) {
    let error = async |seconds| error_after_one_refusal(async |url| wait(url, seconds).await).await;
    let recent = resend_after_standstill(async || error(5).await, |said| !said.contains("maxmemory"));
    let (recent, old) = tokio::join!(recent, error(25));
    assert!(recent.contains("maxmemory"), "{recent}");
    assert!(!old.contains("maxmemory"), "{old}");
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn a_full_redis_with_an_expired_holder_does_not_skip_the_job_silently() {
        let server = Redis::start("").await;
        let (url, ttl) = (server.url(), Ttl::from_secs(2).unwrap());
        let locks = RedisLockService::new(&url).unwrap();
        call(async || locks.try_acquire(&orders(), &instance("old"), ttl).await)
            .await
            .unwrap();
        tokio::time::sleep(ttl.as_duration()).await;
        let mut connection = ::redis::Client::open(&*url).unwrap().get_connection().unwrap();
        ::redis::cmd("CONFIG")
            .arg(&["SET", "maxmemory", "1"])
            .exec(&mut connection)
            .unwrap();
        for option in ["--no-wait", "--wait=0s"] {
            let mut run = leasewarden(&["run", "orders", option, "-E0", "--ttl=2s", "--log=off"]);
            let output = output_with_redis(run.args(["--store", &url, "--", "true"])).await;
            assert!(output.stderr.contains("maxmemory"), "{output}");
            output.assert(69, "");
        }
    }

    #[tokio::test]
    async fn run_names_a_full_redis_after_a_late_answer_but_not_after_an_outage() {
        names_a_recent_refusal_or_else_the_outage(async |url, seconds| {
            let wait = format!("--wait={seconds}s");
            let mut run = leasewarden(&["run", "orders", &wait, "--log=off", "--store", &url, "--", "true"]);
            let output = leasewarden_harness::output(&mut run).await;
            assert_eq!(output.code(), Some(69), "{output}");
            output.stderr
        })
        .await;
    }

    #[tokio::test]
    async fn serve_names_a_full_redis_after_a_late_answer_but_not_after_an_outage() {
        names_a_recent_refusal_or_else_the_outage(async |url, seconds| {
            let mut serve = leasewarden(&["serve", "--listen=127.0.0.1:0", "--log-format=json"]);
            let server = Process::start(serve.args(["--store", &url]));
            let lead = format!("http://{}/v1/streams/orders/lead", server.address().await);
            let reply = post(&lead, &format!(r#"{{"wait_ms": {}}}"#, seconds * 1000)).await;
            let ended = reply.body.lines().last().unwrap();
            assert!(ended.contains(r#""code":"unknown""#), "{ended}");
            ended.to_owned()
        })
        .await;
    }
}
