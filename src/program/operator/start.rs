//! Starts and stops the operator.

use std::{
    collections::BTreeSet,
    future::ready,
    sync::{Arc, Mutex},
};

use futures_util::{FutureExt, future::join_all};
use kube::Resource;
use tokio::task::JoinSet;

use super::{
    Args,
    collector::StreamMetrics,
    context::{Context, FIELD_MANAGER},
    controller::{Controller, StopSignal},
    election::{Candidate, elect},
    events::Events,
    limiter::Limiter,
    metrics::Metrics,
    opt_in::Offer,
    pod_lists::PodLists,
    requests::Requests,
};
use crate::program::{
    http,
    observe::{connection::Connection, lease::ObservedLease},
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
    let config = args.cluster.clone().config().await?;
    // Outside a Pod, the log and the Events still need a name.
    let name = std::env::var("POD_NAME").ok().filter(|name| !name.is_empty());
    let name = name.unwrap_or_else(|| FIELD_MANAGER.to_owned());
    let requests = Arc::<Requests>::default();
    let connection = Connection::new(config.clone())?;
    let client = requests.client(&connection);
    let context = Arc::new(Context {
        events: args.events.then(|| Events::new(client.clone(), &name)),
        client,
        optional_client: requests.optional_client(&connection),
        offer: Offer::new(&args, &requests, &connection),
        started: connection.now(),
        config,
        connection,
        pod_lists: PodLists::default(),
        limiter: Mutex::new(Limiter::new(args.status_writes_per_second)),
        requests: Arc::clone(&requests),
        metrics: Metrics::default(),
        args,
    });
    let args = &context.args;
    let candidate = args.leader_election.then(|| Candidate::new(&context, &name));
    let candidate = candidate.transpose()?.map(Arc::new);
    // Remove duplicates, because a namespace that is given twice would have each of its metrics twice.
    let namespaces: BTreeSet<_> = match args.namespace.as_slice() {
        [] => [None].into(),
        some => some.iter().cloned().map(Some).collect(),
    };
    // All tasks end when this is dropped.
    let mut tasks = JoinSet::new();
    let controllers = namespaces.into_iter().map(|namespace| {
        let (controller, writers) = Controller::new(Arc::clone(&context), namespace);
        let controller = Arc::new(controller);
        let watching = Arc::clone(&controller);
        tasks.spawn(async move { watching.watch(writers).await });
        controller
    });
    let controllers: Arc<[_]> = controllers.collect();

    if let Some(address) = &args.health_probe_bind_address {
        let listener = address
            .listen("/healthz and /readyz", "--health-probe-bind-address")
            .await?;
        let requests = Arc::clone(&requests);
        let controllers = Arc::clone(&controllers);
        let candidate = candidate.clone();
        tasks.spawn(http::serve(
            listener,
            http::probes(move || ready(readiness(&requests, &controllers, candidate.as_deref()))),
        ));
    }
    if let Some(address) = &args.metrics_bind_address {
        let listener = address.listen("/metrics", "--metrics-bind-address").await?;
        let streams = StreamMetrics {
            context: Arc::clone(&context),
            controllers: Arc::clone(&controllers),
        };
        let routes = http::metrics(context.metrics.registry(&requests, streams));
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

    let stop = stop.boxed().shared();
    let write =
        |stop: StopSignal| join_all(controllers.iter().map(|controller| controller.run(stop.clone())));
    if let Some(candidate) = &candidate {
        elect(&context, candidate, stop, write).await;
    } else {
        write(stop).await;
    }
    tasks.shutdown().await;
    tracing::info!(target: targets::OPERATOR_RUN, "stopped");
    Ok(())
}

/// The answer of `/readyz`: the role of this replica, or why it is not ready. Anybody may ask, so only the log has the API server's replies.
fn readiness(
    requests: &Requests,
    controllers: &[Arc<Controller>],
    candidate: Option<&Candidate>,
) -> Result<&'static str, String> {
    let failing = requests.failing();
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
    if !failing.is_empty() && !controllers.iter().any(serves_a_namespace) {
        let problems: Vec<_> = failing
            .iter()
            .map(|kind| format!("cannot {kind}. See the log"))
            .collect();
        return Err(problems.join("\n"));
    }
    if !controllers
        .iter()
        .all(|controller| controller.has_synced() || fails_in(&controller.namespace))
    {
        return Err("waiting for the lists of Leases and ChangeStreamLeaders".to_owned());
    }
    if let Some(problem) = candidate.and_then(|candidate| candidate.permissions.problem()) {
        return Err(problem);
    }
    let is_writing = controllers.iter().any(|controller| controller.is_writing());
    Ok(if is_writing {
        "this replica writes the statuses"
    } else {
        "standing by"
    })
}
