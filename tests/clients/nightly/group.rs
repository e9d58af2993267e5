//! A framework's process, together with the workers that it starts.

use std::{os::unix::process::CommandExt, process::Command, time::Duration};

use leasewarden_harness::{Pid, Process, Signal};
use rustix::process::{getpgid, kill_process_group};

/// The deadline of each wait, which may include a framework's start and a TTL.
pub(super) const LIMIT: Duration = Duration::from_secs(180);

/// A process whose workers are killed with it.
pub(super) struct Group {
    pub(super) parent: Process,
}

impl Group {
    pub(super) fn start(command: &mut Command) -> Self {
        let parent = Process::start(command.process_group(0)).with_limit(LIMIT);
        Self { parent }
    }

    pub(super) fn has(&self, process: Pid) -> bool {
        getpgid(Some(process)) == Ok(self.parent.pid())
    }

    pub(super) fn log(&self) -> String {
        self.parent.stdout() + &self.parent.stderr()
    }

    pub(super) fn kill(&mut self) {
        if self.parent.is_running() {
            kill_process_group(self.parent.pid(), Signal::KILL).unwrap();
            self.parent.kill();
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}
