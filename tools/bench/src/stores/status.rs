//! The memory that `leasewarden status` needs for many streams.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use leasewarden_harness::{LIMIT, Process};
use tokio::time::sleep;

use super::store::{LISTED, Result, Store};
use crate::process::memory;

/// Acquires this many locks. Returns the highest memory in MiB that `status` needs for a table, and for JSON.
pub(crate) async fn measure(store: &Store, streams: usize) -> Result<(f64, f64)> {
    store.fill(streams).await?;
    Ok((
        peak(store, &[], streams).await?,
        peak(store, &["-o", "json"], streams).await?,
    ))
}

async fn peak(store: &Store, options: &[&str], streams: usize) -> Result<f64> {
    let mut process = Process::start(store.command("status").args(options));
    let (begun, mut peak) = (Instant::now(), None);
    // The kernel keeps the highest value only until the process ends.
    while let Ok((_, highest)) = memory(process.id()) {
        peak = Some(highest);
        if begun.elapsed() > LIMIT {
            process.kill();
        }
        sleep(Duration::from_millis(1)).await;
    }
    let status = process.ends().await;
    let output = process.stdout();
    let numbers = output
        .split(LISTED)
        .skip(1)
        .map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
    let listed = numbers.collect::<HashSet<_>>().len();
    if !status.success() || listed != streams {
        return Err(format!("it listed {listed} streams ({status}): {}", process.stderr()).into());
    }
    Ok(peak.ok_or("it ended before its memory was read")?)
}
