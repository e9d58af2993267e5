//! The previous release, which `hack/released.sh` takes from the git history.
//!
//! Outside the target `compatibility`, a test that uses it is in a module `previous_release`. nextest then builds it before the first test starts.

use std::{path::PathBuf, process::Command};

/// A version that is released.
#[derive(Debug)]
pub struct Release {
    source: PathBuf,
}

impl Release {
    /// The one whose programs must keep working.
    pub fn previous() -> Self {
        let source = script(&["source"]);
        Self { source }
    }

    /// The folder with its files.
    pub fn source(&self) -> PathBuf {
        self.source.clone()
    }

    /// Its `leasewarden`. This blocks while it is built, which happens once for each machine.
    pub fn program(&self) -> PathBuf {
        script(&["program", "leasewarden"])
    }

    /// Its example `follow`, which is built with the program.
    pub fn follower(&self) -> PathBuf {
        script(&["program", "follow"])
    }

    /// Its example `mirror`, which stores and replays dead letters.
    pub fn mirror(&self) -> PathBuf {
        script(&["program", "mirror"])
    }
}

fn script(arguments: &[&str]) -> PathBuf {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/released.sh"));
    let output = script.args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap().trim_end().into()
}

/// Call this wherever a test allows a difference. `entry` is the beginning of an entry under *When you upgrade* of this version.
#[track_caller]
pub fn assert_announced(entry: &str) {
    // Read it at run time, or each edit of the changelog would compile all tests again.
    let changelog =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../CHANGELOG.md")).unwrap();
    let mut versions = changelog.split("\n## ").skip(1);
    let mut sections = versions.next().unwrap().split("\n### ");
    let steps = sections.find(|section| section.starts_with("When you upgrade"));
    assert!(
        steps.is_some_and(|steps| steps.contains(&format!("\n- {entry}"))),
        "the changelog has no upgrade step that begins with {entry:?}. After a release, delete this allowance"
    );
}
