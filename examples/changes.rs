//! Prints each change of the collection `orders`, on one replica at a time. `docs/change-streams.md` shows this code.

use leasewarden::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership,
    change_stream::{FollowError, Follower},
    mongodb::{
        Client, Database,
        bson::Document,
        options::{ChangeStreamOptions, FullDocumentType},
    },
    stores::MongoLockService,
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let url = std::env::var("MONGODB_URL")?;
    let shop = Client::with_uri_str(&url).await?.database("shop");
    let coordinator = LeaderElectionCoordinator::new(LeaderElector::new(MongoLockService::new(&url)?));
    let work = move |leadership| follow(shop.clone(), leadership);
    coordinator.register_fallible("changes", DeploymentMode::SingleLeader, work)?;
    Ok(coordinator.run_until_shutdown().await?)
}

async fn follow(shop: Database, leadership: Leadership) -> Result<(), FollowError> {
    let options = ChangeStreamOptions::builder().full_document(Some(FullDocumentType::UpdateLookup));
    Follower::collection(&shop.collection::<Document>("orders"))
        .options(options.build())
        .run_each(&leadership, async move |event| {
            let order = event.full_document.or(event.document_key).unwrap_or_default();
            println!("{:?} {order}", event.operation_type);
            Ok(())
        })
        .await
}
