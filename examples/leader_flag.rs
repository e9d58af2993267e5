//! A service that runs on every replica, and asks before each piece of work whether it leads. `docs/rust.md` shows this code.

use std::time::Duration;

use leasewarden::{Election, Leader, LeaderElector, LeaseLockService};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

// [flag]
#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let election = LeaderElector::new(LeaseLockService::connect().await?).campaign("billing")?;
    tokio::spawn(tick(election.clone())); // also give a clone to your HTTP handlers
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(election.resign(Duration::from_secs(25)).await?)
}

async fn tick(election: Election) {
    loop {
        election.if_leader(send_invoices).await; // a standby skips it
        let leader = election.leader().borrow().clone();
        match leader {
            Leader::ThisProcess => println!("this Pod leads"),
            Leader::Other(pod) => println!("{pod} leads"),
            Leader::Unknown => println!("no leader is known"),
        }
        sleep(Duration::from_secs(1)).await;
    }
}
// [flag]

async fn send_invoices() {
    sleep(Duration::from_secs(3)).await;
    println!("sent the invoices");
}
