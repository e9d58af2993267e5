//! Finds out which start of which container this process runs in, from the mounts that the kubelet has made.

use std::fs;

pub(crate) const TERMINATION_LOG: &str = "/dev/termination-log";

/// The mounts of this process, in the format of `/proc/self/mountinfo`.
pub(crate) struct Mounts(pub(crate) String);

/// One start of a container. The kubelet makes a new termination log for each, at `…/POD/containers/CONTAINER/ID`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Start<'a> {
    /// The uid of the Pod.
    pub(crate) pod: &'a str,
    pub(crate) container: &'a str,
    pub(crate) id: &'a str,
}

impl Mounts {
    pub(crate) fn read() -> Self {
        let mountinfo = fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self(String::from_utf8_lossy(&mountinfo).into_owned())
    }

    /// `None` unless the termination log is the kubelet's own. Any other file may be shared with other containers, or survive a restart.
    pub(crate) fn start(&self) -> Option<Start<'_>> {
        let (source, _) = self.at(TERMINATION_LOG)?;
        let [.., pod, "containers", container, id] = source.split('/').collect::<Vec<_>>()[..] else {
            return None;
        };
        let is_hex = id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex.then_some(Start { pod, container, id })
    }

    pub(crate) fn is_in_memory(&self, mount_point: &str) -> bool {
        matches!(self.at(mount_point), Some((_, "tmpfs")))
    }

    /// The source of a mount, and the type of its file system.
    fn at(&self, mount_point: &str) -> Option<(&str, &str)> {
        // The last mount hides earlier ones.
        self.0.lines().rev().find_map(|line| {
            let mut fields = line.split(' ').skip(3);
            let source = fields.next()?;
            fields.next().filter(|field| *field == mount_point)?;
            Some((source, fields.skip_while(|field| *field != "-").nth(1)?))
        })
    }
}

/// When the process with id 1 started, in clock ticks since the boot. If that process ends, the kernel kills all others that see it as 1.
pub(crate) fn first_process_start() -> Option<u64> {
    let stat = fs::read("/proc/1/stat").ok()?;
    // This is field 22. Field 2 is the name in parentheses, and may have any character.
    let stat = String::from_utf8_lossy(&stat);
    stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()
}
