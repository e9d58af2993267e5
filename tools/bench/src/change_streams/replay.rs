//! The CPU time of a replay of dead letters, beside a cursor that decodes and deletes each letter. The server's time is not included.

use std::{hint::black_box, time::Instant};

use futures_util::{StreamExt, TryStreamExt};
use leasewarden::change_stream::DeadLetters;
use leasewarden_harness::Mongo;
use mongodb::{
    Collection,
    bson::{Binary, DateTime, Document, RawDocumentBuf, deserialize_from_slice, doc, spec::BinarySubtype},
    change_stream::event::ChangeStreamEvent,
};
use rustix::time::{ClockId, clock_gettime};

use super::Result;
use crate::stats::Summary;

const STREAM: &str = "audit";

pub(super) async fn compare(mongo: &Mongo, count: u32, rounds: u32) -> Result<()> {
    let letters = letters(&mongo.collection("refused").await, count).await?;
    let collection = mongo.collection("_leasewarden_dead_letters").await;
    let stored = DeadLetters::new(&collection.client().database(&collection.namespace().db));
    let mut readers = ["Cursor", "Replay"].map(|name| (name, Vec::new(), Vec::new()));
    for _ in 0..rounds {
        for (name, cpu, seconds) in &mut readers {
            collection.insert_many(&letters).await?;
            let (used, begun) = (cpu_seconds()?, Instant::now());
            if *name == "Cursor" {
                with_a_cursor(&collection).await?;
            } else {
                let replay = stored.replay::<Document>(STREAM, async |event| {
                    black_box(event);
                    Ok(())
                });
                replay.await?;
            }
            cpu.push(cpu_seconds()? - used);
            seconds.push(begun.elapsed().as_secs_f64());
            if collection.count_documents(doc! {}).await? > 0 {
                return Err(format!("the reader {name} has left dead letters").into());
            }
        }
    }
    println!("| dead letters | reader | per second | CPU seconds | ratio to the first |");
    println!("|---|---|---|---|---|");
    let median = |samples| Summary::of(samples).map(|all| all.median).ok_or("no rounds");
    let mut baseline = None;
    for (name, cpu, seconds) in readers {
        let (cpu, per_second) = (median(cpu)?, f64::from(count) / median(seconds)?);
        let ratio = cpu / *baseline.get_or_insert(cpu);
        println!("| {count} | {name} | {per_second:.0} | {cpu:.2} | {ratio:.2} |");
    }
    Ok(())
}

/// Letters with real events, in the format of `docs/checkpoints.md`.
async fn letters(orders: &Collection<Document>, count: u32) -> Result<Vec<Document>> {
    let events = orders.watch().await?.with_type::<RawDocumentBuf>();
    let backlog = (0..count).map(|_| doc! { "text": "x".repeat(500) });
    orders.insert_many(backlog).await?;
    let letter = |event: mongodb::error::Result<RawDocumentBuf>| {
        let bytes = event?.into_bytes();
        let event: Document = deserialize_from_slice(&bytes)?;
        Ok(doc! {
            "_id": { "stream": STREAM, "position": event.get_document("_id")?.get("_data"), "part": 0 },
            "stream": STREAM,
            "time": DateTime::now(),
            "error": "refused",
            "attempts": 5_i64,
            "complete": true,
            "parts": 1,
            "operationType": "insert",
            "ns": event.get("ns"),
            "documentKey": event.get("documentKey"),
            "event": Binary { subtype: BinarySubtype::Generic, bytes },
        })
    };
    events.take(count.try_into()?).map(letter).try_collect().await
}

async fn with_a_cursor(collection: &Collection<Document>) -> Result<()> {
    let mut letters = collection.find(doc! {}).sort(doc! { "_id": 1 }).await?;
    while let Some(letter) = letters.try_next().await? {
        let event: ChangeStreamEvent<Document> = deserialize_from_slice(letter.get_binary_generic("event")?)?;
        black_box(event);
        collection.delete_one(doc! { "_id": letter.get("_id") }).await?;
    }
    Ok(())
}

fn cpu_seconds() -> Result<f64> {
    Ok(std::time::Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?.as_secs_f64())
}
