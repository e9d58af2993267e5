//! Runs the controller under an `Election` with the default settings, as in `examples/controller.rs`. It prints what happens in the
//! format of `leasewarden_harness::electors`.

use std::{io::Read as _, path::PathBuf, sync::Arc};

use clap::Args;
use futures_util::StreamExt as _;
use kube::{
    config::{KubeConfigOptions, Kubeconfig},
    runtime::controller::Action,
};
use leasewarden::{LeaderElector, LeaseLockService};
use leasewarden_harness::now;
use serde_json::json;

use super::reconciler::{Print, control, reconcile};
use crate::Error;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The kubeconfig
    #[arg(long)]
    kubeconfig: PathBuf,
    /// The namespace of the Lease
    #[arg(long)]
    namespace: String,
    /// The name of the Lease
    #[arg(long)]
    lease: String,
    /// The holder's name
    #[arg(long)]
    id: String,
    /// The number N of objects in the namespace objects-N
    #[arg(long)]
    objects: usize,
}

#[tokio::main]
pub(crate) async fn run(options: Options) -> Result<(), Error> {
    // When the standard input is closed, the benchmark is gone.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(3);
    });
    let kubeconfig = Kubeconfig::read_from(&options.kubeconfig)?;
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    let client = kube::Client::try_from(config.clone())?;
    let locks = LeaseLockService::builder(config)
        .namespace(options.namespace)
        .build()?;
    let election = LeaderElector::new(locks)
        .name(&options.id)?
        .campaign(&options.lease)?;

    let print: Print =
        Arc::new(move |event| println!("{}", json!({"at": now(), "event": event, "id": options.id})));
    // Not inside the controller, whose backoff would delay this too.
    let announce = Arc::clone(&print);
    tokio::spawn(election.elected().map(move |()| announce("elected")).count());
    let running = election.clone().run_until_shutdown(move || {
        let elected = election.elected();
        let gate = election.gate(reconcile, Action::await_change());
        control(client.clone(), options.objects, elected, gate, Arc::clone(&print))
    });
    // As for the rivals, the controller is a task.
    Ok(tokio::spawn(running).await??)
}
