use std::{env, net::SocketAddr, sync::Arc, thread, time::Duration};

use anyhow::{Context, Result};
use axum::{Router, http::StatusCode, routing::get};
use leasewarden::{DeploymentMode, LeaderElectionCoordinator, LeaderElector, Leadership, LeaseLockService};
use tokio::{net::TcpListener, runtime, time::sleep};

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(env::var("RUST_LOG").unwrap_or("info".into()))
        .with_ansi(false)
        .init();
    let elector = LeaderElector::new(LeaseLockService::connect().await?)
        .watchdog(Duration::from_secs(10))?
        .crash_takeover(true);
    let coordinator = Arc::new(LeaderElectionCoordinator::new(elector));
    coordinator.register_fallible("shipping", DeploymentMode::SingleLeader, work)?;
    start_probe_server(&coordinator)?;
    Ok(coordinator.run_until_shutdown().await?)
}

async fn work(leadership: Leadership) -> Result<()> {
    let token = leadership.token().context("the lock has no fencing token")?;
    while !leadership.is_stop_requested() {
        sleep(Duration::from_secs(1)).await; // one piece of your work
        println!("shipped a parcel with fencing token {token}");
        leadership.progress();
    }
    Ok(())
}

fn start_probe_server(coordinator: &Arc<LeaderElectionCoordinator>) -> Result<()> {
    let probe = |check: fn(&LeaderElectionCoordinator) -> bool| {
        let coordinator = Arc::clone(coordinator);
        get(async move || {
            check(&coordinator)
                .then_some("ok")
                .ok_or(StatusCode::SERVICE_UNAVAILABLE)
        })
    };
    let routes = Router::new()
        .route("/livez", probe(LeaderElectionCoordinator::is_alive))
        .route("/readyz", probe(LeaderElectionCoordinator::is_ready));
    // The first address also accepts IPv4. The second is for nodes without IPv6.
    let addresses: [SocketAddr; 2] = ["[::]:8080".parse()?, "0.0.0.0:8080".parse()?];
    let listener = std::net::TcpListener::bind(&addresses[..]).context("cannot listen on port 8080")?;
    listener.set_nonblocking(true)?;
    // On the work's runtime, one slow blocking call could silence the probes.
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let server = async { axum::serve(TcpListener::from_std(listener)?, routes).await };
    thread::spawn(move || runtime.block_on(server));
    Ok(())
}
