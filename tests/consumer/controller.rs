//! The helpers of `Election` fit each version of kube. `hack/consumer.sh` compiles this beside each.

use std::sync::Arc;

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, ResourceExt,
    runtime::{Controller, controller::Action},
};
use leasewarden::Election;

async fn function(_: Arc<Pod>, _: Arc<()>) -> kube::Result<Action> {
    Ok(Action::await_change())
}

fn error_policy(_: Arc<Pod>, _: &kube::Error, _: Arc<()>) -> Action {
    Action::await_change()
}

pub fn with_a_function(api: Api<Pod>, election: Election) {
    tokio::spawn(async move {
        let controller = || {
            Controller::new(api.clone(), Default::default())
                .reconcile_all_on(election.elected())
                .run(
                    election.gate(function, Action::await_change()),
                    error_policy,
                    Arc::new(()),
                )
                .for_each(|_| async {})
        };
        election.run_until_shutdown(controller).await
    });
}

pub fn with_a_closure(api: Api<Pod>, election: Election) {
    tokio::spawn(election.clone().run_until_shutdown(move || {
        let pods = api.clone();
        let closure = move |pod: Arc<Pod>, _: Arc<()>| {
            let pods = pods.clone();
            async move {
                pods.get(&pod.name_any()).await?;
                Ok(Action::await_change())
            }
        };
        Controller::new(api.clone(), Default::default())
            .reconcile_all_on(election.elected())
            .run(
                election.gate(closure, Action::await_change()),
                error_policy,
                Arc::new(()),
            )
            .for_each(|_| async {})
    }));
}
