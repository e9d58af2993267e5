//! The implementations that are measured. The TTL is 15 s, unless a side has another.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use leasewarden_controlplane::locate;
use leasewarden_harness::electors::Elector;

use crate::Error;

/// An implementation with its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Ours,
    /// With a TTL of so many seconds.
    OursTtl(u64),
    /// A controller under an `Election`.
    OursController,
    KubeLeaseManager,
    KubeLeaderElection,
    /// With the defaults of Kubernetes' own components.
    ClientGo,
    /// With a `RetryPeriod` of 100 ms, for a quick hand-over.
    QuickClientGo,
    /// A controller with warm standbys, which releases on SIGTERM.
    ControllerRuntime,
}

impl Side {
    /// All electors that have a TTL of 15 s.
    pub(crate) const ALL: [Self; 5] = [
        Self::Ours,
        Self::KubeLeaseManager,
        Self::KubeLeaderElection,
        Self::ClientGo,
        Self::QuickClientGo,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ours | Self::OursTtl(_) | Self::OursController => "Leasewarden",
            Self::KubeLeaseManager => "kube-lease-manager",
            Self::KubeLeaderElection => "kube-leader-election",
            Self::ClientGo => "client-go",
            Self::QuickClientGo => "client-go, retry 0.1 s",
            Self::ControllerRuntime => "controller-runtime",
        }
    }

    /// Whether its program is `leasewarden-elector`.
    pub(crate) fn is_ours(self) -> bool {
        matches!(self, Self::Ours | Self::OursTtl(_))
    }

    pub(crate) fn ttl(self) -> Duration {
        Duration::from_secs(match self {
            Self::OursTtl(seconds) => seconds,
            _ => 15,
        })
    }

    /// How often a leader renews, on average.
    pub(crate) fn period(self) -> Duration {
        match self {
            Self::Ours | Self::OursTtl(_) | Self::OursController => self.ttl() / 3,
            Self::KubeLeaderElection => Duration::from_secs(5),
            Self::KubeLeaseManager => Duration::from_secs(10),
            Self::ClientGo | Self::ControllerRuntime => Duration::from_secs(2),
            Self::QuickClientGo => Duration::from_millis(100),
        }
    }

    /// The program that competes. The first call builds one that is written in Go.
    pub(crate) fn program(self) -> Result<PathBuf, Error> {
        let name = match self {
            Self::Ours | Self::OursTtl(_) => "leasewarden-elector",
            Self::OursController => return Ok(std::env::current_exe()?),
            Self::KubeLeaseManager => "kube-lease-manager-elector",
            Self::KubeLeaderElection => "kube-leader-election-elector",
            Self::ClientGo | Self::QuickClientGo => return Ok(locate("clientgo-elector")?),
            Self::ControllerRuntime => return Ok(locate("controller-runtime-controller")?),
        };
        let program = std::env::current_exe()?.with_file_name(name);
        if !program.is_file() {
            return Err(format!("{} is missing. `make bench` builds it", program.display()).into());
        }
        Ok(program)
    }

    /// Starts an instance that competes for these Leases.
    pub(crate) fn start(
        self,
        kubeconfig: &Path,
        namespace: &str,
        id: &str,
        leases: &[String],
        options: &[String],
    ) -> Result<Elector, Error> {
        let arguments = self.arguments(kubeconfig, namespace, id, leases, options);
        Ok(Elector::start(&self.program()?, &arguments, false))
    }

    /// The arguments of such an instance.
    pub(crate) fn arguments(
        self,
        kubeconfig: &Path,
        namespace: &str,
        id: &str,
        leases: &[String],
        options: &[String],
    ) -> Vec<String> {
        let mut arguments = vec![
            format!("--kubeconfig={}", kubeconfig.display()),
            format!("--namespace={namespace}"),
            format!("--lease={}", leases.join(",")),
            format!("--id={id}"),
        ];
        arguments.extend_from_slice(options);
        if self.is_ours() {
            arguments.push(format!("--ttl={}", self.ttl().as_secs()));
        }
        if self == Self::OursController {
            arguments.insert(0, "reconcile".to_owned());
        }
        if self == Self::QuickClientGo {
            arguments.push(format!("--retry-period={:?}", self.period()));
        }
        arguments
    }

    /// Names of Leases that no other measurement uses.
    pub(crate) fn leases(self, what: &str, count: usize) -> Vec<String> {
        let side = format!("{self:?}").to_lowercase().replace(['(', ')'], "");
        (0..count).map(|n| format!("{side}-{what}-{n}")).collect()
    }
}
