//! Installs prebuilt programs with `hack/tools.sh`, which has their versions. [`build`](crate::build) is the slow way for
//! machines on which that script can install nothing.

use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Included, so that the tools also work if they are copied out of the checkout.
const SCRIPT: &str = include_str!("../../../hack/tools.sh");

/// Why a prebuilt program could not be installed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The script could not be started.
    #[error("cannot run bash")]
    Bash(#[from] io::Error),
    /// The installer failed.
    #[error(
        "cannot install {0}; the reason is above. Try again, or set KUBEBUILDER_ASSETS=DIR to use programs of your own. \
         With LEASEWARDEN_KUBERNETES=1.37, Go builds etcd and Kubernetes"
    )]
    Failed(String),
}

/// The path that a tool has once it is installed. `None` if this machine cannot install it.
pub(crate) fn path(tool: &str) -> Option<PathBuf> {
    let output = script().args(["--path", tool]).output().ok()?;
    let path = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| path.trim_end().into())
}

/// Like [`path`], but installs the tool if it is missing. Blocks.
pub(crate) fn ensure(tool: &str) -> Result<Option<PathBuf>, Error> {
    let Some(file) = path(tool) else { return Ok(None) };
    if file.exists() || script().arg(tool).stdout(Stdio::null()).status()?.success() {
        Ok(Some(file))
    } else {
        Err(Error::Failed(tool.to_owned()))
    }
}

fn script() -> Command {
    let mut bash = Command::new("bash");
    bash.args(["-c", SCRIPT, "tools.sh"]).stdin(Stdio::null());
    bash
}
