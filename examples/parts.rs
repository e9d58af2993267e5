//! Follows a collection in `PARTS` parts, which spread over the replicas. `docs/scale-out.md` shows this code.

use std::env;

use anyhow::Context;
use leasewarden::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService,
    change_stream::{FollowError, Follower},
    mongodb::{
        Client, Database,
        bson::{Document, doc},
    },
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let parts = env::var("PARTS").context("set PARTS")?.parse()?;
    let client = Client::with_uri_str(env::var("MONGODB_URL").context("set MONGODB_URL")?).await?;
    let shop = client.default_database().context("the URL names no database")?;

    let elector = LeaderElector::new(LeaseLockService::connect().await?);
    let coordinator = LeaderElectionCoordinator::new(elector).spread();
    for part in 0..parts {
        let stream = format!("orders-{part}-of-{parts}");
        let shop = shop.clone();
        let work = move |leadership| follow(shop.clone(), part, parts, leadership);
        coordinator.register_fallible(stream, DeploymentMode::SingleLeader, work)?;
    }
    Ok(coordinator.run_until_shutdown().await?)
}

async fn follow(shop: Database, part: u32, parts: u32, leadership: Leadership) -> Result<(), FollowError> {
    // The rest of `documentKey` is the shard key, which can change.
    let hash = doc! { "$toHashedIndexKey": "$documentKey._id" };
    // Without `$abs`, no part would match a negative remainder.
    let remainder = doc! { "$abs": { "$mod": [hash, parts] } };
    Follower::collection(&shop.collection::<Document>("orders"))
        .pipeline([doc! { "$match": { "$expr": { "$eq": [remainder, part] } } }])
        .run_each(&leadership, async move |event| {
            let order = event.full_document.or(event.document_key).unwrap_or_default();
            println!("part {part}: {:?} {order}", event.operation_type);
            Ok(())
        })
        .await
}
