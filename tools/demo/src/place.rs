//! Where the locks are: on a Kubernetes API server, in a file, or in Redis.

use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::{
    Result,
    cluster::{Cluster, Leaders},
    programs::{Programs, command},
};

/// A place outside Kubernetes.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Kind {
    /// In a file. It needs no server
    Local,
    /// In Redis, which the demo starts
    Redis,
}

pub(crate) enum Place<'a> {
    Cluster(&'a Cluster),
    /// The program `leasewarden`, and its option `--store`.
    Store(PathBuf, String),
}

impl<'a> Place<'a> {
    /// Starts what the workers need.
    pub(crate) async fn start(
        cluster: Option<&'a Cluster>,
        store: Option<Kind>,
        programs: &mut Programs,
    ) -> Result<Self> {
        if let Some(cluster) = cluster {
            let operator = [
                "operator",
                "--namespace",
                cluster.namespace(),
                "--leader-election=false",
                // Open no ports, because other programs on this machine may use them.
                "--metrics-bind-address=",
                "--health-probe-bind-address=",
            ];
            programs.start("operator", "leasewarden", &operator)?;
            return Ok(Self::Cluster(cluster));
        }
        let leasewarden = std::env::current_exe()?.with_file_name("leasewarden");
        let folder = programs.folder().display().to_string();
        if let Some(Kind::Redis) = store {
            let socket = format!("{folder}/redis.sock");
            let options = ["--port", "0", "--save", "", "--unixsocket", &socket];
            programs.start("redis", "redis-server", &options)?;
            programs
                .wait_until("Redis listens", || Path::new(&socket).exists().then_some(()))
                .await?;
            return Ok(Self::Store(leasewarden, format!("redis+unix://{socket}")));
        }
        Ok(Self::Store(leasewarden, format!("local:{folder}/locks.db")))
    }

    /// The first argument of a worker.
    pub(crate) fn for_worker(&self) -> &str {
        match self {
            Self::Cluster(cluster) => cluster.namespace(),
            Self::Store(_, store) => store.strip_prefix("local:").unwrap_or(store),
        }
    }

    /// The command whose output [`leaders`](Self::leaders) returns.
    pub(crate) fn command(&self) -> String {
        match self {
            Self::Cluster(_) => "kubectl get csleaders".to_owned(),
            Self::Store(_, store) => format!("leasewarden status --store {store}"),
        }
    }

    pub(crate) async fn leaders(&self) -> Result<Leaders> {
        match self {
            Self::Cluster(cluster) => cluster.leaders().await,
            Self::Store(leasewarden, store) => {
                let output = Command::from(command(leasewarden))
                    .args(["status", "--store", store])
                    .output()
                    .await?;
                if !output.status.success() {
                    return Err(String::from_utf8_lossy(&output.stderr).into());
                }
                Ok(Leaders::Status(String::from_utf8(output.stdout)?))
            }
        }
    }

    pub(crate) fn print_what_to_try(&self) {
        match self {
            Self::Cluster(cluster) => {
                if let Some(kubeconfig) = cluster.kubeconfig() {
                    println!("  export KUBECONFIG={}", kubeconfig.display());
                }
                println!(
                    "  kubectl get csleaders --watch --namespace {}",
                    cluster.namespace()
                );
            }
            Self::Store(leasewarden, store) => {
                println!("  {} status --watch --store {store}", leasewarden.display());
            }
        }
    }
}
