//! The options, the server, and the rows.

use std::{
    net::TcpStream,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use clap::{Args, ValueEnum, value_parser};
use futures_util::FutureExt;
use leasewarden_harness::{LIMIT, Process, Redis, built, command, free_port, happens_within};

use super::{
    program::{Client, Program},
    turns::{self, Load, Side},
};
use crate::{
    setup::{self, REPOSITORY},
    stores::store::{Kind, Result, Store},
};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The stores, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Kind::value_variants().to_vec())]
    store: Vec<Kind>,
    /// The clients, separated by commas. bash has only one caller
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Client::value_variants().to_vec())]
    client: Vec<Client>,
    /// The numbers of callers in one process, separated by commas. Several callers get a lock each, and then share one
    #[arg(long, value_delimiter = ',', default_value = "1,10,100", value_parser = value_parser!(u16).range(1..=100))]
    callers: Vec<u16>,
    /// How long to measure a row with one caller. The other rows get at least half of that
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// How long each program runs before its first row. Default: 15 for Java, and 2 for Node.js
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u64>,
    /// Another `leasewarden` than the one that was built with this benchmark
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Another checkout, whose clients to measure
    #[arg(long, value_name = "FOLDER")]
    checkout: Option<PathBuf>,
}

const HEAD: &str = "\
Each ratio says how many times as long our lock takes: the mean, and in parentheses the median of the turns.

| store | client | callers | locks/s | bare requests/s | ratio | rival | its locks/s | ratio | 99th percentile | slowest |
|---|---|---|---|---|---|---|---|---|---|---|";

#[tokio::main]
pub(crate) async fn run(options: &Options) -> Result<()> {
    let servers = options.store.iter().copied().filter_map(Kind::server);
    setup::install(servers.chain(options.client.iter().copied().filter_map(Client::tool)))?;
    let server = existing(&options.program.clone().unwrap_or_else(|| built("leasewarden")))?;
    let checkout = existing(options.checkout.as_deref().unwrap_or(Path::new(REPOSITORY)))?;
    existing(&checkout.join("clients"))?;
    let mut clients = Vec::new();
    for &client in &options.client {
        let work = tempfile::tempdir()?;
        clients.push((client, client.prepare(&checkout, work.path())?, work));
    }

    println!("{HEAD}");
    let mut outcome = Ok(());
    for &kind in &options.store {
        let mut print = |what: &str, row: Result<String>| {
            let cells = row.unwrap_or_else(|error| {
                outcome = Err("a part has failed. Its row says why".into());
                format!("**failed**: {}", error.to_string().replace(['\n', '|'], " "))
            });
            println!("| {kind:?} | {what} | {cells} |");
        };
        let started = AssertUnwindSafe(Stage::start(kind, &server)).catch_unwind().await;
        match started.unwrap_or_else(|_| Err("it does not start; standard error has the reason".into())) {
            Ok(stage) => {
                for (client, prepared, _) in &clients {
                    stage.measure(options, *client, prepared, &mut print);
                }
            }
            Err(error) => print("the server | –", Err(error)),
        }
    }
    outcome
}

fn existing(path: &Path) -> Result<PathBuf> {
    let found = path.canonicalize();
    Ok(found.map_err(|error| format!("cannot find {}: {error}", path.display()))?)
}

/// A store, and `leasewarden serve` on it. Both end when this is dropped.
struct Stage {
    store: Store,
    url: String,
    _serve: Process,
    _store: Box<dyn std::any::Any>,
}

impl Stage {
    async fn start(kind: Kind, program: &Path) -> Result<Self> {
        let (mut store, server) = Store::start(kind).await?;
        // Redisson cannot use a Unix socket by default, and all sides must take the same way.
        if let Some(redis) = server.downcast_ref::<Redis>() {
            store.address = format!("redis://127.0.0.1:{}", redis.port);
        }
        let address = format!("127.0.0.1:{}", free_port());
        let mut serve = command(program);
        let mut serve = Process::start(
            serve
                .args(["serve", "--listen", &address])
                .args(store.arguments()),
        );
        happens_within(LIMIT, async || {
            TcpStream::connect(&address).is_ok() || !serve.is_running()
        })
        .await;
        TcpStream::connect(&address).map_err(|_| format!("`serve` does not listen: {}", serve.stderr()))?;
        Ok(Self {
            store,
            url: format!("http://{address}"),
            _serve: serve,
            _store: server,
        })
    }

    fn measure(
        &self,
        options: &Options,
        client: Client,
        prepared: &Command,
        print: &mut impl FnMut(&str, Result<String>),
    ) {
        let sides = |load: Load| {
            // Bare requests cannot wait, and bash cannot keep a connection.
            let bare = (!load.is_shared && client != Client::Bash).then_some("bare");
            [
                Some(client.call()),
                bare,
                client.rival(self.store.kind, load.is_shared),
            ]
        };
        let warm_up = Duration::from_secs(options.warm_up.unwrap_or(client.warm_up_seconds()));
        let mut running = None;
        let mut row = |load: Load| {
            // After a failure, the next row gets a new program.
            let mut program = if let Some(program) = running.take() {
                program
            } else {
                let mut program = Program::start(prepared, &self.url, &self.store.address)?;
                turns::take(&mut program, sides(Load::ALONE), Load::ALONE, (1, warm_up))?;
                program
            };
            // The first round starts threads, opens connections, and creates the locks' records. For a shared lock, the row before has done so.
            if !load.is_shared {
                turns::take(&mut program, sides(load), load, (1, Duration::ZERO))?;
            }
            let time = Duration::from_secs(options.seconds) / u32::from(load.callers.min(2));
            let measured = turns::take(&mut program, sides(load), load, (2, time))?;
            running = Some(program);
            cells(measured, sides(load)[2], load)
        };
        for &callers in &options.callers {
            let mut rows = vec![(false, callers.to_string())];
            match (callers, client) {
                (1, _) => {}
                (_, Client::Bash) => continue,
                _ => rows.push((true, format!("{callers} on one lock"))),
            }
            for (is_shared, what) in rows {
                print(&format!("{client:?} | {what}"), row(Load { callers, is_shared }));
            }
        }
    }
}

fn cells([ours, bare, rival]: [Option<Side>; 3], rival_name: Option<&str>, load: Load) -> Result<String> {
    let ours = ours.ok_or("our client has had no turn")?;
    let [bare, rival] = [bare, rival].map(|side| match side {
        Some(side) => {
            let (mean, median) = ours.ratios(&side);
            format!("{:.0} | {mean:.2} ({median:.2})", side.per_second())
        }
        None => "– | –".to_owned(),
    });
    // With several callers, these times would only show the length of the queue.
    let calls = match ours.calls().filter(|_| load.callers == 1) {
        Some(calls) => format!("{:.1} ms | {:.1} ms", 1e3 * calls.p99, 1e3 * calls.worst),
        None => "– | –".to_owned(),
    };
    let (per_second, name) = (ours.per_second(), rival_name.unwrap_or("–"));
    Ok(format!("{per_second:.0} | {bare} | {name} | {rival} | {calls}"))
}
