//! The command line.

// `--help` prints these doc comments.
#![allow(clippy::doc_markdown)]

mod run;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use leasewarden_controlplane::{Error, build_programs, locate, supervise};

/// A real Kubernetes control plane for tests
///
/// The first run installs etcd, kube-apiserver, kube-controller-manager and kubectl from conda-forge into ~/.cache/leasewarden.
/// Without micromamba, mamba or conda, Go 1.27 builds them, in about 13 minutes on two cores. Then a control plane is ready in a
/// few seconds. It listens only on 127.0.0.1. All its files are in one temporary folder, which is deleted at the end.
#[derive(Debug, Parser)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Subcommands,
}

const EXAMPLES: &str = "Examples:
  controlplane run -- cargo test     one control plane for all test programs
  controlplane build                 get the programs now, not at first use
  $(controlplane path kubectl) get leases -A

Environment:
  LEASEWARDEN_KUBERNETES=1.37  1.18, 1.32 and the default 1.34 are prebuilt; Go builds
                               1.37, which is the default without conda
  LEASEWARDEN_CACHE=DIR        keep programs there, not in ~/.cache/leasewarden
  KUBEBUILDER_ASSETS=DIR       take etcd, kube-apiserver, kubectl from there (and
                               kube-controller-manager and helm, if there)
  TEST_ASSET_ETCD=FILE, TEST_ASSET_KUBE_APISERVER, TEST_ASSET_KUBECTL,
  TEST_ASSET_KUBE_CONTROLLER_MANAGER
                               one program each
  USE_EXISTING_CLUSTER=true    `run` starts nothing: tests use the cluster of the
                               current kubeconfig";

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Start a control plane, run a command, and stop the control plane
    ///
    /// Use this to run tests. They find the control plane by the variable LEASEWARDEN_TEST_KUBECONFIG. KUBECONFIG does not
    /// change. SIGINT and SIGTERM are passed on to the command, and its exit code is returned.
    Run {
        /// The command and its arguments, after `--`
        #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
        command: Vec<std::ffi::OsString>,
    },
    /// Install or build programs into the cache. Without names, get those of a control plane
    ///
    /// You can interrupt this, and programs that are finished are kept. If another build is running, this waits for it.
    Build {
        /// etcd, kube-apiserver, kube-controller-manager, kube-proxy, kube-scheduler, kubectl, kubelet,
        /// clientgo-elector, controller-runtime-controller, helm, helm-docs, kube-router, promtool
        programs: Vec<String>,
    },
    /// Print the path of a program, and install or build it if necessary
    Path {
        /// For example, kubectl
        program: String,
    },
    #[command(hide = true)]
    Supervise,
}

impl Cli {
    pub(crate) fn run(self) -> Result<ExitCode, Error> {
        match self.command {
            Subcommands::Run { command } => return run::run(&command),
            Subcommands::Build { programs } => {
                for file in build_programs(&programs)? {
                    println!("{}", file.display());
                }
            }
            Subcommands::Path { program } => println!("{}", locate(&program)?.display()),
            Subcommands::Supervise => return Ok(supervise::main()),
        }
        Ok(ExitCode::SUCCESS)
    }
}
