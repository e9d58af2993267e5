//! `make bench ARGS=dashboard`: how soon the dashboard shows many streams, beside `leasewarden status` on the same store.
//!
//! Both times begin when the command starts. The browser is already running, as a user's is.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
    time::Instant,
};

use clap::{Args, ValueEnum, value_parser};
use leasewarden_harness::{Chromium, Process};

use super::store::{Kind, LISTED, Result, Store};
use crate::{setup, stats::Summary};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The stores, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Kind::value_variants().to_vec())]
    store: Vec<Kind>,
    /// How many streams the store has
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    streams: u32,
    /// How often to run each command. The table has the medians
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    runs: u32,
}

#[tokio::main]
pub(crate) async fn run(options: &Options) -> Result<()> {
    setup::install(options.store.iter().copied().filter_map(Kind::server))?;
    let mut browser = Chromium::start().await;
    println!(
        "| store | `status` | until the page shows the streams | ratio | a search |\n|---|---|---|---|---|"
    );
    for &kind in &options.store {
        let (store, _server) = Store::start(kind).await?;
        store.fill(options.streams.try_into()?).await?;
        let mut runs = Vec::new();
        for _ in 0..options.runs {
            let status = status(&store)?;
            let (shown, search) = dashboard(&store, &mut browser, options.streams).await?;
            runs.push([status, shown, search]);
        }
        let median = |column: usize| Summary::of(runs.iter().map(|run| run[column]).collect());
        let [status, shown, search] =
            [0, 1, 2].map(|column| median(column).map_or(f64::NAN, |all| all.median));
        println!(
            "| {kind:?} | {status:.2} s | {shown:.2} s | {:.1} × | {search:.2} s |",
            shown / status
        );
    }
    Ok(())
}

fn status(store: &Store) -> Result<f64> {
    let begun = Instant::now();
    let output = store.command("status").stdout(Stdio::null()).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(begun.elapsed().as_secs_f64())
}

/// The seconds until the page is painted with all streams, and then until it has found the last one.
async fn dashboard(store: &Store, browser: &mut Chromium, streams: u32) -> Result<(f64, f64)> {
    const PAINTED: &str = "new Promise((done) => requestAnimationFrame(() => setTimeout(done)))";
    const FOUND: &str =
        "Number(document.getElementById('found').textContent.split(' of ')[1].replaceAll(',', ''))";
    browser.open("about:blank").await;
    let begun = Instant::now();
    let mut command = store.command("dashboard");
    command
        .arg("--listen=127.0.0.1:0")
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut process = Process::start_uncaptured(&mut command);
    let output = BufReader::new(process.take_stdout());
    let address = output.lines().next().ok_or("the dashboard does not start")??;
    browser.open(&address).await;
    browser.until(FOUND, streams).await;
    browser.value(PAINTED).await;
    let shown = begun.elapsed().as_secs_f64();

    let begun = Instant::now();
    browser.press("/").await;
    let text = serde_json::json!({"text": format!("{LISTED}{}", streams - 1)});
    browser.call("Input.insertText", text).await;
    browser.until(FOUND, 1).await;
    browser.value(PAINTED).await;
    Ok((shown, begun.elapsed().as_secs_f64()))
}
