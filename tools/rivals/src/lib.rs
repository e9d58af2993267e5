//! Shared by the programs: the options, the output and the end. All three are those of `leasewarden-elector` in `tools/bench`.
//!
//! Each library has a program of its own, so that the other one adds nothing to its memory.

#[cfg(feature = "controller")]
mod controller;

use std::{io::Read as _, path::PathBuf, process::exit, sync::Arc};

use clap::Parser;
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, RwLock},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// Why a program fails.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// Leasewarden's default TTL.
pub const TTL_SECONDS: u64 = 15;

/// Competes for Leases and prints what happens
#[derive(Debug, Parser)]
pub struct Options {
    /// The kubeconfig
    #[arg(long)]
    pub kubeconfig: PathBuf,
    /// The namespace of the Leases
    #[arg(long)]
    pub namespace: String,
    /// The names of the Leases, separated by commas
    #[arg(long, value_delimiter = ',', required = true)]
    pub lease: Vec<String>,
    /// The holder's name
    #[arg(long)]
    pub id: String,
    /// As the work, run a controller for the N objects of the namespace objects-N
    #[cfg_attr(feature = "controller", arg(long, value_name = "N"))]
    #[cfg_attr(not(feature = "controller"), arg(skip))]
    objects: Option<usize>,
}

/// The work for one Lease. It prints when it begins and ends.
#[derive(Debug)]
pub struct Work {
    /// The name of the Lease.
    pub lease: String,
    id: String,
    /// Each reconcile of a controller holds this for reading, so the work ends only when they have.
    is_running: Arc<RwLock<bool>>,
    begun: Arc<Notify>,
}

impl Work {
    /// Begins or ends the work. Returns whether it ran before.
    pub async fn set_running(&mut self, is_running: bool) -> bool {
        let ran = std::mem::replace(&mut *self.is_running.write().await, is_running);
        if is_running && !ran {
            self.begun.notify_one();
        }
        if is_running != ran {
            print(
                if is_running { "elected" } else { "ended" },
                &self.id,
                &self.lease,
            );
        }
        ran
    }
}

/// Runs `compete` for each Lease, and cancels their token on SIGTERM. Returns when all have ended, or one has failed.
pub async fn run<F>(options: &Options, compete: impl Fn(Work, CancellationToken) -> F) -> Result<(), Error>
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    // When the standard input is closed, the benchmark is gone.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        exit(3);
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = CancellationToken::new();
    let mut tasks = JoinSet::new();
    for lease in &options.lease {
        let work = Work {
            lease: lease.clone(),
            id: options.id.clone(),
            is_running: Arc::default(),
            begun: Arc::default(),
        };
        #[cfg(feature = "controller")]
        if let Some(objects) = options.objects {
            controller::start(options, objects, &work)?;
        }
        tasks.spawn(compete(work, stop.clone()));
    }
    tokio::spawn(async move {
        terminate.recv().await;
        stop.cancel();
    });
    // A controller says this itself, when its cache is full.
    if options.objects.is_none() {
        print("ready", &options.id, "");
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

fn print(event: &str, id: &str, lease: &str) {
    let now = clock_gettime(ClockId::Boottime);
    let at = now.tv_sec * 1_000_000_000 + now.tv_nsec;
    println!("{}", json!({"at": at, "event": event, "id": id, "lease": lease}));
}
