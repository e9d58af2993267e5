//! Runs the controller of `make bench ARGS=controller` as the work of a library.

#[path = "../../bench/src/controller/reconciler.rs"]
mod reconciler;

use std::{process::exit, sync::Arc};

use futures_util::stream;
use kube::{Client, Config, config::Kubeconfig, runtime::controller::Action};

use crate::{Error, Options, Work, print};

/// Starts the controller. It reconciles while `work` runs. The program exits if it ends.
pub(crate) fn start(options: &Options, objects: usize, work: &Work) -> Result<(), Error> {
    let kubeconfig = Kubeconfig::read_from(&options.kubeconfig)?;
    let (id, is_running) = (work.id.clone(), Arc::clone(&work.is_running));
    let elected = stream::unfold(Arc::clone(&work.begun), |begun| async {
        begun.notified().await;
        Some(((), begun))
    });
    let gate = move |object, print| {
        let is_running = Arc::clone(&is_running);
        async move {
            let is_running = is_running.read().await;
            if *is_running {
                reconciler::reconcile(object, print).await
            } else {
                Ok(Action::await_change())
            }
        }
    };
    let control = async move {
        let client =
            Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?)?;
        let print = Arc::new(move |event: &str| print(event, &id, ""));
        reconciler::control(client, objects, elected, gate, print).await;
        Ok::<_, Error>(())
    };
    // The program's own runtime has one thread. The controller gets one for each processor, as that of Leasewarden does.
    let runtime = tokio::runtime::Runtime::new()?;
    std::thread::spawn(move || {
        eprintln!(
            "the controller has ended: {:?}",
            runtime.block_on(runtime.spawn(control))
        );
        exit(1);
    });
    Ok(())
}
