//! Starts electors in processes of their own, pauses and kills them, and reads their output.
//!
//! These programs print the same kind of lines: `clientgo-elector` (client-go's leader election, in Go; `controlplane path
//! clientgo-elector` says where it is), `leasewarden-elector` (ours, in `tools/bench`), and those in `tools/rivals`. Each line has the
//! time at which it was printed, on a clock that all processes of a machine share ([`now`]). [`overlaps`] finds two that led at once.

mod elector;
mod terms;

use rustix::process::Pid;

pub use elector::{Elector, Event, What};
pub use terms::{Overlap, Span, overlaps};

/// Whether a process is stopped, as by SIGSTOP, with all its threads. They stop one after another. False if it is gone.
pub fn is_stopped(pid: Pid) -> bool {
    let stopped = |stat: std::io::Result<String>| {
        // The state follows the program's name, which may have brackets in it.
        stat.is_ok_and(|stat| {
            stat.rsplit(')')
                .next()
                .is_some_and(|rest| rest.trim_start().starts_with('T'))
        })
    };
    let threads = std::fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero()));
    threads.is_ok_and(|mut threads| {
        threads.all(|thread| {
            thread.is_ok_and(|thread| stopped(std::fs::read_to_string(thread.path().join("stat"))))
        })
    })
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
