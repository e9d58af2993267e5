//! Starts and stops the operator.

use std::{future::ready, sync::Arc};

use kube::Resource;
use prometheus_client::registry::Registry;
use tokio::task::JoinSet;

use super::{
    Args,
    context::{Context, FIELD_MANAGER},
    controller::{Controller, Controllers},
    election::Candidate,
    metrics::Metrics,
};
use crate::program::{
    http,
    observe::lease::ObservedLease,
    process::{block_on, start_log, stop_signal},
    targets,
    usage::usage,
};

/// Runs the operator until SIGTERM or SIGINT, and then shuts down gracefully.
///
/// # Errors
/// If a setting is invalid or unusable. Errors after the start are retried.
pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let args = args.checked().map_err(usage)?;
    start_log(&args.log)?;
    block_on(operate(args))
}

async fn operate(args: Args) -> anyhow::Result<()> {
    // Install the signal handlers first, so that a signal is not missed while the cluster's configuration is loaded.
    let stop = stop_signal()?;
    let config = args.cluster.config().await?;
    // Outside a Pod, the log and the Events still need a name.
    let name = std::env::var("POD_NAME").ok().filter(|name| !name.is_empty());
    let name = name.unwrap_or_else(|| FIELD_MANAGER.to_owned());
    let mut registry = Registry::with_prefix("leasewarden");
    let context = Context::new(args, config, Metrics::new(&mut registry), &name)?;
    // All tasks end when this is dropped.
    let mut tasks = JoinSet::new();
    let controllers = Arc::new(Controllers::start(context, &mut tasks));
    let (context, args) = (&controllers.context, &controllers.context.args);
    let candidate = args.leader_election.then(|| Candidate::new(&controllers, &name));
    let candidate = candidate.transpose()?.map(Arc::new);

    if let Some(address) = &args.health_probe_bind_address {
        let listener = address
            .listen("/healthz and /readyz", "--health-probe-bind-address")
            .await?;
        let (controllers, candidate) = (Arc::clone(&controllers), candidate.clone());
        let routes = http::probes(move || ready(readiness(&controllers, candidate.as_deref())));
        tasks.spawn(http::serve(listener, routes));
    }
    if let Some(address) = &args.metrics_bind_address {
        let listener = address.listen("/metrics", "--metrics-bind-address").await?;
        registry.register_collector(Box::new(Arc::clone(&controllers)));
        let routes = http::metrics(registry);
        if args.metrics_secure {
            let cert_dir = args.metrics_cert_dir.clone();
            let client = context.client.clone();
            tasks.spawn(http::serve_securely(listener, routes, cert_dir, client).await?);
        } else {
            tasks.spawn(http::serve(listener, routes));
        }
    }

    tracing::info!(
        target: targets::OPERATOR_RUN, version = env!("CARGO_PKG_VERSION"),
        server = %context.config.cluster_url,
        namespaces = if args.namespace.is_empty() { "all".to_owned() } else { args.namespace.join(", ") },
        "started"
    );

    match candidate {
        Some(candidate) => candidate.run(context, stop).await?,
        None => controllers.run(stop).await,
    }
    tasks.shutdown().await;
    tracing::info!(target: targets::OPERATOR_RUN, "stopped");
    Ok(())
}

/// The answer of `/readyz`: the role of this replica, or why it is not ready. Anybody may ask, so only the log has the API server's replies.
fn readiness(controllers: &Controllers, candidate: Option<&Candidate>) -> Result<&'static str, String> {
    let failing = controllers.context.requests.failing();
    let fails_in = |namespace: &Option<String>| {
        failing
            .iter()
            .any(|kind| kind.namespace.is_none() || kind.namespace == *namespace)
    };
    // One namespace that refuses the operator, or is gone, must not stop a rollout. The log and the metrics report it.
    let serves_a_namespace = |controller: &Arc<Controller>| {
        if controller.namespace.is_some() {
            return !fails_in(&controller.namespace);
        }
        let is_served = |lease: &ObservedLease| !lease.is_hidden && !fails_in(&lease.meta().namespace);
        controller.leases.locks.find(is_served).is_some()
    };
    if !failing.is_empty() && !controllers.all.iter().any(serves_a_namespace) {
        let problems = failing.iter().map(|kind| format!("cannot {kind}. See the log"));
        return Err(Vec::from_iter(problems).join("\n"));
    }
    let is_waiting =
        |controller: &Arc<Controller>| !controller.has_synced() && !fails_in(&controller.namespace);
    if controllers.all.iter().any(is_waiting) {
        return Err("waiting for the lists of Leases and ChangeStreamLeaders".to_owned());
    }
    if let Some(problem) = candidate.and_then(|candidate| candidate.coordinator.why_unready()) {
        return Err(problem);
    }
    Ok(if controllers.are_writing() {
        "this replica writes the statuses"
    } else {
        "standing by"
    })
}
