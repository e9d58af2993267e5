//! Finds the latest release.

use std::{path::PathBuf, process::Command};

/// The path of its `program`, or of its `source`.
pub(crate) fn path(of: &str) -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/hack/released.sh");
    let output = Command::new(script).arg(of).output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap().trim_end().into()
}

/// The program of the release, and that of this version.
pub(crate) fn programs() -> [PathBuf; 2] {
    [path("program"), env!("CARGO_BIN_EXE_leasewarden").into()]
}
