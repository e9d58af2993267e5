//! Finds, signals and reaps the processes of the command. Both `leasewarden run` and its supervisor use this.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::{
        prctl::set_child_subreaper,
        signal::{Signal, kill},
        wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid},
    },
    unistd::Pid,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use crate::{program::print::note, support::log::emit};

/// Makes this process a subreaper: descendants whose parent has ended become our children, so none can escape.
pub(super) fn adopt_orphans() -> io::Result<()> {
    set_child_subreaper(true)?;
    // Install a handler for SIGCHLD. If we inherited it as ignored, we could not wait for a child.
    signal(SignalKind::child()).map(drop)
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) parent: Pid,
    pub(super) group: Pid,
    pub(super) session: Pid,
    is_stopped: bool,
}

impl Process {
    /// The name of its program. `None` if it has ended.
    pub(super) fn name(self) -> Option<String> {
        let name = fs::read(format!("/proc/{}/comm", self.pid)).ok()?;
        Some(String::from_utf8_lossy(&name).trim_end().to_owned())
    }

    fn parse(pid: i32, stat: &[u8]) -> Option<Self> {
        // The second field is the name, which may have any character.
        let name_end = stat.iter().rposition(|&byte| byte == b')')?;
        let mut fields = std::str::from_utf8(&stat[name_end + 1..])
            .ok()?
            .split_whitespace();
        let is_stopped = fields.next()? == "T";
        let mut id = || fields.next()?.parse().ok().map(Pid::from_raw);
        Some(Self {
            pid: Pid::from_raw(pid),
            parent: id()?,
            group: id()?,
            session: id()?,
            is_stopped,
        })
    }
}

/// All processes that descend from this one.
pub(super) fn descendants() -> Vec<Process> {
    let mut children = HashMap::<Pid, Vec<Process>>::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok())
            && let Ok(stat) = fs::read(entry.path().join("stat"))
            && let Some(process) = Process::parse(pid, &stat)
        {
            children.entry(process.parent).or_default().push(process);
        }
    }
    let mut found = children.remove(&Pid::this()).unwrap_or_default();
    let mut next = 0;
    while let Some(process) = found.get(next) {
        let more = children.remove(&process.pid);
        found.extend(more.into_iter().flatten());
        next += 1;
    }
    found
}

pub(super) fn signal_all(signal: Signal) {
    for process in descendants() {
        let _ = kill(process.pid, signal);
    }
}

/// Continues the descendants that are stopped, because until then they handle no signal.
pub(super) fn continue_stopped() {
    for process in descendants().iter().filter(|process| process.is_stopped) {
        let _ = kill(process.pid, Signal::SIGCONT);
    }
}

/// Sends SIGKILL to everything that descends from this process, except to `spared`. It does not wait for their end.
pub(super) fn kill_all_except(spared: Option<Pid>) {
    let mut seen: HashSet<_> = spared.into_iter().collect();
    let mut has_killed = true;
    // Repeat until no new process appears, because a process may start another one before it gets the signal.
    while std::mem::take(&mut has_killed) {
        for process in descendants() {
            has_killed |= seen.insert(process.pid) && kill(process.pid, Signal::SIGKILL).is_ok();
        }
    }
}

/// Kills everything that descends from this process, and waits until nothing is left.
pub(super) async fn end_all() {
    for tries in 1.. {
        // Signal in every round, because more processes may have been started meanwhile.
        signal_all(Signal::SIGKILL);
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                // We adopt all orphans, so no child means no descendant.
                Err(Errno::ECHILD) => return,
                Ok(WaitStatus::StillAlive) => break,
                _ => {}
            }
        }
        if tries == 100 {
            let text = "cannot kill some processes of the command. Waiting until they end. If they run as another user, stop them yourself";
            emit(move || note(text));
        }
        sleep(Duration::from_millis(10) * tries.min(100)).await;
    }
}

/// Reaps the orphans that we have adopted, as PID 1 of a container must. It leaves `own` to the code that started it.
pub(super) async fn reap_adopted(own: Pid) {
    let Ok(mut children) = signal(SignalKind::child()) else {
        return;
    };
    let ended = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG;
    while children.recv().await.is_some() {
        // Wait before reaping. The child may be a credential plugin, and the code that started it must get its exit status first.
        sleep(Duration::from_secs(1)).await;
        while let Ok(status) = waitid(Id::All, ended | WaitPidFlag::WNOWAIT)
            && let Some(pid) = status.pid().filter(|&pid| pid != own)
        {
            let _ = waitid(Id::Pid(pid), ended);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_parentheses_and_spaces_does_not_hide_a_process() {
        let parent = |stat: &[u8]| Process::parse(42, stat).map(|process| process.parent.as_raw());
        assert_eq!(parent(b"42 (a) S 1 (b) S 7 42 42 0"), Some(7));
        assert_eq!(parent(b""), None);
    }
}
