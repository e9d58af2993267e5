//! Records each insert into a database in its collection `audit`, exactly once. `docs/change-streams.md` shows this code.

use std::{env, error::Error, time::Duration};

use leasewarden::{
    LeaderElector, Leadership, LeaseLockService,
    change_stream::Follower,
    election::{DeploymentMode, LeaderElectionCoordinator},
    mongodb::{Client, Database, bson::doc},
};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let mut terminate = signal(SignalKind::terminate())?;
    let client = Client::with_uri_str(env::var("MONGODB_URL").or(Err("set MONGODB_URL"))?).await?;
    let shop = client.default_database().ok_or("the URL names no database")?;

    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    let work = move |leadership| follow(shop.clone(), leadership);
    coordinator.register("audit", DeploymentMode::SingleLeader, work)?;
    coordinator.start_all()?;
    terminate.recv().await;
    Ok(coordinator.shutdown(Duration::from_secs(25)).await?)
}

async fn follow(shop: Database, leadership: Leadership) {
    let audit = shop.collection("audit");
    let result = Follower::database(&shop)
        .pipeline([doc! { "$match": { "operationType": "insert", "ns.coll": { "$ne": "audit" } } }])
        .run_in_transactions(&leadership, async move |event, session| {
            let entry = doc! { "inserted": event.full_document };
            audit.insert_one(entry).session(session).await?;
            Ok(())
        })
        .await;
    if let Err(error) = result {
        tracing::error!("{error}"); // the coordinator releases the lock, and competes again
    }
}
