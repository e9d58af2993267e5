//! `make bench ARGS=parts`: the events per second of a change stream in 1, 2 and 4 parts, with a handler that waits.
//!
//! The parts have the pipeline of `examples/parts.rs`. A reading lasts until the slowest part has handled its share of the backlog.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use clap::Args;
use futures_util::future::try_join_all;
use leasewarden::{LeaderElector, Leadership, change_stream::Follower, stores::MongoLockService};
use leasewarden_harness::Mongo;
use mongodb::{bson::doc, options::ChangeStreamOptions};
use tokio::sync::Notify;

use crate::{Error, progress, setup, stats::Summary};

const PARTS: [u32; 3] = [1, 2, 4];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The size of the backlog
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..))]
    events: u32,
    /// How long the handler waits for each event, in milliseconds
    #[arg(long, default_value_t = 10)]
    wait_ms: u64,
    /// How often to read the backlog with each number of parts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

#[tokio::main]
pub(crate) async fn run(options: &Options) -> Result<(), Error> {
    setup::install(["mongod"])?;
    let mongo = Mongo::replica_set().await;
    let orders = mongo.collection("orders").await;
    let position = orders.watch().await?.resume_token();
    let start = ChangeStreamOptions::builder().start_after(position).build();
    let backlog = (0..options.events).map(|id| doc! { "_id": id, "text": "x".repeat(500) });
    orders.insert_many(backlog).await?;

    let elector = LeaderElector::new(MongoLockService::new(&mongo.url)?);
    let mut rates = PARTS.map(|_| Vec::new());
    for round in 1..=options.rounds {
        progress(&format!("round {round} of {}", options.rounds));
        for (parts, rates) in PARTS.into_iter().zip(&mut rates) {
            let mut followers = Vec::new();
            for part in 0..parts {
                let remainder =
                    doc! { "$abs": { "$mod": [{ "$toHashedIndexKey": "$documentKey._id" }, parts] } };
                let follower = Follower::collection(&orders)
                    .pipeline([doc! { "$match": { "$expr": { "$eq": [remainder, part] } } }])
                    .options(start.clone());
                // A new stream has no checkpoint, so it begins at `start`.
                let leadership = elector.lead(format!("round-{round}-{part}-of-{parts}")).await?;
                followers.push((follower, leadership));
            }
            rates.push(events_per_second(followers, options).await?);
        }
    }

    println!("| parts | events per second | ratio to one part |");
    println!("|---|---|---|");
    let mut baseline = None;
    for (parts, rates) in PARTS.into_iter().zip(rates) {
        let rate = Summary::of(rates).ok_or("no rounds")?.median;
        let ratio = rate / *baseline.get_or_insert(rate);
        println!("| {parts} | {rate:.0} | {ratio:.2} |");
    }
    Ok(())
}

async fn events_per_second(followers: Vec<(Follower, Leadership)>, options: &Options) -> Result<f64, Error> {
    let handled = &Cell::new(0);
    let done = &Notify::new();
    let following = followers.into_iter().map(|(follower, leadership)| async move {
        follower
            .run_each(&leadership, async |_event| {
                tokio::time::sleep(Duration::from_millis(options.wait_ms)).await;
                handled.set(handled.get() + 1);
                if handled.get() == options.events {
                    done.notify_one();
                }
                Ok(())
            })
            .await?;
        Err::<(), Error>("a part has lost its lock. Try again on a quieter machine".into())
    });
    let begun = Instant::now();
    tokio::select! {
        Err(error) = try_join_all(following) => Err(error),
        () = done.notified() => Ok(f64::from(options.events) / begun.elapsed().as_secs_f64()),
    }
}
