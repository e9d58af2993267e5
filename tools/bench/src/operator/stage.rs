//! Shared by the measurements: an API server with the CRD, namespaces, and the operator in a process of its own.

use std::{path::PathBuf, process::Command, time::Duration};

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client, api::PostParams};
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{
    Process, built, command, eventually_within, free_port, http::Request, install_crd,
};

use super::{Error, Options};

/// A measurement that waits longer than this has failed.
pub(crate) const LIMIT: Duration = Duration::from_secs(300);

pub(crate) struct Stage {
    pub(crate) plane: ControlPlane,
    pub(crate) client: Client,
    program: PathBuf,
}

impl Stage {
    pub(crate) async fn new(options: &Options) -> Result<Self, Error> {
        let program = options.program.clone().unwrap_or_else(|| built("leasewarden"));
        if !program.is_file() {
            return Err(Error::Failed(format!(
                "--program: {} is no file",
                program.display()
            )));
        }
        let plane = ControlPlane::builder()
            .without_controller_manager()
            .start()
            .await?;
        let client = plane.client()?;
        install_crd(&client).await;
        Ok(Self {
            plane,
            client,
            program,
        })
    }

    pub(crate) async fn namespace(&self, name: &str) -> Result<(), Error> {
        let mut namespace = Namespace::default();
        namespace.metadata.name = Some(name.to_owned());
        let all = Api::<Namespace>::all(self.client.clone());
        all.create(&PostParams::default(), &namespace).await?;
        Ok(())
    }

    /// An operator with its default settings, for one namespace. An empty name stands for all.
    pub(crate) fn operator(&self, namespace: &str, more: &[&str]) -> Process {
        let alone = ["--leader-election=false", "--health-probe-bind-address="];
        self.start(namespace, &[&alone, more].concat())
    }

    /// One of several replicas, which elect a leader.
    pub(crate) fn replica(&self, namespace: &str) -> Replica {
        let probes = format!("127.0.0.1:{}", free_port());
        let election = format!("--leader-election-namespace={namespace}");
        let address = format!("--health-probe-bind-address={probes}");
        Replica {
            process: self.start(namespace, &[&election, &address]),
            probes,
        }
    }

    fn start(&self, namespace: &str, args: &[&str]) -> Process {
        let mut operator = self.command();
        operator.args(["--namespace", namespace, "--metrics-bind-address="]);
        Process::start_uncaptured(operator.args(args))
    }

    /// The command of an operator with the administrator's kubeconfig.
    pub(crate) fn command(&self) -> Command {
        let mut operator = command(&self.program);
        operator.args(["operator", "--log", "error"]);
        operator.env("KUBECONFIG", self.plane.kubeconfig_path());
        operator
    }

    /// Stops the server. Fails if one of its processes had ended by itself.
    pub(crate) async fn end(self) -> Result<(), Error> {
        tokio::task::spawn_blocking(|| self.plane.stop())
            .await
            .map_err(|e| Error::Failed(e.to_string()))??;
        Ok(())
    }
}

/// A replica of the operator, and the address of its probes.
pub(crate) struct Replica {
    pub(crate) process: Process,
    probes: String,
}

impl Replica {
    /// Waits until its readiness probe answers this.
    pub(crate) async fn says(&self, what: &str) {
        let url = format!("http://{}/readyz", self.probes);
        eventually_within(LIMIT, what, async || {
            let reply = Request::new("GET", &url).try_send().await;
            reply.is_ok_and(|reply| reply.status == 200 && reply.body.contains(what))
        })
        .await;
    }
}
