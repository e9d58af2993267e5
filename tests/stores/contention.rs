//! Many callers in one process want the same lock.

use std::{sync::Arc, time::Duration};

use ::mongodb::bson::doc;
use futures_util::future::join_all;
use leasewarden::{LeaderElector, LockError, LockService};
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{Namespace, Store, eventually, within};
use tokio::time::{sleep, timeout};

use crate::{Mongo, Redis, call, hour, instance, network::Network, orders};

const CALLERS: usize = 50;

async fn turn(elector: &LeaderElector) {
    let leadership = elector.lead("orders").await.unwrap();
    sleep(Duration::from_millis(20)).await;
    leadership.release().await;
}

async fn is_cheap(locks: Arc<dyn LockService>, requests: impl Fn() -> usize) {
    let elector = LeaderElector::new(locks);
    join_all((0..CALLERS).map(|_| turn(&elector))).await;
    let sent = requests();
    println!("{sent} requests");
    assert!((2 * CALLERS..=6 * CALLERS).contains(&sent), "{sent}");
}

async fn asks_for_a_turn(store: &Store, has_asked: impl AsyncFn() -> bool) {
    let (busy, other) = (store.locks(), store.locks());
    let (stream, holder, standby) = (orders(), instance("holder"), instance("standby"));
    let retake = async || {
        call(async || busy.release(&stream, &holder).await).await.unwrap();
        call(async || busy.try_acquire(&stream, &holder, hour()).await)
            .await
            .unwrap();
    };
    let stand_by = async |locks: &dyn LockService| loop {
        locks.changed(&stream, &standby, false).await;
    };
    let in_a_loop = async || loop {
        retake().await;
        sleep(Duration::from_millis(200)).await;
    };
    let several_polls = Duration::from_millis(2500);
    let _ = timeout(several_polls, async {
        tokio::join!(stand_by(&*busy), in_a_loop())
    })
    .await;
    assert!(!has_asked().await, "only its own process waits");
    retake().await;
    let _ = timeout(several_polls, stand_by(&*other)).await;
    assert!(!has_asked().await, "the standby has seen only one term");
    tokio::select! {
        _ = async { tokio::join!(stand_by(&*other), in_a_loop()) } => unreachable!(),
        () = eventually("the standby asks", &has_asked) => {}
    }
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn each_caller_sends_at_most_six_requests_to_kubernetes() {
        let namespace = Namespace::new("contention").await;
        let proxy = namespace.proxy();
        is_cheap(Arc::new(namespace.locks_behind(&proxy)), || proxy.count(|_| true)).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn each_caller_sends_at_most_six_requests_to_redis() {
        let server = Redis::start("").await;
        let network = Network::to(server.port).await;
        let store = Store::at(&format!("redis://127.0.0.1:{}", network.port), ());
        is_cheap(store.locks(), || network.sent("\r\nEVAL")).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn in_mongodb_a_standby_that_loses_races_asks_for_a_turn_without_a_poll() {
        let mongo = Mongo::start_with(&[]).await;
        let tokens = mongo.collection("_leasewarden_tokens").await;
        let polls_fail = doc! { "failCommands": ["find"], "errorCode": 13 };
        let polls_fail = doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": polls_fail };
        mongo.members[0].run_command(polls_fail).await.unwrap();
        let store = Store::at(&mongo.url, ());
        let (busy, other) = (store.locks(), store.locks());
        let (stream, holder, standby) = (orders(), instance("holder"), instance("standby"));
        let stand_by = async {
            loop {
                other.changed(&stream, &standby, false).await;
            }
        };
        let has_asked = async || {
            call(async || busy.release(&stream, &holder).await).await.unwrap();
            call(async || busy.try_acquire(&stream, &holder, hour()).await)
                .await
                .unwrap();
            let answer = call(async || other.try_acquire(&stream, &standby, hour()).await).await;
            assert!(matches!(answer, Err(LockError::Held { .. })), "{answer:?}");
            let marked = doc! { "awaited": { "$exists": true } };
            tokens.count_documents(marked).await.unwrap() > 0
        };
        tokio::select! {
            () = stand_by => unreachable!(),
            () = eventually("the standby asks", &has_asked) => {}
        }
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn only_a_standby_in_another_process_asks_a_loop_for_a_turn() {
        let (mongo, file) = (Mongo::start_with(&[]).await, Store::file());
        let tokens = mongo.collection("_leasewarden_tokens").await;
        let in_mongodb = async || {
            let marked = doc! { "awaited": { "$exists": true } };
            tokens.count_documents(marked).await.unwrap() > 0
        };
        let in_the_file = async || {
            let connection = rusqlite::Connection::open(file.folder().join("locks.db")).unwrap();
            connection
                .query_row("SELECT 1 FROM awaited", [], |_| Ok(()))
                .is_ok()
        };
        let mongodb = Store::at(&mongo.url, ());
        tokio::join!(
            asks_for_a_turn(&mongodb, in_mongodb),
            asks_for_a_turn(&file, in_the_file)
        );
    }

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn each_caller_sends_at_most_six_requests_to_mongodb() {
            // Only a replica set tells of releases.
            for mongo in [Mongo::replica_set().await, Mongo::start_with(&[]).await] {
                let network = Network::to(mongo.members[0].port).await;
                let url = format!("mongodb://127.0.0.1:{}/shop?directConnection=true", network.port);
                is_cheap(Store::at(&url, ()).locks(), || {
                    network.sent("$db\0\x05\0\0\0shop")
                })
                .await;
            }
        }

        #[tokio::test]
        async fn one_caller_in_a_loop_starves_no_other_process_in_mongodb_or_a_file() {
            let mongo = Mongo::start_with(&[]).await;
            let url = format!("mongodb://127.0.0.1:{}/shop", mongo.members[0].port);
            join_all([Store::at(&url, ()), Store::file()].map(async |store| {
                let [busy, other] = [store.locks(), store.locks()].map(LeaderElector::new);
                let mut leadership = busy.lead("orders").await.unwrap();
                let in_a_loop = async {
                    loop {
                        sleep(Duration::from_millis(500)).await;
                        leadership.release().await;
                        leadership = busy.lead("orders").await.unwrap();
                    }
                };
                tokio::select! {
                    () = in_a_loop => unreachable!(),
                    () = within("its turn", turn(&other)) => {}
                }
            }))
            .await;
        }
    }

    mod kubernetes {
        use super::*;

        #[tokio::test]
        async fn on_kubernetes_a_queue_that_never_ends_does_not_starve_a_process_that_loses_each_race() {
            let namespace = Namespace::new("starving").await;
            let proxy = namespace.proxy();
            let _slow = proxy.rule(Match::put("leases"), Fault::Delay(Duration::from_millis(100)));
            let [near, far] = [namespace.locks(), namespace.locks_behind(&proxy)].map(LeaderElector::new);
            turn(&near).await;
            let queue = join_all((0..5).map(async |_| {
                loop {
                    turn(&near).await;
                }
            }));
            tokio::select! {
                _ = queue => unreachable!(),
                () = within("its turn", turn(&far)) => {}
            }
        }
    }
}
