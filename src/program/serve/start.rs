//! Starts and stops the server. A shutdown never releases a lock while its client may still work.

use std::{sync::Arc, time::Duration};

use axum_server::Control;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::{select, time::sleep};

use super::{Args, app::App, guard::Guard, routes::routes, shutdown::STEP_TIMEOUT};
use crate::{
    StreamName,
    program::{
        http::serve_metrics_and_probes,
        label::Labeler,
        process::{block_on_threads, start_log, stop_signal},
        readiness::Readiness,
        targets,
        usage::usage,
    },
};

/// Signals within this time count as one. `timeout`, npm and other wrappers forward a signal that the whole process group has
/// already received.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(100);
/// The limit of open files to ask for. Each client has a second connection, and keeps both for some seconds after its lock.
const OPEN_FILES: u64 = 16_384;

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    if args.token_file.is_none() && !args.listen.is_local() {
        return Err(usage(format!(
            "anybody who can connect to {} could take your locks. Add --token-file, or listen on 127.0.0.1 only",
            args.listen
        )));
    }
    start_log(&args.log)?;
    raise_file_limit();
    block_on_threads(serve(args))
}

/// Raises the soft limit of open files. With the usual 1,024, waiting clients could leave no connection for a holder's reports or a probe.
fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= OPEN_FILES) {
        return;
    }
    limit.current = Some(limit.maximum.unwrap_or(OPEN_FILES).min(OPEN_FILES));
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!(target: targets::SERVE, %error, "cannot raise the limit of open files");
    }
}

/// Serves until a signal stops it, or until its login is outdated. It ends when the clients have given back their locks.
async fn serve(args: Args) -> anyhow::Result<()> {
    let stop = stop_signal()?;
    let guard = Guard::new(args.token_file).map_err(usage)?;
    let labeler = if args.label_leader {
        Some(Labeler::new(&args.store, None).await?)
    } else {
        None
    };
    let locks = args.store.connect().await?;
    let may_label = labeler.as_ref().map_or_default(Labeler::check_permissions);
    let readiness = Readiness::start(&*locks, None, may_label.clone());
    let app = Arc::new(App::new(locks, args.listen.is_local(), may_label));
    if args.spread {
        app.elector.spread(false);
    }
    let control = Control::new();
    let routes = routes(&app, guard, readiness);
    let serving = args.listen.serve(routes.all, control.clone()).await?;
    // Open the probes' port after the clients' address, so that a sidecar's startup probe passes only when clients can connect.
    if let Some(address) = &args.metrics_bind_address {
        serve_metrics_and_probes(address, routes.metrics_and_probes).await?;
    }
    let held = app.held.clone();
    let labels = labeler.map(|labeler| labeler.start(held.changes(), move || held.leads()));

    // The stream need not exist, because only the login matters.
    let any_stream = StreamName::new("leasewarden")?;
    let failure = select! {
        () = stop => None,
        error = args.store.outdated(&*app.locks, &any_stream) => Some(error),
    };
    if let Some(error) = &failure {
        tracing::error!(target: targets::SERVE, "stopping, because {error}");
    }
    let has_released = app.shut_down(second_signal()).await;
    if let Some(labels) = labels {
        labels.stop().await;
    }
    control.graceful_shutdown(Some(STEP_TIMEOUT));
    let served = serving.await;
    if !has_released {
        tracing::warn!(
            target: targets::SERVE, "stopping, although some clients have not released their locks. Other instances can take over when these locks expire"
        );
        // Exit without returning. A return would drop the leaderships, and so release the locks while the clients may still work.
        std::process::exit(failure.is_some().into());
    }
    served?;
    tracing::info!(target: targets::SERVE, "stopped");
    failure.map_or(Ok(()), |error| Err(error.into()))
}

async fn second_signal() {
    sleep(SIGNAL_DEBOUNCE).await;
    match stop_signal() {
        Ok(signal) => signal.await,
        // Not expected: only the first call of `stop_signal` installs handlers, and that call has succeeded.
        Err(_) => std::future::pending().await,
    }
}
