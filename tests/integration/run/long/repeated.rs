//! Many short runs in a row.

use leasewarden_harness::output;

use crate::run::Place;

#[tokio::test]
async fn a_command_that_ends_at_once_can_run_as_often_as_you_like() {
    let place = Place::new("run-often").await;
    let place = &place;
    let loops = (0..4).map(|n| async move {
        for _ in 0..25 {
            let line = ["run", &format!("orders-{n}"), "--ttl=1h", "--", "true"];
            output(&mut place.ns.command(&line)).await.success();
        }
    });
    futures_util::future::join_all(loops).await;
}
