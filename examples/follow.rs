//! Records each insert into a database in its collection `audit`, exactly once. `docs/change-streams.md` shows this code.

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
    let client = Client::with_uri_str(env::var("MONGODB_URL").context("set MONGODB_URL")?).await?;
    let shop = client.default_database().context("the URL names no database")?;

    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    let work = move |leadership| follow(shop.clone(), leadership);
    coordinator.register_fallible("audit", DeploymentMode::SingleLeader, work)?;
    Ok(coordinator.run_until_shutdown().await?)
}

async fn follow(shop: Database, leadership: Leadership) -> Result<(), FollowError> {
    let audit = shop.collection::<Document>("audit");
    Follower::database(&shop)
        .pipeline([doc! { "$match": { "operationType": "insert", "ns.coll": { "$ne": "audit" } } }])
        .run_in_transactions(&leadership, async move |event, session| {
            let entry = doc! { "inserted": event.full_document };
            audit.insert_one(entry).session(session).await?;
            Ok(())
        })
        .await
}
