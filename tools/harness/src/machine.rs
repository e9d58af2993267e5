//! Ports, programs, processes and time on this machine.

use std::{fmt::Display, fs, path::Path};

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

/// Whether the process with this id runs. One that has ended, but that nobody has waited for, does not.
pub fn is_alive(pid: impl Display) -> bool {
    has_threads(pid, |states| states.iter().any(|state| !"ZX".contains(*state)))
}

/// Whether a process is stopped, as by SIGSTOP, with all its threads. They stop one after another. False if it is gone.
pub fn is_stopped(pid: impl Display) -> bool {
    has_threads(pid, |states| {
        !states.is_empty() && states.iter().all(|&state| state == 'T')
    })
}

fn has_threads(pid: impl Display, such: impl Fn(&[char]) -> bool) -> bool {
    let state = |thread: fs::DirEntry| {
        // The state follows the program's name, which may have brackets in it.
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    };
    let threads = fs::read_dir(Path::new("/proc").join(pid.to_string().trim()).join("task"));
    threads.is_ok_and(|threads| such(&threads.flatten().filter_map(state).collect::<Vec<_>>()))
}

/// Nanoseconds of `CLOCK_BOOTTIME`.
pub fn now() -> u64 {
    #[cfg(target_os = "linux")]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    // macOS has no such clock, and the tests of the library must compile there.
    #[cfg(not(target_os = "linux"))]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    // Since boot: neither is ever negative.
    u64::try_from(now.tv_sec * 1_000_000_000 + now.tv_nsec).unwrap_or(0)
}
