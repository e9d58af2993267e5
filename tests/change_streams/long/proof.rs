//! The Rust followers under the [faults](crate::faults), with and without transactions.

use std::{env, time::Duration};

use leasewarden::{
    LeaderElector, LeaseLockService,
    change_stream::Follower,
    election::{DeploymentMode, LeaderElectionCoordinator},
};
use mongodb::{
    Client,
    bson::{Document, doc},
};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    faults::miss_no_event,
    replicas::{Program, REPLICA},
    shop::STREAM,
};

/// `examples/follow.rs`, with spreading, and with `run_each` instead of `run_in_transactions`.
async fn audit_without_transactions() {
    tracing_subscriber::fmt().init();
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let client = Client::with_uri_str(env::var("MONGODB_URL").unwrap())
        .await
        .unwrap();
    let work = move |leadership| {
        let shop = client.default_database().unwrap();
        async move {
            let audit = shop.collection::<Document>("audit");
            let result = Follower::database(&shop)
                .pipeline([doc! { "$match": { "operationType": "insert", "ns.coll": { "$ne": "audit" } } }])
                .run_each(&leadership, async move |event| {
                    audit.insert_one(doc! { "inserted": event.full_document }).await?;
                    Ok(())
                })
                .await;
            println!("{result:?}");
        }
    };
    let coordinator =
        LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await.unwrap()))
            .spread();
    coordinator
        .register(STREAM, DeploymentMode::SingleLeader, work)
        .unwrap();
    coordinator.start_all().unwrap();
    terminate.recv().await;
    coordinator.shutdown(Duration::from_secs(60)).await.unwrap();
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases_followers_miss_no_event_of_mongodb_under_faults() {
        if env::var_os(REPLICA).is_some() {
            return audit_without_transactions().await;
        }
        miss_no_event(&[("rust", Program::Rust), ("plain", Program::Test)]).await;
    }
}
