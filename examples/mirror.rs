//! Keeps the collection `totals` in step with `orders`, also with the orders that exist already. `docs/change-streams.md` shows this code.

use anyhow::Context;
use leasewarden::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService,
    change_stream::{DeadLetters, FollowError, Follower, HandlerError},
    mongodb::{
        Client, Database,
        bson::{Bson, Document, doc},
        change_stream::event::ChangeStreamEvent,
    },
};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    #[serde(rename = "_id")]
    id: Bson,
    total: i64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let client = Client::with_uri_str(std::env::var("MONGODB_URL").context("set MONGODB_URL")?).await?;
    let shop = client.default_database().context("the URL names no database")?;
    if std::env::args().nth(1).as_deref() == Some("replay") {
        let letters = DeadLetters::new(&shop);
        let left = letters
            .replay("totals", async |event| copy(&shop, event).await)
            .await?;
        println!("dead letters left: {left}");
        return Ok(());
    }

    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await?));
    let work = move |leadership| follow(shop.clone(), leadership);
    coordinator.register_fallible("totals", DeploymentMode::SingleLeader, work)?;
    Ok(coordinator.run_until_shutdown().await?)
}

async fn follow(shop: Database, leadership: Leadership) -> Result<(), FollowError> {
    let follower = Follower::collection(&shop.collection("orders")).dead_letters(DeadLetters::new(&shop));
    let all = shop.clone();
    let follower = follower.rebuild(async move |leadership| copy_all(&all, &leadership).await);
    follower
        .run_each(&leadership, async move |event| copy(&shop, event).await)
        .await
}

/// Copies the order as it is now. So it does no harm if an event comes twice, or late.
async fn copy(shop: &Database, event: ChangeStreamEvent<Document>) -> Result<(), HandlerError> {
    let Some(id) = event.document_key.and_then(|mut key| key.remove("_id")) else {
        return Ok(());
    };
    let (key, totals) = (doc! { "_id": id }, shop.collection::<Order>("totals"));
    match shop.collection::<Order>("orders").find_one(key.clone()).await? {
        Some(order) => _ = totals.replace_one(key, order).upsert(true).await?,
        None => _ = totals.delete_one(key).await?,
    }
    Ok(())
}

async fn copy_all(shop: &Database, leadership: &Leadership) -> Result<(), HandlerError> {
    let totals = shop.collection::<Order>("totals");
    totals.delete_many(doc! {}).await?;
    let mut orders = shop.collection::<Order>("orders").find(doc! {}).await?;
    while orders.advance().await? {
        match orders.deserialize_current() {
            Ok(order) => {
                _ = totals
                    .replace_one(doc! { "_id": &order.id }, order)
                    .upsert(true)
                    .await?;
            }
            Err(error) => tracing::warn!("left out {:?}: {}", orders.current().get("_id")?, error.kind),
        }
        leadership.progress();
    }
    Ok(())
}
