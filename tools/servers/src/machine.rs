//! Ports, programs and time on this machine.

use std::time::Duration;

/// How long to wait for a condition. This is generous on purpose, because a busy machine is slow.
pub const LIMIT: Duration = Duration::from_secs(60);

/// A port that is free now. No outgoing connection takes it while its server restarts.
pub fn free_port() -> u16 {
    leasewarden_controlplane::free_port().unwrap()
}

/// Fails unless the program is in `PATH`.
pub fn require(program: &str) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).any(|folder| folder.join(program).exists());
    assert!(found, "{program} is not in PATH. `make test` installs it");
}
