//! Follows a collection in `PARTS` parts, which spread over the replicas. `docs/change-stream-parts.md` shows this code.

use std::env;

use anyhow::Context;
use leasewarden::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership,
    change_stream::{FollowError, Follower},
    mongodb::{
        Client,
        bson::{Document, doc},
        options::{ChangeStreamOptions, FullDocumentType},
    },
    stores::MongoLockService,
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let url = env::var("MONGODB_URL").context("set MONGODB_URL")?;
    let client = Client::with_uri_str(&url).await?;
    let shop = client.default_database().context("the URL names no database")?;
    let parts = env::var("PARTS").context("set PARTS")?.parse()?;
    let prefix = env::var("STREAM_PREFIX").unwrap_or("orders".to_owned());
    let old_streams = env::var("OLD_STREAMS").context("set OLD_STREAMS, which may be empty")?;
    let options = ChangeStreamOptions::builder().full_document(Some(FullDocumentType::UpdateLookup));
    let follower = Follower::collection(&shop.collection::<Document>("orders"))
        .options(options.build())
        .continues(old_streams.split_whitespace());

    let elector = LeaderElector::new(MongoLockService::new(&url)?);
    let coordinator = LeaderElectionCoordinator::new(elector).spread();
    for part in 0..parts {
        let stream = format!("{prefix}-{part}-of-{parts}");
        let follower = follower.clone().pipeline([only(part, parts)]);
        let work = move |leadership| follow(follower.clone(), part, leadership);
        coordinator.register_fallible(stream, DeploymentMode::SingleLeader, work)?;
    }
    Ok(coordinator.run_until_shutdown().await?)
}

fn only(part: u32, parts: u32) -> Document {
    // The rest of `documentKey` is the shard key, which can change.
    let hash = doc! { "$toHashedIndexKey": "$documentKey._id" };
    // Without `$abs`, no part would match a negative remainder.
    let remainder = doc! { "$abs": { "$mod": [hash, parts] } };
    doc! { "$match": { "$expr": { "$eq": [remainder, part] } } }
}

async fn follow(follower: Follower, part: u32, leadership: Leadership) -> Result<(), FollowError> {
    follower
        .run_each(&leadership, async move |event| {
            let order = event.full_document.or(event.document_key).unwrap_or_default();
            println!("part {part}: {:?} {order}", event.operation_type);
            Ok(())
        })
        .await
}
