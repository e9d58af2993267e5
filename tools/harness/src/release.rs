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

    /// The latest one.
    pub fn latest() -> Self {
        Self::all().remove(0)
    }

    /// All but the latest one. A test that runs their programs has `earlier_releases` in its path, so that `make test` need not build
    /// them.
    pub fn earlier() -> Vec<Self> {
        Self::all().split_off(1)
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
}

fn script(arguments: &[&str]) -> String {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/released.sh"));
    let output = script.args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}
