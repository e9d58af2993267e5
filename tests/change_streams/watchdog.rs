//! A follower reports its progress and its errors by itself.

use std::{future::pending, time::Duration};

use leasewarden::{LeaderElector, Ttl, change_stream::FollowError};
use leasewarden_harness::{Namespace, within};
use mongodb::bson::doc;
use tokio::{join, select, time::sleep};

use crate::{
    batches::skipping,
    shop::{STREAM, Shop, replica_set, request_stop},
};

/// A quiet stream shows progress once a second, so this outlasts a stall of 4 s.
const WATCHDOG: Duration = Duration::from_secs(8);

#[tokio::test]
async fn a_watchdog_spares_a_quiet_stream_of_mongodb_and_ends_a_handler_that_hangs() {
    let mongo = replica_set(&[]).await;
    let (quiet, slow) = (Shop::new(&mongo, "quiet").await, Shop::new(&mongo, "slow").await);
    join!(only_a_hang_stalls(quiet), a_failed_batch_is_progress(slow));
}

/// The batch and the first single event together take longer than the watchdog allows.
async fn a_failed_batch_is_progress(shop: Shop) {
    shop.backlog(0..2).await;
    let elector = LeaderElector::new(shop.locks.peer())
        .ttl(Ttl::from_secs(3600).unwrap())
        .watchdog(2 * WATCHDOG)
        .unwrap();
    let (leadership, (follower, skipped)) = (elector.lead(STREAM).await.unwrap(), skipping(shop.orders()));
    let following = follower.run_batches(&leadership, async |events| {
        if events[0].document_key == Some(doc! { "_id": 0 }) {
            sleep(WATCHDOG).await;
            return Err("timed out".into());
        }
        request_stop(&leadership);
        Ok(())
    });
    within("it gets to the second event", following).await.unwrap();
    assert_eq!(skipped.lock().unwrap().len(), 1);
}

async fn only_a_hang_stalls(shop: Shop) {
    shop.follow(shop.orders()).await.stop().await;
    let elector = LeaderElector::new(shop.locks.peer())
        .ttl(Ttl::from_secs(3600).unwrap())
        .watchdog(WATCHDOG)
        .unwrap();
    let (leadership, follower) = (elector.lead(STREAM).await.unwrap(), shop.orders());
    let mut following = Box::pin(follower.run_each(&leadership, |_| pending()));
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

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases_an_error_of_a_follower_of_mongodb_is_a_failure_without_its_text() {
        let (mongo, ns) = (replica_set(&[]).await, Namespace::new("follower-fails").await);
        let shop = Shop::new(&mongo, "fails").await;
        shop.backlog([0]).await;
        shop.edit_checkpoint(doc! { "$set": { "token": 0_i64 } }).await;
        let leadership = LeaderElector::new(ns.locks()).ttl(Ttl::from_secs(3600).unwrap());
        let leadership = leadership.lead(STREAM).await.unwrap();
        let follower = shop.orders();
        let failed = follower.run_each(&leadership, |_| async { Err("the card of kim".into()) });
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
}
