use tokio::time::timeout;

use super::*;
use crate::{
    LockService,
    election::simulation::{Fault, Store},
};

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
        tokio::spawn(async move { app.lead(&stream, ttl, SystemClock.now(), tell).await });
        lines.changed().await.unwrap();
        fault.begin(&store);
        while store.clock().now().since_origin() < ttl.as_duration() * 2 {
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
