//! A follower shows progress by itself.

use std::{future::pending, time::Duration};

use leasewarden::{LeaderElector, change_stream::FollowError};
use leasewarden_harness::within;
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
