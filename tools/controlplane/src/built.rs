//! Finds the programs that cargo has built.
//!
//! A test is one of cargo's intermediate files. Its folder differs between versions of cargo, and `build.build-dir` moves it away from the
//! programs.

use std::env;
use std::path::PathBuf;

/// The path of a program of this workspace, such as `leasewarden` or `examples/worker`. `None` if it is not built.
pub fn find_built(name: &str) -> Option<PathBuf> {
    // `make` names a program to all tests. Cargo does so too, to the integration tests of a package that has one.
    let named =
        env::vars_os().find(|(variable, _)| variable.as_encoded_bytes().starts_with(b"CARGO_BIN_EXE_"));
    if let Some((_, program)) = named {
        return Some(PathBuf::from(program).parent()?.join(name)).filter(|file| file.is_file());
    }
    let running = env::current_exe().ok()?;
    let mut candidates = running.ancestors().skip(1).map(|folder| folder.join(name));
    candidates.find(|file| file.is_file())
}
