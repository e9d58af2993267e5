//! A follower reports its progress and its errors by itself.

use std::{future::pending, time::Duration};

use leasewarden::{LeaderElector, Ttl, change_stream::FollowError};
use leasewarden_harness::{Namespace, within};
use mongodb::bson::doc;
use tokio::{select, time::sleep};

use crate::shop::{STREAM, Shop, replica_set};

/// Opening a stream can take seconds on a busy machine.
const WATCHDOG: Duration = Duration::from_secs(8);

#[tokio::test]
async fn w7_a_watchdog_spares_a_quiet_stream_of_mongodb_and_ends_a_handler_that_hangs() {
    let mongo = replica_set(&[]).await;
    let shop = Shop::new(&mongo, "quiet").await;
    shop.follow(shop.orders()).await.stop().await;
    let elector = LeaderElector::new(shop.locks.peer()).watchdog(WATCHDOG).unwrap();
    let (leadership, follower) = (elector.lead(STREAM).await.unwrap(), shop.orders());
    let mut following = Box::pin(follower.run(&leadership, |_| pending()));
    let quiet = async {
        shop.checkpoint(doc! { "token": leadership.token().unwrap().get() })
            .await;
        sleep(WATCHDOG + Duration::from_secs(1)).await;
    };
    select! {
        ended = &mut following => panic!("{ended:?}"),
        () = quiet => shop.insert([0]).await,
    }
    let ended = within("the handler is dropped", following).await;
    assert!(
        matches!(&ended, Err(FollowError::Lost(lost)) if lost.is_stall()),
        "{ended:?}"
    );
}

#[tokio::test]
async fn an_error_of_a_follower_of_mongodb_is_a_failure_without_its_text() {
    let (mongo, ns) = (replica_set(&[]).await, Namespace::new("follower-fails").await);
    let shop = Shop::new(&mongo, "fails").await;
    shop.backlog([0]).await;
    shop.edit_checkpoint(doc! { "$set": { "token": 0_i64 } }).await;
    let leadership = LeaderElector::new(ns.locks()).ttl(Ttl::from_secs(3600).unwrap());
    let leadership = leadership.lead(STREAM).await.unwrap();
    let follower = shop.orders();
    let failed = follower.run(&leadership, |_| async { Err("the card of kim".into()) });
    assert!(matches!(
        within("it fails", failed).await,
        Err(FollowError::Handler(_))
    ));
    leadership.release().await;
    let lease = ns.lease(STREAM).await.to_string();
    assert!(
        lease.contains("the handler failed") && !lease.contains("kim"),
        "{lease}"
    );
}
