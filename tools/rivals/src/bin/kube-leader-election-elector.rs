//! kube-leader-election as in its example `shared-lease.rs`, to which its README refers: it asks every 5 s, and an error changes nothing.
//! The example never ends, so the call of `step_down` is from the crate's documentation.

use std::time::Duration;

use clap::Parser;
use kube_leader_election::{LeaseLock, LeaseLockParams, LeaseLockResult};
use kube4::{Client, Config, config::Kubeconfig};
use leasewarden_rivals::{Error, Options, TTL_SECONDS, run};
use tokio::time::sleep;

const ASKS_EVERY: Duration = Duration::from_secs(5);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let options = Options::parse();
    let kubeconfig = Kubeconfig::read_from(&options.kubeconfig)?;
    let client = Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?)?;
    run(&options, |mut work, stop| {
        let params = LeaseLockParams {
            holder_id: options.id.clone(),
            lease_name: work.lease.clone(),
            lease_ttl: Duration::from_secs(TTL_SECONDS),
        };
        let lock = LeaseLock::new(client.clone(), &options.namespace, params);
        async move {
            while !stop.is_cancelled() {
                match lock.try_acquire_or_renew().await {
                    Ok(result) => {
                        _ = work
                            .set_running(matches!(result, LeaseLockResult::Acquired(_)))
                            .await
                    }
                    Err(error) => eprintln!("{error}"),
                }
                stop.run_until_cancelled(sleep(ASKS_EVERY)).await;
            }
            if work.set_running(false).await {
                lock.step_down().await?;
            }
            Ok(())
        }
    })
    .await
}
