//! Containers without a kubelet: Linux namespaces with the mounts that a kubelet makes.

use std::{fs, path::PathBuf, process::Command};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{Process, built, command};

/// Gives the container a `/dev` of its own, and runs its script.
const MOUNT: &str = r#"set -e
    mount -t tmpfs tmpfs "$NODE/dev"
    touch "$NODE/dev/null" "$NODE/dev/urandom" "$NODE/dev/termination-log"
    mkdir "$NODE/dev/shm"
    mount --bind /dev/null "$NODE/dev/null"
    mount --bind /dev/urandom "$NODE/dev/urandom"
    mount --bind "$NODE/$START" "$NODE/dev/termination-log"
    mount --bind "$NODE/shm" "$NODE/dev/shm"
    mount --rbind "$NODE/dev" /dev
    exec sh -c "$0""#;

/// The containers of one node. They share one `/dev/shm`, as with `hostIPC`.
pub struct Containers(TempDir);

impl Default for Containers {
    fn default() -> Self {
        let folder = tempfile::tempdir_in("/dev/shm").unwrap();
        for name in ["dev", "shm"] {
            fs::create_dir(folder.path().join(name)).unwrap();
        }
        Self(folder)
    }
}

impl Containers {
    /// A container that runs `script`. `start` is the source of its termination log, such as `pod/containers/worker/0a`.
    pub fn command(&self, start: &str, script: &str) -> Command {
        self.command_with(&["--pid", "--mount-proc", "--kill-child"], start, script)
    }

    /// Like [`command`](Self::command), with these options of `unshare` instead of a process namespace.
    pub fn command_with(&self, namespaces: &[&str], start: &str, script: &str) -> Command {
        let log = self.0.path().join(start);
        fs::create_dir_all(log.parent().unwrap()).unwrap();
        fs::write(log, "").unwrap();
        let mut container = command("unshare");
        container.args(["--map-root-user", "--mount"]).args(namespaces);
        let script = script.replace("leasewarden ", &format!("{} ", built("leasewarden").display()));
        container.args(["sh", "-c", MOUNT, &script]);
        container.env("NODE", self.0.path()).env("START", start);
        container
    }

    /// The files in `/dev/shm`.
    pub fn files(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.0.path().join("shm")).unwrap();
        files.map(|file| file.unwrap().path()).collect()
    }

    /// Kills the first process of a container. `unshare` sees its end only after that of all others.
    pub async fn kill(mut container: Process) {
        let first = fs::read_to_string(format!("/proc/{0}/task/{0}/children", container.id())).unwrap();
        let first = Pid::from_raw(first.trim().parse().unwrap()).unwrap();
        kill_process(first, Signal::KILL).unwrap();
        container.ends().await;
    }
}
