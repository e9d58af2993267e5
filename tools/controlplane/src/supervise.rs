//! The supervisor: a separate process that starts the control plane, and stops it when the test run has ended. It notices that
//! by its standard input. This is a pipe that the kernel closes when the test run ends, even if it was killed.
//!
//! The supervisor has a session of its own, so Ctrl-C in the terminal ends only the test run. A parent-death signal would not
//! work instead of the pipe. The kernel sends it when the *thread* ends that started the child, and threads of tests end early.

use std::io::{BufRead as _, Write as _};
use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

use crate::cluster::Cluster;
use crate::protocol::{FINGERPRINT, Reply, Request};
use crate::report::chain;

/// Runs the supervisor. Only the hidden subcommand of `controlplane` calls this.
#[doc(hidden)]
pub fn main() -> ExitCode {
    // This fails only if a shell has made this process the leader of a process group. Then it needs no other session.
    let _ = rustix::process::setsid();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failure(&error),
    };
    let result = runtime.block_on(supervise());
    // Do not wait for the thread that reads the input, because it may be blocked.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure(&error),
    }
}

fn failure(error: &dyn std::error::Error) -> ExitCode {
    say(&Reply::Failed { reason: chain(error) });
    ExitCode::FAILURE
}

async fn supervise() -> std::io::Result<()> {
    say(&Reply::Hello {
        fingerprint: FINGERPRINT,
    });
    let mut run = Run::listen()?;
    let Some(Request::Start(spec)) = run.next().await else {
        return Ok(());
    };

    let folder = tempfile::Builder::new()
        .prefix("leasewarden-controlplane-")
        .tempdir()?
        .keep();
    let mut cluster = Cluster::new(spec, folder.clone());
    let mut over = run.over.clone();
    let started = tokio::select! {
        started = cluster.start() => Some(started),
        _ = over.wait_for(|over| *over) => None,
    };
    let mut reply = None;
    let mut keep_folder = false;
    match started {
        None => {
            cluster.stop().await;
        }
        Some(Err(error)) => {
            cluster.stop().await;
            keep_folder = true;
            let logs = cluster.logs();
            reply = Some(Reply::Failed {
                reason: format!("{}\nAll logs are in {}", chain(&error), logs.display()),
            });
        }
        Some(Ok(started)) => {
            say(&Reply::Started(started));
            let stop_asked = serve(&mut run, &mut cluster).await;
            let ended = cluster.stop().await;
            keep_folder = !ended.is_empty();
            if keep_folder {
                let (names, logs) = (ended.join(", "), cluster.logs());
                let reason = format!("{names} ended unexpectedly. All logs are in {}", logs.display());
                reply = Some(Reply::Failed { reason });
            } else if stop_asked {
                reply = Some(Reply::Done);
            }
        }
    }
    if !keep_folder {
        std::fs::remove_dir_all(&folder)?;
    }
    // Reply last, so that nothing is left when the caller gets the reply.
    if let Some(reply) = reply {
        say(&reply);
    }
    Ok(())
}

/// Handles requests until the test run has ended. Returns whether it sent `Stop`, and so waits for a reply.
async fn serve(run: &mut Run, cluster: &mut Cluster) -> bool {
    while let Some(request) = run.next().await {
        if matches!(request, Request::Stop) {
            return true;
        }
        let mut over = run.over.clone();
        let work = async {
            match request {
                // `Start` was handled before, and `Stop` above.
                Request::Start(_) | Request::Stop => Ok(()),
                Request::StopApiserver => cluster.end_apiserver(false).await,
                Request::KillApiserver => cluster.end_apiserver(true).await,
                Request::StartApiserver(until) => cluster.start_apiserver(until).await,
                Request::Pause(target) => cluster.pause(target).await,
                Request::Resume(target) => cluster.resume(target),
            }
        };
        let result = tokio::select! {
            result = work => result,
            _ = over.wait_for(|over| *over) => return false,
        };
        say(&match result {
            Ok(()) => Reply::Done,
            Err(error) => Reply::Failed {
                reason: chain(&error),
            },
        });
    }
    false
}

/// The connection to the test run.
struct Run {
    requests: mpsc::UnboundedReceiver<Request>,
    /// True when everything must end.
    over: watch::Receiver<bool>,
}

impl Run {
    fn listen() -> std::io::Result<Self> {
        let (request, requests) = mpsc::unbounded_channel();
        let (end, over) = watch::channel(false);
        // If you stop the supervisor, it stops the control plane.
        for kind in [
            SignalKind::terminate(),
            SignalKind::interrupt(),
            SignalKind::hangup(),
        ] {
            let (mut signal, end) = (signal(kind)?, end.clone());
            tokio::spawn(async move {
                while signal.recv().await.is_some() {
                    end.send_replace(true);
                }
            });
        }
        // This needs a thread, because reading standard input blocks and cannot be cancelled.
        std::thread::Builder::new()
            .name("requests".to_owned())
            .spawn(move || {
                for line in std::io::stdin().lock().lines() {
                    let Ok(line) = line else { break };
                    match serde_json::from_str(&line) {
                        Ok(asked) => drop(request.send(asked)),
                        Err(error) => say(&Reply::Failed {
                            reason: chain(&error),
                        }),
                    }
                }
                end.send_replace(true);
            })?;
        Ok(Self { requests, over })
    }

    /// The next request, or `None` when everything must end.
    async fn next(&mut self) -> Option<Request> {
        tokio::select! {
            biased;
            _ = self.over.wait_for(|over| *over) => None,
            request = self.requests.recv() => request,
        }
    }
}

fn say(reply: &Reply) {
    if let Ok(line) = serde_json::to_string(reply) {
        // If the test run has ended, nobody needs the reply.
        let _ = writeln!(std::io::stdout(), "{line}");
    }
}
