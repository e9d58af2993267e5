use tokio::time::timeout;

use super::*;
use crate::{
    LeaderElector, LockService, Ttl,
    election::simulation::{Fault, Store},
    lock::InMemoryLockService,
};

fn options(ttl: Ttl) -> Options {
    Options {
        ttl,
        ..Options::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_survives_what_the_docs_say() {
    fastrand::seed(1);
    for (ttl, fault) in Fault::documented("`serve`").repeat(20) {
        let store = Store::new();
        let app = App {
            elector: store.elector(ttl),
            ..App::new(store.clone(), true)
        };
        let (stream, ttl) = (StreamName::new("orders").unwrap(), Ttl::from_secs(ttl).unwrap());
        let (tell, mut lines) = watch::channel(Line::Waiting);
        tokio::spawn(async move { app.lead(&stream, options(ttl), SystemClock.now(), tell).await });
        lines.changed().await.unwrap();
        fault.begin(&store);
        let end = store.clock().now() + ttl.as_duration() * 2;
        while store.clock().now() < end {
            assert!(
                matches!(*lines.borrow(), Line::Leading(_)),
                "TTL {ttl}: {fault:?}"
            );
            // A client stops unless the next line comes before the grant of this one ends.
            let left = store.state().valid_until.unwrap().since(store.clock().now());
            let next = timeout(left, lines.changed()).await;
            assert!(matches!(next, Ok(Ok(()))), "TTL {ttl}: {fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_line_comes_well_within_five_seconds_whatever_the_ttl() {
    for seconds in [15, 600, 86_400] {
        let store = Store::new();
        let app = Arc::new(App {
            elector: store.elector(seconds),
            ..App::new(store.clone(), true)
        });
        let mut callers = Vec::new();
        for leads in [true, false] {
            let (stream, ttl) = (
                StreamName::new("orders").unwrap(),
                Ttl::from_secs(seconds).unwrap(),
            );
            let (app, (tell, mut lines)) = (Arc::clone(&app), watch::channel(Line::Waiting));
            tokio::spawn(async move { app.lead(&stream, options(ttl), SystemClock.now(), tell).await });
            for _ in 0..200 {
                let next = timeout(Duration::from_secs(3), lines.changed()).await;
                assert!(matches!(next, Ok(Ok(()))), "TTL {ttl}, leads: {leads}");
                assert_eq!(matches!(*lines.borrow(), Line::Leading(_)), leads);
            }
            callers.push(lines);
        }
    }
}

#[tokio::test]
async fn a_client_that_ignores_a_move_keeps_the_lock_for_the_promised_time() {
    let locks = Arc::new(InMemoryLockService::new());
    let app = App::new(locks.clone(), true);
    let (stream, ttl) = (StreamName::new("orders").unwrap(), Ttl::from_secs(9).unwrap());
    let (tell, mut lines) = watch::channel(Line::Waiting);
    tokio::spawn(async move { app.lead(&stream, options(ttl), SystemClock.now(), tell).await });
    lines
        .wait_for(|line| matches!(line, Line::Leading(_)))
        .await
        .unwrap();
    let pause = async {
        let admin = LeaderElector::new(locks);
        admin
            .pause("orders", "why", None, Duration::from_secs(300))
            .await
            .unwrap();
        SystemClock.now()
    };
    let last_promise = async {
        let mut promised = None;
        while lines.changed().await.is_ok() {
            if let Line::Stopping(term) = &*lines.borrow_and_update() {
                promised = Some(term.grant.valid_until);
            }
        }
        promised.unwrap()
    };
    let (paused, promised) = tokio::join!(pause, last_promise);
    assert!(paused >= promised);
    assert_eq!(serde_json::to_value(&*lines.borrow()).unwrap()["code"], "moved");
}
