//! Starts and stops the operator. If there are several replicas, one of them writes, and the others stand by.

use std::{
    collections::{BTreeSet, HashMap},
    future::Future,
    path::PathBuf,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{FutureExt, future::join_all};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api, Client, Config,
    api::PostParams,
    runtime::events::{Recorder, Reporter},
};
use tokio::{sync::Semaphore, task::JoinSet};

use super::{
    budget::Budget,
    collector::Streams,
    context::{MANAGER, Operator, REFRESHES, Settings},
    metrics::Metrics,
    observed::{HIDDEN, shorten},
    reconcile::run,
    requests::Requests,
    scope::Scope,
};
use crate::{
    LeaderElector, LeaseLockService, Ttl,
    lease::wire::LABELS,
    pages::{self, Address},
};

/// How long a stop waits until the lock of the election is released. Kubernetes kills a Pod after 30 s.
const RELEASE_LIMIT: Duration = Duration::from_secs(15);
/// How many bytes of the Pod's name fit into an Event.
const INSTANCE_MAX: usize = 128;

/// The options of `leasewarden operator`.
#[derive(Debug)]
pub(crate) struct Options {
    /// All namespaces if empty.
    pub(crate) namespaces: Vec<String>,
    pub(crate) crash_takeover_namespaces: Vec<String>,
    pub(crate) settings: Settings,
    pub(crate) events: bool,
    pub(crate) election: Option<Election>,
    pub(crate) probes: Option<Address>,
    pub(crate) metrics: Option<Address>,
    pub(crate) secure: Option<Secure>,
    /// The Pod's name.
    pub(crate) name: String,
}

/// The Lease by which the replicas elect the one that writes.
#[derive(Debug)]
pub(crate) struct Election {
    pub(crate) namespace: String,
    pub(crate) lease_name: String,
    pub(crate) ttl: Ttl,
}

/// Metrics only over TLS, and only for authorized clients.
#[derive(Debug)]
pub(crate) struct Secure {
    /// The folder with `tls.crt` and `tls.key`. `None` for a self-signed certificate.
    pub(crate) cert_dir: Option<PathBuf>,
}

/// Runs the operator until `stop` completes, and a little longer to finish what it is doing.
///
/// # Errors
/// If a setting cannot work. After the start, the operator tries again after each error.
pub(crate) async fn run_operator(
    config: Config,
    options: Options,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Box<dyn std::error::Error>> {
    let (requests, metrics) = (Arc::<Requests>::default(), Arc::<Metrics>::default());
    let client = requests.client(config.clone())?;
    let reporter = Reporter {
        controller: MANAGER.to_owned(),
        instance: Some(shorten(&options.name, INSTANCE_MAX)),
    };
    let operator = Arc::new(Operator {
        events: options.events.then(|| Recorder::new(client.clone(), reporter)),
        client,
        budget: Mutex::new(Budget::new(options.settings.refreshes_per_second)),
        settings: options.settings,
        requests: Arc::clone(&requests),
        metrics: Arc::clone(&metrics),
        failures: Mutex::new(HashMap::new()),
        refreshes: Semaphore::new(REFRESHES),
        exits: options
            .crash_takeover_namespaces
            .into_iter()
            .map(|namespace| (namespace, Mutex::default()))
            .collect(),
    });
    // A namespace that is given twice would have each of its metrics twice.
    let namespaces: BTreeSet<_> = match options.namespaces.as_slice() {
        [] => [None].into(),
        some => some.iter().cloned().map(Some).collect(),
    };
    // All tasks end when this is dropped.
    let mut tasks = JoinSet::new();
    let scopes = namespaces.into_iter().map(|namespace| {
        let (scope, stores) = Scope::new(Arc::clone(&operator), namespace);
        let scope = Arc::new(scope);
        let watching = Arc::clone(&scope);
        tasks.spawn(async move { watching.watch(stores).await });
        scope
    });
    let scopes: Arc<[_]> = scopes.collect();

    if let Some(address) = &options.probes {
        let listener = address
            .listen("/healthz and /readyz", "--health-probe-bind-address")
            .await?;
        let (requests, scopes) = (Arc::clone(&requests), Arc::clone(&scopes));
        tasks.spawn(pages::serve(
            listener,
            pages::probes(move || state(&requests, &scopes)),
        ));
    }
    if let Some(address) = &options.metrics {
        let listener = address.listen("/metrics", "--metrics-bind-address").await?;
        let streams = Streams {
            requests: Arc::clone(&requests),
            scopes: Arc::clone(&scopes),
        };
        let pages = pages::metrics(metrics.registry(&requests, streams));
        match options.secure {
            None => drop(tasks.spawn(pages::serve(listener, pages))),
            Some(Secure { cert_dir }) => {
                let client = operator.client.clone();
                tasks.spawn(pages::serve_securely(listener, pages, cert_dir, client).await?);
            }
        }
    }

    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        server = %config.cluster_url,
        namespaces = if options.namespaces.is_empty() { "all".to_owned() } else { options.namespaces.join(", ") },
        "started"
    );

    let stop = stop.boxed().shared();
    let write = || join_all(scopes.iter().map(|scope| run(Arc::clone(scope), stop.clone())));
    match options.election {
        None => drop(write().await),
        Some(election) => {
            elect(
                config,
                &operator.client,
                &election,
                &options.name,
                stop.clone(),
                write,
            )
            .await?;
        }
    }
    tasks.shutdown().await;
    tracing::info!("stopped");
    Ok(())
}

