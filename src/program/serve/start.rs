//! Starts the server, and stops it without releasing a lock under a caller's work.

use std::{error::Error, sync::Arc, time::Duration};

use axum_server::Control;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{app::App, guard::Guard, label::Pod, routes::routes};
use crate::program::{
    cli::serve::Args,
    process::{block_on_threads, start_log, stop_signal},
    targets,
    usage::usage,
};

/// How long a stop waits until the callers have finished their work. Kubernetes kills a Pod after 30 s.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// How long it then waits for the last replies, and for the Pod's label.
const END_LIMIT: Duration = Duration::from_secs(3);

pub(crate) fn run(args: Args) -> Result<(), Box<dyn Error>> {
    if args.token_file.is_none() && !args.listen.is_local() {
        return Err(usage(format!(
            "anybody who can connect to {} could take your locks. Add --token-file, or listen on 127.0.0.1 only",
            args.listen
        )));
    }
    start_log(&args.log)?;
    block_on_threads(serve(args))
}

/// Serves until a signal stops it. Then it takes no new locks, and ends when the callers have given back theirs.
async fn serve(args: Args) -> Result<(), Box<dyn Error>> {
    let stop = stop_signal()?;
    let guard = Guard::new(args.token_file).map_err(usage)?;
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
    let serving = args.listen.serve(routes(&app, guard), control.clone()).await?;
    let labelling =
        pod.map(|pod| tokio::spawn(pod.label(app.held.clone(), args.store.locks.exact_name, ended.clone())));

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
