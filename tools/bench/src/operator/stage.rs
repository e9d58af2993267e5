//! Shared by the measurements: an API server with the CRD, namespaces, and the operator in a process of its own.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use http::Request;
use k8s_openapi::api::core::v1::Namespace;
use kube::{
    Api, Client, Config,
    api::{ListParams, PostParams},
};
use leasewarden::crd::ChangeStreamLeader;
use leasewarden_controlplane::ControlPlane;

use crate::Error;

/// A measurement that waits longer than this has failed.
pub(crate) const LIMIT: Duration = Duration::from_secs(300);

pub(crate) struct Stage {
    pub(crate) plane: ControlPlane,
    pub(crate) client: Client,
    program: PathBuf,
}

impl Stage {
    pub(crate) async fn new() -> Result<Self, Error> {
        let program = std::env::current_exe()?.with_file_name("leasewarden");
        if !program.is_file() {
            return Err(Error::NoOperator(program));
        }
        let plane = ControlPlane::builder()
            .without_controller_manager()
            .start()
            .await?;
        let client = plane.client()?;
        let crd = Command::new(&program).arg("crd").output()?;
        plane.apply_yaml(&String::from_utf8_lossy(&crd.stdout)).await?;
        let stage = Self {
            plane,
            client,
            program,
        };
        wait("the CRD is served", || async {
            let all = Api::<ChangeStreamLeader>::all(stage.client.clone());
            all.list(&ListParams::default().limit(1)).await.is_ok()
        })
        .await?;
        Ok(stage)
    }

    pub(crate) async fn namespace(&self, name: &str) -> Result<(), Error> {
        let mut namespace = Namespace::default();
        namespace.metadata.name = Some(name.to_owned());
        let all = Api::<Namespace>::all(self.client.clone());
        all.create(&PostParams::default(), &namespace).await?;
        Ok(())
    }

    /// An operator with its default settings, for one namespace.
    pub(crate) fn operator(&self, namespace: &str) -> Result<Operator, Error> {
        self.operator_with(namespace, &[])
    }

    pub(crate) fn operator_with(&self, namespace: &str, more: &[&str]) -> Result<Operator, Error> {
        let alone = ["--leader-election=false", "--health-probe-bind-address="];
        Ok(Operator {
            child: self.start(namespace, &[&alone, more].concat())?,
            probes: None,
        })
    }

    /// One of several replicas, which elect a leader.
    pub(crate) fn replica(&self, namespace: &str) -> Result<Operator, Error> {
        // These ports were free a moment ago.
        let probes = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let election = format!("--leader-election-namespace={namespace}");
        let address = format!("--health-probe-bind-address={probes}");
        Ok(Operator {
            child: self.start(namespace, &[&election, &address])?,
            probes: Some(probes),
        })
    }

    fn start(&self, namespace: &str, args: &[&str]) -> Result<Child, Error> {
        let child = Command::new(&self.program)
            .args(["operator", "--namespace", namespace, "--log", "error"])
            .arg("--metrics-bind-address=")
            .args(args)
            .env("KUBECONFIG", self.plane.kubeconfig_path())
            .stdin(Stdio::null())
            .spawn()?;
        Ok(child)
    }

    /// Stops the server. Fails if one of its processes had ended by itself.
    pub(crate) async fn end(self) -> Result<(), Error> {
        tokio::task::spawn_blocking(|| self.plane.stop())
            .await
            .map_err(|e| Error::Failed(e.to_string()))??;
        Ok(())
    }
}

/// A running operator. Dropping this stops it.
pub(crate) struct Operator {
    child: Child,
    probes: Option<SocketAddr>,
}

impl Operator {
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until its readiness probe answers this.
    pub(crate) async fn says(&self, what: &str) -> Result<(), Error> {
        let Some(probes) = self.probes else {
            return Err(Error::Failed("it has no probes".to_owned()));
        };
        let url = format!("http://{probes}").parse();
        let client = Client::try_from(Config::new(url.map_err(|_| Error::Failed(probes.to_string()))?))?;
        wait(what, || async {
            let probe = Request::get("/readyz").body(Vec::new());
            let Ok(probe) = probe else { return false };
            client
                .request_text(probe)
                .await
                .is_ok_and(|text| text.contains(what))
        })
        .await
    }

    /// SIGTERM.
    pub(crate) fn terminate(&self) -> Result<(), Error> {
        let kill = Command::new("kill").arg(self.pid().to_string()).status()?;
        kill.success()
            .then_some(())
            .ok_or_else(|| Error::Failed(format!("kill: {kill}")))
    }

    /// SIGKILL.
    pub(crate) fn kill(&mut self) -> Result<(), Error> {
        Ok(self.child.kill()?)
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits for a condition.
pub(crate) async fn wait<F: Future<Output = bool>>(
    what: &str,
    mut holds: impl FnMut() -> F,
) -> Result<(), Error> {
    let begun = Instant::now();
    while !holds().await {
        if begun.elapsed() > LIMIT {
            return Err(Error::Failed(format!("not within {LIMIT:?}: {what}")));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