/// Competes for the lock of the replicas until `stop` completes. Whenever this replica leads, it runs `write`.
async fn elect<W: Future>(
    config: Config,
    client: &Client,
    election: &Election,
    name: &str,
    stop: impl Future<Output = ()> + Clone,
    write: impl Fn() -> W,
) -> Result<(), Box<dyn std::error::Error>> {
    let Election {
        namespace,
        lease_name,
        ttl,
    } = election;
    if crate::lease::lease_name(lease_name) != *lease_name {
        return Err(
            format!("--leader-election-lease-name: {lease_name:?} cannot be the name of a Lease").into(),
        );
    }
    let locks = LeaseLockService::builder(config).namespace(namespace).build()?;
    let elector = LeaderElector::new(locks).name(name)?.ttl(*ttl);
    let mut stop = pin!(stop);
    tokio::select! {
        () = &mut stop => return Ok(()),
        () = create_hidden(client.clone(), namespace, lease_name) => {}
    }
    loop {
        let leadership = tokio::select! {
            () = &mut stop => return Ok(()),
            leadership = elector.lead(lease_name) => leadership,
        };
        // The library has logged the problem. Somebody may solve it at any time.
        let Ok(leadership) = leadership else { continue };
        tracing::info!("this replica writes the statuses now");
        let lost = leadership.run(write()).await.is_err();
        if tokio::time::timeout(RELEASE_LIMIT, leadership.release())
            .await
            .is_err()
        {
            tracing::warn!(
                "stopping before the lock is released. Another replica takes over when it has expired"
            );
        }
        if !lost {
            return Ok(());
        }
    }
}

/// Creates a free Lease that is not shown as a stream. If that fails, acquiring the lock fails too, and says why.
pub(crate) async fn create_hidden(client: Client, namespace: &str, name: &str) {
    let mut lease = Lease::default();
    lease.metadata.name = Some(name.to_owned());
    let labels = LABELS.into_iter().chain([HIDDEN]);
    lease.metadata.labels = Some(
        labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
    );
    let _ = Api::<Lease>::namespaced(client, namespace)
        .create(&PostParams::default(), &lease)
        .await;
}

/// Says what this replica does, or why it is not ready.
fn state(requests: &Requests, scopes: &[Arc<Scope>]) -> Result<&'static str, String> {
    let problems: Vec<_> = requests
        .failing()
        .into_iter()
        .map(|(_, problem)| problem)
        .collect();
    if !problems.is_empty() {
        return Err(problems.join("\n"));
    }
    let is_listed = |scope: &Arc<Scope>| scope.listed().now_or_never().is_some();
    if !scopes.iter().all(is_listed) {
        return Err("waiting for the lists of Leases and ChangeStreamLeaders".to_owned());
    }
    let is_writing = scopes.iter().any(|scope| scope.is_writing());
    Ok(if is_writing {
        "this replica writes the statuses"
    } else {
        "standing by"
    })
}
