//! The released versions, which `hack/released.sh` takes from the git history.

use std::{path::PathBuf, process::Command};

/// A version that is released.
#[derive(Debug)]
pub struct Release {
    /// Such as `0.1.0`.
    pub version: String,
}

impl Release {
    /// All of them, the latest first.
    pub fn all() -> Vec<Self> {
        let versions = script(&["versions"]);
        let versions = versions.lines().map(str::to_owned);
        versions.map(|version| Self { version }).collect()
    }

    /// The one with this version. Tests name their releases, so that a new release never takes a check away from an older one.
    pub fn new(version: &str) -> Self {
        let version = version.to_owned();
        Self { version }
    }

    /// This version and all later ones, the latest first.
    pub fn since(version: &str) -> Vec<Self> {
        let mut all = Self::all();
        let oldest = all.iter().position(|release| release.version == version);
        all.truncate(oldest.expect(version) + 1);
        all
    }

    /// The last one whose replicas, server and clients know neither outcomes nor a watchdog.
    pub fn without_reports() -> Self {
        Self::new("0.1.1")
    }

    /// Whether its replicas report on their work, and its readers show that.
    pub fn has_reports(&self) -> bool {
        !matches!(self.version.as_str(), "0.1.0" | "0.1.1")
    }

    /// The folder with its files.
    pub fn source(&self) -> PathBuf {
        script(&["source", &self.version]).into()
    }

    /// Its `leasewarden`. This blocks while it is built, which happens once for each machine.
    pub fn program(&self) -> PathBuf {
        script(&["program", &self.version]).into()
    }

    /// Its example `follow`, which is built with the program.
    pub fn follower(&self) -> PathBuf {
        script(&["follower", &self.version]).into()
    }

    /// Its example `mirror`, which stores and replays dead letters.
    pub fn mirror(&self) -> PathBuf {
        script(&["mirror", &self.version]).into()
    }
}

fn script(arguments: &[&str]) -> String {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/released.sh"));
    let output = script.args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}
