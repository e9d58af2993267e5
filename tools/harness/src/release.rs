//! The released versions, which `hack/released.sh` takes from the git history.
//!
//! With `LEASEWARDEN_TEST_RELEASES=ends`, as in CI, tests get only the latest and the oldest release. `make release-check` runs them with
//! all releases, and finds them by their paths:
//!
//! - Outside the target `compatibility`, a test that uses a release has `earlier_release` in its path.
//! - A test that works with neither the latest nor the oldest release has `middle_release` instead. CI leaves it out.

use std::{path::PathBuf, process::Command};

/// A version that is released.
#[derive(Debug)]
pub struct Release {
    /// Such as `0.1.0`.
    pub version: String,
}

impl Release {
    /// All that `LEASEWARDEN_TEST_RELEASES` chooses, the latest first.
    pub fn all() -> Vec<Self> {
        let versions = script(&["versions"]);
        let versions = versions.lines().map(str::to_owned);
        versions.map(|version| Self { version }).collect()
    }

    /// The one with this version. Unless it is the oldest, the test needs `middle_release` in its path.
    pub fn new(version: &str) -> Self {
        let version = version.to_owned();
        Self { version }
    }

    /// Those of [`all`](Self::all) with this version or a later one. Panics if there is none.
    pub fn since(version: &str) -> Vec<Self> {
        Self::matching(|release| release.is_at_least(version))
    }

    /// Those of [`all`](Self::all) that are older than this version. Panics if there is none.
    pub fn before(version: &str) -> Vec<Self> {
        Self::matching(|release| !release.is_at_least(version))
    }

    /// Those of [`all`](Self::all) whose replicas, server and clients know neither outcomes nor a watchdog. Panics if there is none.
    pub fn without_reports() -> Vec<Self> {
        Self::matching(|release| !release.has_reports())
    }

    fn matching(fits: impl Fn(&Self) -> bool) -> Vec<Self> {
        let mut releases = Self::all();
        releases.retain(fits);
        assert!(
            !releases.is_empty(),
            "no release fits, so this test would check nothing. Compare its version with `hack/released.sh versions`"
        );
        releases
    }

    /// Whether it is this version or a later one.
    pub fn is_at_least(&self, version: &str) -> bool {
        let numbers = |version: &str| -> Vec<u32> {
            version
                .split('.')
                .map(|part| part.parse().expect(version))
                .collect()
        };
        numbers(&self.version) >= numbers(version)
    }

    /// Whether its replicas report on their work, and its readers show that.
    pub fn has_reports(&self) -> bool {
        self.is_at_least("0.1.2")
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
