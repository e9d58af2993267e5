//! A replica of version 0.1.0. The process is its `leasewarden serve`, and the clients that do the work are tasks of the driver.
//!
//! It knows nothing of notes: it races for each free lock, and no claim stops it.

use std::{
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use leasewarden::FencingToken;
use leasewarden_harness::now;
use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::UnixStream,
    sync::oneshot,
    task::JoinSet,
    time::sleep,
};

use crate::{
    Error,
    node::{Locks, Options},
    store::Client,
    streams::{Group, Streams},
    work::{Line, Next, Work},
};

/// Finds the program, and builds it if necessary.
pub(crate) async fn program() -> Result<PathBuf, Error> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/released.sh");
    let mut script = tokio::process::Command::new(script);
    script.args(["program", "0.1.0"]);
    let found = script.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let found = found.wait_with_output().await?;
    if !found.status.success() {
        return Err("hack/released.sh cannot provide version 0.1.0".into());
    }
    Ok(String::from_utf8(found.stdout)?.trim_end().into())
}

/// Each process has its own, because one that was killed leaves it behind.
fn socket(options: &Options) -> PathBuf {
    options.folder.join(format!("{}.sock", options.seed))
}

/// Whether it listens. It handles SIGTERM by then.
pub(crate) async fn is_serving(options: &Options) -> bool {
    UnixStream::connect(socket(options)).await.is_ok()
}

/// Replaces this process with `program`, which then ends with the driver too. Returns only if that fails.
pub(crate) fn serve(program: &Path, options: &Options) -> Error {
    let mut serve = Command::new(program);
    serve.args(["serve", "--log=off"]);
    serve.arg(format!("--listen=unix:{}", socket(options).display()));
    match &options.locks {
        Locks::Leases {
            kubeconfig,
            namespace,
        } => serve
            .args(["--namespace", namespace, "--kubeconfig"])
            .arg(kubeconfig),
        Locks::At(url) => serve.args(["--store", url]),
    };
    serve.env_clear().env("POD_NAME", &options.name).exec().into()
}

/// Runs the clients until the future is dropped.
pub(crate) async fn clients(options: Options, report: Arc<dyn Fn(&Line) + Send + Sync>) -> Result<(), Error> {
    let store = Arc::new(Client::connect(&options.store, &options.name).await?);
    let mut random = fastrand::Rng::with_seed(options.seed);
    // With a few plain streams, the versions also hand over to each other often.
    let Streams { plain, spread } = options.streams;
    let plain = plain.min(spread);
    let mut clients = JoinSet::new();
    for stream in (Streams { plain, spread }).names(&[Group::Plain, Group::Mixed]) {
        let mut work = Work {
            stream,
            store: Arc::clone(&store),
            report: Arc::clone(&report),
            random: random.fork(),
        };
        let options = options.clone();
        clients.spawn(async move {
            loop {
                // It fails while the server starts. If it never works, the run fails because the release has led too little.
                let _ = lead(&mut work, &options).await;
                sleep(Duration::from_millis(20)).await;
                work.stay_away().await;
            }
        });
    }
    clients.join_all().await;
    Ok(())
}

/// The lines of `POST /v1/streams/STREAM/lead` that matter here.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Reply {
    Leading { token: i64, sent_ms: u64, valid_ms: u64 },
    Ended,
}

/// Waits to lead, and works for a random time. Closing the connection releases the lock.
async fn lead(work: &mut Work, options: &Options) -> Result<(), Error> {
    let mut connection = UnixStream::connect(socket(options)).await?;
    let body = format!(r#"{{"ttl_ms":{}}}"#, options.ttl * 1000);
    let request = format!(
        "POST /v1/streams/{}/lead HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        work.stream,
        body.len()
    );
    let asked = now();
    connection.write_all(request.as_bytes()).await?;
    let mut lines = BufReader::new(connection).lines();
    let valid_until = AtomicU64::new(0);
    let (elect, elected) = oneshot::channel();
    let reading = async {
        let mut elect = Some(elect);
        while let Ok(Some(line)) = lines.next_line().await {
            match serde_json::from_str(&line) {
                Ok(Reply::Leading {
                    token,
                    sent_ms,
                    valid_ms,
                }) => {
                    valid_until.store(asked + (sent_ms + valid_ms) * 1_000_000, Relaxed);
                    elect.take().map(|elect| elect.send(token));
                }
                Ok(Reply::Ended) => break,
                // A header, the size of a chunk, or `waiting`.
                Err(_) => {}
            }
        }
        valid_until.store(0, Relaxed);
    };
    let mut working = std::pin::pin!(async {
        let token = FencingToken::new(elected.await?).ok_or("not a token")?;
        let end = work.end_of_term(options.term_ms);
        let is_valid = || now() < valid_until.load(Relaxed);
        work.run(token, is_valid, || Next::hand_over_if(now() >= end))
            .await;
        Ok(())
    });
    tokio::select! {
        biased;
        () = reading => working.await,
        done = &mut working => done,
    }
}
