//! `make bench-change-streams`: the events per second and the memory of a `Follower`, beside the driver's bare loop.
//!
//! Both read the same backlog with an empty handler, in turns. Each reading has a process of its own, for its peak memory.

use std::{env, error::Error, hint::black_box, process, time::Instant};

use clap::Parser;
use futures_util::TryStreamExt;
use leasewarden::{LeaderElector, change_stream::Follower, stores::MongoLockService};
use leasewarden_bench::{process::memory, stats::Summary};
use leasewarden_harness::Mongo;
use mongodb::{
    Client,
    bson::{Document, doc},
    change_stream::event::ResumeToken,
    options::ChangeStreamOptions,
};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Measure how quickly a follower reads a change stream, beside the driver's bare loop
#[derive(Debug, Parser)]
struct Cli {
    /// The size of the small backlog. The large one has ten times as many events
    #[arg(long, default_value_t = 50_000)]
    events: u32,
    /// How often to read each backlog
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Do only this reading, given as JSON
    #[arg(long, hide = true)]
    reading: Option<String>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Source {
    Collection,
    Database,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Reader {
    Driver,
    Follower,
}

#[derive(Serialize, Deserialize)]
struct Reading {
    url: String,
    start: Option<ResumeToken>,
    source: Source,
    reader: Reader,
    events: u32,
}

#[derive(Serialize, Deserialize)]
struct Sample {
    per_second: f64,
    peak_mib: f64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let cli = Cli::parse();
    if let Some(reading) = &cli.reading {
        let sample = serde_json::from_str::<Reading>(reading)?.measure().await?;
        println!("{}", serde_json::to_string(&sample)?);
        return Ok(());
    }
    let mongo = Mongo::replica_set().await;
    let orders = mongo.collection("orders").await;
    let start = orders.watch().await?.resume_token();
    for _ in 0..10 {
        orders
            .insert_many((0..cli.events).map(|_| doc! { "text": "x".repeat(500) }))
            .await?;
    }
    println!(
        "| source | events | follower, per second | bare loop | ratio | follower, peak MiB | bare loop |"
    );
    println!("|---|---|---|---|---|---|---|");
    for source in [Source::Collection, Source::Database] {
        for events in [cli.events, cli.events * 10] {
            let (mut ours, mut bare) = (Vec::new(), Vec::new());
            for _ in 0..cli.rounds {
                for (reader, samples) in [(Reader::Follower, &mut ours), (Reader::Driver, &mut bare)] {
                    let (url, start) = (mongo.url.clone(), start.clone());
                    samples.push(
                        Reading {
                            url,
                            start,
                            source,
                            reader,
                            events,
                        }
                        .measure_in_child()?,
                    );
                }
            }
            let (ours, bare) = (median(&ours)?, median(&bare)?);
            println!(
                "| {source:?} | {events} | {:.0} | {:.0} | {:.2} | {:.0} | {:.0} |",
                ours.per_second,
                bare.per_second,
                ours.per_second / bare.per_second,
                ours.peak_mib,
                bare.peak_mib,
            );
        }
    }
    Ok(())
}

fn median(samples: &[Sample]) -> Result<Sample> {
    let of = |value: fn(&Sample) -> f64| Summary::of(samples.iter().map(value).collect()).ok_or("no rounds");
    Ok(Sample {
        per_second: of(|sample| sample.per_second)?.median,
        peak_mib: of(|sample| sample.peak_mib)?.median,
    })
}

impl Reading {
    fn measure_in_child(&self) -> Result<Sample> {
        let output = process::Command::new(env::current_exe()?)
            .args(["--reading", &serde_json::to_string(self)?])
            .stderr(process::Stdio::inherit())
            .output()?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    async fn measure(self) -> Result<Sample> {
        let shop = Client::with_uri_str(&self.url).await?.database("shop");
        let orders = shop.collection::<Document>("orders");
        let options = ChangeStreamOptions::builder().start_after(self.start).build();
        // A new stream has no checkpoint, so it begins at `start`.
        let elector = LeaderElector::new(MongoLockService::new(&self.url)?);
        let leadership = &elector.lead(process::id().to_string()).await?;
        let begun = Instant::now();
        match self.reader {
            Reader::Driver => {
                let watch = match self.source {
                    Source::Collection => orders.watch(),
                    Source::Database => shop.watch(),
                };
                let mut events = watch.with_options(options).await?;
                for _ in 0..self.events {
                    black_box(events.try_next().await?.ok_or("the stream has ended")?);
                }
            }
            Reader::Follower => {
                let follower = match self.source {
                    Source::Collection => Follower::collection(&orders),
                    Source::Database => Follower::database(&shop),
                };
                let mut left = self.events;
                let handler = |event| {
                    black_box(event);
                    left -= 1;
                    async move {
                        if left == 0 {
                            leadership.clone().release().await;
                        }
                        Ok(())
                    }
                };
                follower.options(options).run(leadership, handler).await?;
            }
        }
        Ok(Sample {
            per_second: f64::from(self.events) / begun.elapsed().as_secs_f64(),
            peak_mib: memory(process::id())?.1,
        })
    }
}
