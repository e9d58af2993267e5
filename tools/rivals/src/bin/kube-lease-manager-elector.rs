//! kube-lease-manager in the "fully automated" way of its documentation. Its grace period is the default, 5 s, so a leader renews
//! every 10 s.

use clap::Parser;
use kube::{Client, Config, config::Kubeconfig};
use kube_lease_manager::LeaseManagerBuilder;
use leasewarden_rivals::{Error, Options, TTL_SECONDS, run};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let options = Options::parse();
    let kubeconfig = Kubeconfig::read_from(&options.kubeconfig)?;
    let client = Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?)?;
    run(&options, |mut work, stop| {
        let manager = LeaseManagerBuilder::new(client.clone(), &work.lease)
            .with_namespace(&options.namespace)
            .with_identity(&options.id)
            .with_duration(TTL_SECONDS);
        async move {
            let (mut leads, task) = manager.build().await?.watch().await;
            while let Some(changed) = stop.run_until_cancelled(leads.changed()).await {
                changed?;
                let is_leader = *leads.borrow_and_update();
                work.set_running(is_leader).await;
            }
            work.set_running(false).await;
            // Without a receiver, the task releases the Lease and ends.
            drop(leads);
            task.await??;
            Ok(())
        }
    })
    .await
}
