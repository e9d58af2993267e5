//! `leasewarden serve`: locks over HTTP, for programs in any language.
//!
//! | file | what it does |
//! |---|---|
//! | `lead` | **keeps a lock renewed while a caller's connection is open** |
//! | `locks` | acquires, renews, releases and reads a lock |
//! | `leader` | tells probes and other Pods who leads |
//! | `held`, `expiring` | remember the locks that callers hold, until they expire |
//! | `label` | labels the Pod while one of its programs leads |
//! | `json`, `problem`, `openapi` | bodies, errors, and the description of the interface |
//! | `guard` | the limits and the bearer token |

mod expiring;
mod guard;
mod held;
mod json;
mod label;
mod lead;
mod leader;
mod locks;
mod openapi;
mod problem;

use std::{
    collections::HashSet,
    error::Error,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{Router, middleware::from_fn_with_state};
use axum_server::Control;
use prometheus_client::registry::Registry;
use tokio::{sync::Semaphore, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    expiring::Expiring, guard::Guard, held::Held, label::Pod, leader::Leader, openapi::Api, problem::Problem,
};
use crate::{
    LeaderElector, LockService, StreamName,
    program::{
        cli::serve::Args,
        http::{StandbysMetric, metrics, probes},
        process::{block_on_threads, start_log, stop_signal},
        targets,
    },
};

/// How many callers may lead or wait at the same time.
const CALLERS: usize = 1000;

/// How long a stop waits until the callers have finished their work. Kubernetes kills a Pod after 30 s.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// How long it then waits for the last replies, and for the Pod's label.
const END_LIMIT: Duration = Duration::from_secs(3);

/// The state that all requests share.
struct App {
    locks: Arc<dyn LockService>,
    elector: LeaderElector,
    held: Held,
    /// The streams and instance ids of the locks that `lead` holds.
    led: Mutex<HashSet<(StreamName, String)>>,
    /// Whether all callers run on this machine.
    is_local: bool,
    /// The last known leader of each stream.
    leaders: Mutex<Expiring<Leader>>,
    callers: Arc<Semaphore>,
    leads: TaskTracker,
    stop: CancellationToken,
}

impl App {
    fn new(locks: Arc<dyn LockService>, is_local: bool) -> Self {
        Self {
            elector: LeaderElector::new(locks.clone()).obeying_claims(),
            locks,
            held: Held::default(),
            led: Mutex::default(),
            is_local,
            leaders: Mutex::default(),
            callers: Arc::new(Semaphore::new(CALLERS)),
            leads: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    fn led(&self) -> MutexGuard<'_, HashSet<(StreamName, String)>> {
        self.led.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn run(args: Args) -> Result<(), Box<dyn Error>> {
    if args.token_file.is_none() && !args.listen.is_local() {
        return Err(format!(
            "anybody who can connect to {} could take your locks. Add --token-file, or listen on 127.0.0.1 only",
            args.listen
        )
        .into());
    }
    start_log(&args.log)?;
    block_on_threads(serve(args))
}

/// Serves until a signal stops it. Then it takes no new locks, and ends when the callers have given back theirs.
async fn serve(args: Args) -> Result<(), Box<dyn Error>> {
    let stop = stop_signal()?;
    let pod = if args.label_leader {
        Some(Pod::of_this_process(args.store.locks.cluster.clone()).await?)
    } else {
        None
    };
    let app = Arc::new(App::new(args.store.connect().await?, args.listen.is_local()));
    if args.spread {
        app.elector.spread(false);
    }
    let (control, ended) = (Control::new(), CancellationToken::new());
    let guard = Guard::new(args.token_file)?;
    let serving = args.listen.serve(routes(&app, guard), control.clone()).await?;
    let labelling = pod.map(|pod| tokio::spawn(pod.label(app.held.clone(), ended.clone())));

    stop.await;
    app.elector.leave(END_LIMIT).await;
    app.stop.cancel();
    app.leads.close();
    let released = async {
        app.leads.wait().await;
        app.held.all_released().await;
    };
    let has_released = timeout(STOP_LIMIT, released).await.is_ok();
    ended.cancel();
    if let Some(labelling) = labelling {
        let _ = timeout(END_LIMIT, labelling).await;
    }
    if !has_released {
        tracing::warn!(
            target: targets::SERVE, "stopping, although some clients have not released their locks. Other instances can take over when these locks expire"
        );
        // Exit at once. Closing the connections one by one would release the locks while the callers still work.
        std::process::exit(0);
    }
    control.graceful_shutdown(Some(END_LIMIT));
    serving.await?;
    tracing::info!(target: targets::SERVE, "stopped");
    Ok(())
}

fn routes(app: &Arc<App>, guard: Guard) -> Router {
    let mut registry = Registry::with_prefix("leasewarden");
    guard.register(&mut registry);
    registry.register_collector(Box::new(app.held.clone()));
    registry.register_collector(Box::new(StandbysMetric(app.elector.replica.clone())));
    let stop = app.stop.clone();
    let state = move || {
        if stop.is_cancelled() {
            Err("stopping".to_owned())
        } else {
            Ok("serving")
        }
    };
    Api::new()
        .get("/v1/streams/{stream}", "Read the lock of a stream", locks::read)
        .post(
            "/v1/streams/{stream}/lead",
            "Wait until you lead the stream, and lead it until you close the connection",
            lead::lead,
        )
        .post(
            "/v1/streams/{stream}/acquire",
            "Take the lock, if it is free, expired or already yours",
            locks::acquire,
        )
        .post("/v1/streams/{stream}/renew", "Extend your lock", locks::renew)
        .post(
            "/v1/streams/{stream}/release",
            "Release the lock, if it is yours",
            locks::release,
        )
        .get(
            "/leader/{stream}",
            "Who leads the stream. The answer may be up to 15 seconds old if the API server does not respond",
            leader::leader,
        )
        .get(
            "/is-leader/{stream}",
            "Whether a client of this server leads the stream",
            leader::is_leader,
        )
        .router(Arc::clone(app))
        .merge(metrics(registry))
        .layer(from_fn_with_state(Arc::new(guard), guard::check))
        .merge(probes(state))
        .fallback(|| async { Problem::not_found() })
        .method_not_allowed_fallback(|| async { Problem::wrong_method() })
}
