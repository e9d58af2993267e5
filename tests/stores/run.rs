//! `leasewarden run` on a store that refuses writes.

use leasewarden::{LockService, Ttl, stores::RedisLockService};
use leasewarden_harness::leasewarden;

use crate::{Redis, call, instance, orders, output_with_redis};

#[tokio::test]
async fn a_full_redis_with_an_expired_holder_does_not_skip_the_job_silently() {
    let server = Redis::start("").await;
    let (url, ttl) = (server.url(), Ttl::from_secs(2).unwrap());
    let locks = RedisLockService::new(&url).unwrap();
    call(async || locks.try_acquire(&orders(), &instance("old"), ttl).await)
        .await
        .unwrap();
    tokio::time::sleep(ttl.as_duration()).await;
    let mut connection = redis::Client::open(&*url).unwrap().get_connection().unwrap();
    redis::cmd("CONFIG")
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
