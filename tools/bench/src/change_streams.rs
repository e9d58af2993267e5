//! `make bench ARGS=change-streams`: the events per second and the memory of a `Follower`, each beside a baseline.
//!
//! Both read the same backlog, in turns. Each reading has a process of its own, for its peak memory.

mod replay;

use std::{cell::Cell, env, hint::black_box, process, time::Instant};

use clap::Args;
use futures_util::TryStreamExt;
use leasewarden::{
    LeaderElector,
    change_stream::{Follower, HandlerError},
    stores::MongoLockService,
};
use leasewarden_harness::Mongo;
use mongodb::{
    Client,
    bson::{Document, doc},
    change_stream::event::ResumeToken,
    options::ChangeStreamOptions,
};
use serde::{Deserialize, Serialize};

use crate::{Error, process::memory, setup, stats::Summary};

type Result<T> = std::result::Result<T, Error>;

const LARGE_EVENTS: u32 = 5;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The size of the small backlog. The large one has ten times as many events. Handlers that write get a 25th of each
    #[arg(long, default_value_t = 50_000)]
    events: u32,
    /// How many dead letters to replay
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    letters: u32,
    /// Measure only the replay of dead letters
    #[arg(long)]
    only_replay: bool,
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
    /// A collection of documents with 15 MB.
    Large,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Reader {
    BareLoop,
    /// `run`, with an empty handler.
    Run,
    /// `run_batches`, with an empty handler.
    Batches,
    /// `run_each`, with one insert for each event.
    Inserts,
    /// The same, but each 100th call fails.
    FailingInserts,
    /// One transaction and one insert for each event.
    Transactions,
    /// One transaction for each batch, and in it one insert for each event.
    BatchTransactions,
    /// One transaction and one `insert_many` for each batch.
    BulkTransactions,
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
pub(crate) async fn run(options: &Options) -> Result<()> {
    if let Some(reading) = &options.reading {
        let sample = serde_json::from_str::<Reading>(reading)?.measure().await?;
        println!("{}", serde_json::to_string(&sample)?);
        return Ok(());
    }
    setup::install(["mongod"])?;
    let mongo = Mongo::replica_set().await;
    replay::compare(&mongo, options.letters, options.rounds).await?;
    if options.only_replay {
        return Ok(());
    }
    println!("\n| source | events | reader | per second | ratio to the first | peak MiB |");
    println!("|---|---|---|---|---|---|");
    let orders = mongo.collection("orders").await;
    let start = orders.watch().await?.resume_token();
    for _ in 0..10 {
        orders
            .insert_many((0..options.events).map(|_| doc! { "text": "x".repeat(500) }))
            .await?;
    }
    let compare = |start: &Option<ResumeToken>, source, events, readers: &[Reader]| {
        for events in [events, events * 10] {
            let readings = readers.iter().map(|&reader| Reading {
                url: mongo.url.clone(),
                start: start.clone(),
                source,
                reader,
                events,
            });
            take_turns(&readings.collect::<Vec<_>>(), options.rounds)?;
        }
        Result::Ok(())
    };
    for source in [Source::Collection, Source::Database] {
        compare(&start, source, options.events, &[Reader::BareLoop, Reader::Run])?;
    }
    let transactions = [
        Reader::Transactions,
        Reader::BatchTransactions,
        Reader::BulkTransactions,
    ];
    for readers in [&[Reader::Inserts, Reader::FailingInserts][..], &transactions] {
        compare(&start, Source::Collection, options.events / 25, readers)?;
    }

    let large = mongo.collection("large").await;
    let start = large.watch().await?.resume_token();
    for _ in 0..LARGE_EVENTS * 10 {
        large.insert_one(doc! { "text": "x".repeat(15_000_000) }).await?;
    }
    compare(
        &start,
        Source::Large,
        LARGE_EVENTS,
        &[Reader::BareLoop, Reader::Run, Reader::Batches],
    )
}

/// Prints the medians of each reading. The first is the baseline.
fn take_turns(readings: &[Reading], rounds: u32) -> Result<()> {
    let mut samples: Vec<_> = readings.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (reading, samples) in readings.iter().zip(&mut samples) {
            samples.push(reading.measure_in_child()?);
        }
    }
    let baseline = median(&samples[0])?.per_second;
    for (reading, samples) in readings.iter().zip(&samples) {
        let (
            Reading {
                source,
                events,
                reader,
                ..
            },
            Sample { per_second, peak_mib },
        ) = (reading, median(samples)?);
        let ratio = per_second / baseline;
        println!("| {source:?} | {events} | {reader:?} | {per_second:.0} | {ratio:.2} | {peak_mib:.0} |");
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
            .args(["change-streams", "--reading", &serde_json::to_string(self)?])
            .stderr(process::Stdio::inherit())
            .output()?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    async fn measure(self) -> Result<Sample> {
        let client = Client::with_uri_str(&self.url).await?;
        let shop = client.database("shop");
        let name = if matches!(self.source, Source::Large) {
            "large"
        } else {
            "orders"
        };
        let orders = shop.collection::<Document>(name);
        let target = client.database("target");
        let audit = target.collection::<Document>("audit");
        audit.drop().await?;
        target.create_collection(audit.name()).await?;

        let options = ChangeStreamOptions::builder().start_after(self.start).build();
        let (watch, follower) = match self.source {
            Source::Collection | Source::Large => (orders.watch(), Follower::collection(&orders)),
            Source::Database => (shop.watch(), Follower::database(&shop)),
        };
        let follower = follower.options(options.clone());
        // A new stream has no checkpoint, so it begins at `start`.
        let elector = LeaderElector::new(MongoLockService::new(&self.url)?);
        let leadership = &elector.lead(process::id().to_string()).await?;
        let handled = &Cell::new(0);
        let wanted = usize::try_from(self.events)?;
        let count = async |events: usize| {
            handled.set(handled.get() + events);
            if handled.get() >= wanted {
                leadership.clone().release().await;
            }
            Ok::<_, HandlerError>(())
        };
        let entry = |document: Option<Document>| doc! { "inserted": document };

        let begun = Instant::now();
        match self.reader {
            Reader::BareLoop => {
                let mut events = watch.with_options(options).await?;
                for _ in 0..wanted {
                    black_box(events.try_next().await?.ok_or("the stream has ended")?);
                }
                handled.set(wanted);
            }
            Reader::Run => {
                let count_one = |event| {
                    black_box(event);
                    count(1)
                };
                follower.run_each(leadership, count_one).await?;
            }
            Reader::Batches => {
                let following =
                    follower.run_batches(leadership, async |events| count(black_box(events).len()).await);
                following.await?;
            }
            Reader::Inserts | Reader::FailingInserts => {
                let mut calls = 0;
                let following = follower.run_each(leadership, async |event| {
                    calls += 1;
                    if matches!(self.reader, Reader::FailingInserts) && calls % 100 == 0 {
                        return Err("not this time".into());
                    }
                    audit.insert_one(entry(event.full_document)).await?;
                    count(1).await
                });
                following.await?;
            }
            Reader::Transactions => {
                let following = follower.run_in_transactions(leadership, async |event, session| {
                    audit
                        .insert_one(entry(event.full_document))
                        .session(session)
                        .await?;
                    count(1).await
                });
                following.await?;
            }
            Reader::BatchTransactions | Reader::BulkTransactions => {
                let following = follower.run_batches_in_transactions(leadership, async |events, session| {
                    let (size, entries) = (
                        events.len(),
                        events.into_iter().map(|event| entry(event.full_document)),
                    );
                    if matches!(self.reader, Reader::BulkTransactions) {
                        audit.insert_many(entries).session(session).await?;
                    } else {
                        for entry in entries {
                            audit.insert_one(entry).session(&mut *session).await?;
                        }
                    }
                    count(size).await
                });
                following.await?;
            }
        }
        Ok(Sample {
            per_second: f64::from(u32::try_from(handled.get())?) / begun.elapsed().as_secs_f64(),
            peak_mib: memory(process::id())?.1,
        })
    }
}
