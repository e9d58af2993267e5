//! The processes that are a `leasewarden serve`. Their work is done by [clients](crate::client).

use std::{
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, Stdio},
};

use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;

use crate::{
    Error,
    node::{Locks, Options},
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Server {
    /// This version. The soak's own binary contains it, so it cannot be out of date.
    Current,
    /// The program of the previous release, as in a rolling update.
    Released(PathBuf),
}

/// Finds the program of the previous release, and builds it if necessary.
pub(crate) async fn released() -> Result<PathBuf, Error> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/released.sh");
    let mut script = tokio::process::Command::new(script);
    script.args(["program", "leasewarden"]);
    let found = script.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let found = found.wait_with_output().await?;
    if !found.status.success() {
        return Err("hack/released.sh cannot provide the previous release".into());
    }
    Ok(String::from_utf8(found.stdout)?.trim_end().into())
}

/// Each process has its own, because one that was killed leaves it behind.
pub(crate) fn socket(options: &Options) -> PathBuf {
    options.folder.join(format!("{}.sock", options.seed))
}

/// Whether it listens. It handles SIGTERM by then.
pub(crate) async fn is_serving(options: &Options) -> bool {
    UnixStream::connect(socket(options)).await.is_ok()
}

/// Replaces this process with `server`, which then ends with the driver too. Returns only if that fails.
pub(crate) fn serve(server: &Server, options: &Options) -> Error {
    let mut serve = match server {
        Server::Current => Command::new("/proc/self/exe"),
        Server::Released(program) => Command::new(program),
    };
    serve.args(["serve", "--log=off", "--spread"]);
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
