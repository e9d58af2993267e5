//! Redis or MongoDB loses its data under a leader, as after a restart without a disk, or a `FLUSHDB` of the application.

use std::time::Duration;

use ::mongodb::{Client, bson::doc};
use leasewarden::{LeaderElector, LockError, LockService, StreamName, Ttl};
use leasewarden_harness::{Process, Store, http::Request, output};

use crate::{Mongo, Redis, call, eventually, hour, instance, orders};

/// Returns the holder that keeps a standby from the lock, or `None` if the standby has got it.
async fn holder(standby: &dyn LockService, stream: &str) -> Option<String> {
    let stream = StreamName::new(stream).unwrap();
    match call(async || standby.try_acquire(&stream, &instance("standby"), hour()).await).await {
        Ok(_) => None,
        Err(LockError::Held { holder, .. }) => Some(holder),
        Err(error) => panic!("{error}"),
    }
}

async fn a_standby_waits_only_for_a_leader_that_may_still_work(store: &Store, lose_data: impl AsyncFn()) {
    let (locks, standby) = (store.locks(), store.locks());
    let acquire = async |stream: &str, ttl| {
        let stream = StreamName::new(stream).unwrap();
        call(async || locks.try_acquire(&stream, &instance("a"), ttl).await)
            .await
            .unwrap();
    };
    for stream in ["orders", "paused"] {
        acquire(stream, hour()).await;
        assert_eq!(holder(&*standby, stream).await.as_deref(), Some("a"));
    }
    locks
        .release(&StreamName::new("paused").unwrap(), &instance("a"))
        .await
        .unwrap();
    output(&mut store.command(&["pause", "paused", "--reason=test"]))
        .await
        .assert(0, "");
    let job = LeaderElector::new(store.locks())
        .ttl(hour())
        .min_hold(hour().as_duration());
    job.lead("job").await.unwrap().release().await;
    for stream in ["paused", "job"] {
        assert!(holder(&*standby, stream).await.is_some(), "{stream}");
    }
    acquire("brief", Ttl::new(Duration::from_secs(2)).unwrap()).await;
    standby.record(&StreamName::new("brief").unwrap()).await.unwrap();

    lose_data().await;
    for stream in ["paused", "job"] {
        assert_eq!(holder(&*standby, stream).await, None, "{stream}");
    }
    eventually("the TTL ends the wait", async || {
        holder(&*standby, "brief").await.is_none()
    })
    .await;
    assert_eq!(holder(&*standby, "orders").await.as_deref(), Some("a"));

    // The leader learns of the loss, and acquires the lock anew. From then on, the store alone decides again.
    let renewed = call(async || locks.renew(&orders(), &instance("a"), hour()).await).await;
    assert!(matches!(renewed, Err(LockError::NotHeld(_))), "{renewed:?}");
    acquire("orders", hour()).await;
    locks.release(&orders(), &instance("a")).await.unwrap();
    assert_eq!(holder(&*standby, "orders").await, None);
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn a_standby_waits_for_a_leader_whose_lock_redis_has_lost() {
        let server = Redis::start("").await;
        let flush = async || server.ask::<()>(&["FLUSHDB"]).await;
        a_standby_waits_only_for_a_leader_that_may_still_work(&Store::at(&server.url(), ()), flush).await;
    }

    #[tokio::test]
    async fn in_redis_the_end_of_the_work_ends_the_wait_before_or_after_the_loss() {
        let server = Redis::start("").await;
        let store = Store::at(&server.url(), ());
        let (elector, standby) = (LeaderElector::new(store.locks()).ttl(hour()), store.locks());
        let flush = async || server.ask::<()>(&["FLUSHDB"]).await;
        let hold = hour().as_duration();
        for (stream, hold, is_lost_first) in [
            ("a", Duration::ZERO, true),
            ("b", Duration::ZERO, false),
            ("c", hold, false),
        ] {
            let leadership = elector.clone().min_hold(hold).lead(stream).await.unwrap();
            assert!(holder(&*standby, stream).await.is_some());
            if is_lost_first {
                flush().await;
            }
            leadership.release().await;
            flush().await;
            eventually(stream, async || holder(&*standby, stream).await.is_none()).await;
        }
    }

    /// By default, Redis restarts from a snapshot that can be an hour old.
    #[tokio::test]
    async fn a_standby_waits_for_a_leader_whose_last_renewal_redis_has_lost() {
        let server = Redis::start("enable-debug-command yes").await;
        let store = Store::at(&server.url(), ());
        let (locks, standby, a) = (store.locks(), store.locks(), instance("a"));
        call(async || locks.try_acquire(&orders(), &a, hour()).await)
            .await
            .unwrap();
        // The snapshot has the lock as it will look in an hour.
        let expire = ["HSET", "{fw:lock:orders}:token", "expiresAt", "1"];
        let expiry: String = server.ask(&["HGET", expire[1], "expiresAt"]).await;
        server.ask::<()>(&expire).await;
        server.ask::<()>(&["DEL", "fw:lock:orders"]).await;
        server.ask::<()>(&["SAVE"]).await;
        server.ask::<()>(&["HSET", expire[1], "expiresAt", &expiry]).await;
        call(async || locks.renew(&orders(), &a, hour()).await)
            .await
            .unwrap();
        assert_eq!(holder(&*standby, "orders").await.as_deref(), Some("a"));

        server.ask::<()>(&["DEBUG", "RELOAD", "NOSAVE"]).await;
        assert_eq!(call(async || locks.lock_state(&orders()).await).await, Ok(None));
        assert_eq!(holder(&*standby, "orders").await.as_deref(), Some("a"));
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn mongodb_has_lost_nothing_if_the_token_of_a_long_leadership_has_expired() {
        let mongo = Mongo::start().await;
        let store = Store::at(&mongo.url, ());
        let (locks, standby, a) = (store.locks(), store.locks(), instance("a"));
        call(async || locks.try_acquire(&orders(), &a, hour()).await)
            .await
            .unwrap();
        let a_week_ago = doc! { "$inc": { "leasewarden.token": -7 * 86_400_000_i64 } };
        let (records, tokens) = (
            mongo.collection("_fw_locks").await,
            mongo.collection("_leasewarden_tokens").await,
        );
        records.update_one(doc! {}, a_week_ago).await.unwrap();
        tokens.delete_many(doc! {}).await.unwrap();
        assert_eq!(holder(&*standby, "orders").await.as_deref(), Some("a"));
        call(async || locks.release(&orders(), &a).await).await.unwrap();
        assert_eq!(holder(&*standby, "orders").await, None);
    }
}

mod long {
    use super::*;

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn a_standby_waits_for_a_leader_whose_lock_mongodb_has_lost() {
            let mongo = Mongo::start().await;
            let database = Client::with_uri_str(&mongo.url)
                .await
                .unwrap()
                .default_database()
                .unwrap();
            let drop = async || database.drop().await.unwrap();
            a_standby_waits_only_for_a_leader_that_may_still_work(&Store::at(&mongo.url, ()), drop).await;
        }
    }

    mod redis {
        use super::*;

        /// `serve` learns of the loss, and gives the lock back. Its client may be in a long step.
        #[tokio::test]
        async fn in_redis_a_standby_waits_for_a_client_whose_server_has_noticed_the_loss() {
            let server = Redis::start("").await;
            let store = Store::at(&server.url(), ());
            let serve =
                Process::start(&mut store.command(&["serve", "--listen=127.0.0.1:0", "--log-format=json"]));
            let url = format!("http://{}/v1/streams/orders/lead", serve.address().await);
            let lead = Request::new("POST", &url).header("content-type", "application/json");
            let _client = lead.body(r#"{"ttl_ms": 45000}"#).open().await.unwrap();
            serve.logs("this process leads").await;
            let standby = store.locks();
            let leader = holder(&*standby, "orders").await.unwrap();
            server.ask::<()>(&["FLUSHDB"]).await;
            eventually("serve has released the lock", async || {
                server
                    .ask::<bool>(&["HEXISTS", "{fw:lock:orders}:token", "caller"])
                    .await
            })
            .await;
            // A message about the release would arrive before the reply to the first of these.
            for _ in 0..2 {
                assert_eq!(holder(&*standby, "orders").await.as_ref(), Some(&leader));
            }
        }
    }
}
