//! A service with several streams, each led by one of its replicas. `make demo` runs three replicas, stops one, kills
//! another, and starts a fourth, which gets its share of the streams. Then it lets a leader hang.
//!
//! ```text
//! POD_NAME=w1 worker PLACE HOST:PORT orders payments
//! ```
//!
//! The locks are at `PLACE`: in a Kubernetes namespace, in a file, or in Redis.
//!
//! Its work is to count: it reads a stream's last number from the store at `HOST:PORT`, and writes the next one. Two leaders at
//! once would write the same number. The store refuses a token that is lower than one it has seen (`tools/demo/src/store.rs`).

use std::{io, sync::Arc, time::Duration};

use leasewarden::{
    DeploymentMode, FencingToken, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService,
    LockService, Ttl, cluster,
    election::CoordinatorError,
    stores::{RedisLockService, SqliteLockService},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::sleep,
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let mut arguments = std::env::args().skip(1);
    let (Some(place), Some(store)) = (arguments.next(), arguments.next()) else {
        anyhow::bail!("usage: worker PLACE HOST:PORT STREAM...");
    };
    let elector = LeaderElector::new(locks(&place).await?)
        .ttl(Ttl::from_secs(5)?)
        .watchdog(Duration::from_secs(4))?;
    let coordinator = LeaderElectionCoordinator::new(elector).spread();
    let add_streams = async {
        for stream in arguments {
            let store = store.clone();
            coordinator.register(&stream, DeploymentMode::SingleLeader, move |leadership| {
                work(leadership, store.clone())
            })?;
            match coordinator.start(&stream) {
                Err(CoordinatorError::ShutDown) => break,
                started => started?,
            }
            // Leaves the next stream to the other replicas, so that the demo does not have to wait for the first moves.
            sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    };
    tokio::try_join!(coordinator.run_until_shutdown(), add_streams)?;
    Ok(())
}

async fn work(leadership: Leadership, store: String) {
    if let Err(error) = count(&leadership, &store).await {
        tracing::warn!(%error, "stopped counting {}", leadership.stream());
        leadership.fail(format!("could not count: {}", error.kind()));
    }
}

async fn locks(place: &str) -> anyhow::Result<Arc<dyn LockService>> {
    Ok(if place.starts_with("redis") && place.contains("://") {
        Arc::new(RedisLockService::new(place)?)
    } else if place.contains('/') {
        Arc::new(SqliteLockService::open(place)?)
    } else {
        Arc::new(
            LeaseLockService::builder(cluster::config().await?)
                .namespace(place)
                .build()?,
        )
    })
}

/// Counts until it is asked to stop. If leadership is lost, or if this hangs, the coordinator drops it.
async fn count(leadership: &Leadership, store: &str) -> io::Result<()> {
    let mut store = BufReader::new(TcpStream::connect(store).await?);
    let token = leadership.token().map_or(0, FencingToken::get);
    let who = format!("{} {} {token}", leadership.stream(), leadership.instance());
    let mut last = ask(&mut store, &format!("READ {who}")).await?;
    while !leadership.is_stop_requested() {
        sleep(Duration::from_millis(20)).await; // the work
        last = ask(&mut store, &format!("WRITE {who} {}", last + 1)).await?;
        leadership.progress();
    }
    Ok(())
}

/// Sends a line. The store answers with the stream's last number, or with the reason for a refusal.
async fn ask(store: &mut BufReader<TcpStream>, request: &str) -> io::Result<u64> {
    store.write_all(format!("{request}\n").as_bytes()).await?;
    let mut reply = String::new();
    store.read_line(&mut reply).await?;
    reply.trim_end().parse().map_err(|_| io::Error::other(reply))
}
