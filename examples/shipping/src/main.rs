use std::{env, time::Duration};

use anyhow::{Context, Result};
use leasewarden::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService,
    change_stream::{FollowError, Follower},
    mongodb::{
        Client, Database,
        bson::{Bson, Document, doc},
    },
};
use tracing_subscriber::fmt;

#[derive(serde::Deserialize)]
struct Order {
    #[serde(rename = "_id")]
    id: Bson,
    address: String,
}

#[tokio::main]
async fn main() -> Result<()> {
    let filter = env::var("RUST_LOG").unwrap_or("info".into());
    fmt().with_env_filter(filter).with_ansi(false).init();
    let url = env::var("MONGODB_URL").context("set MONGODB_URL in the Secret")?;
    let client = Client::with_uri_str(url).await?;
    let shop = client.default_database().context("the URL names no database")?;
    // A Pod that cannot read changes never becomes ready, so a rollout keeps the old Pods.
    shop.collection::<Document>("orders").watch().await?;

    let elector = LeaderElector::new(LeaseLockService::connect().await?);
    let coordinator = LeaderElectionCoordinator::new(elector.watchdog(Duration::from_secs(60))?);
    let work = move |leadership| follow(shop.clone(), leadership);
    coordinator.register_fallible("shipping", DeploymentMode::SingleLeader, work)?;
    coordinator.serve_probes(":8081")?;
    Ok(coordinator.run_until_shutdown().await?)
}

async fn follow(shop: Database, leadership: Leadership) -> Result<(), FollowError> {
    let parcels = shop.collection::<Document>("parcels");
    Follower::collection(&shop.collection::<Order>("orders"))
        .pipeline([doc! { "$match": { "operationType": "insert" } }])
        .run_each(&leadership, async move |event| {
            let Order { id, address } = event.full_document.context("the insert has no order")?;
            // After a crash, an event can come again. An upsert makes that harmless.
            let (key, parcel) = (doc! { "_id": &id }, doc! { "address": address });
            parcels.replace_one(key, parcel).upsert(true).await?;
            println!("shipped order {id}");
            Ok(())
        })
        .await
}
