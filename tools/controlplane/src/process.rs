//! A program of the control plane. Its output goes to a log file. [`cluster`](crate::cluster) decides in which order programs
//! start and stop.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

/// A process that may have ended.
pub(crate) struct Process {
    pub(crate) name: &'static str,
    pub(crate) log: PathBuf,
    child: Child,
}

impl Process {
    pub(crate) fn start(
        name: &'static str,
        program: &Path,
        arguments: &[String],
        logs: &Path,
    ) -> io::Result<Self> {
        let log = logs.join(format!("{name}.log"));
        let output = OpenOptions::new().create(true).append(true).open(&log)?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            // The caller's environment must not change the control plane. For example, etcd reads its flags from ETCD_*, and Go
            // clients read HTTPS_PROXY.
            .env_clear()
            // etcd 3.4 refuses to start on Arm without this.
            .envs(cfg!(target_arch = "aarch64").then_some(("ETCD_UNSUPPORTED_ARCH", "arm64")))
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        for name in ["GOGC", "PATH", "HOME", "TMPDIR", "TZ"] {
            if let Some(value) = std::env::var_os(name) {
                command.env(name, value);
            }
        }
        Ok(Self {
            name,
            log,
            child: command.spawn()?,
        })
    }

    /// The exit status, if the process has ended.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// `None` if the process has ended. Until we have waited for it, no other process can get its id.
    fn pid(&self) -> Option<Pid> {
        self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()))
    }

    /// Sends a signal. Does nothing if the process has ended.
    pub(crate) fn signal(&self, signal: Signal) -> io::Result<()> {
        self.pid().map_or(Ok(()), |pid| Ok(kill_process(pid, signal)?))
    }

    /// Pauses the process, and waits until all its threads have stopped. On a busy machine, that takes long enough to answer
    /// another request.
    pub(crate) async fn pause(&self) -> io::Result<()> {
        self.signal(Signal::STOP)?;
        // With NOWAIT, `child.wait` still gets the exit status later.
        let options =
            WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        while let Some(pid) = self.pid()
            && waitid(WaitId::Pid(pid), options)?.is_none()
        {
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Sends SIGTERM, and SIGKILL after `patience`. Returns false if the process had ended by itself.
    pub(crate) async fn stop(mut self, patience: Duration) -> bool {
        if self.ended().is_some() {
            return false;
        }
        let _ = self.signal(Signal::TERM);
        // A paused process handles SIGTERM only when it continues.
        let _ = self.signal(Signal::CONT);
        let Ok(status) = timeout(patience, self.child.wait()).await else {
            self.kill().await;
            return true;
        };
        // etcd cleans up, and then ends by SIGTERM. Any other signal means that somebody else killed it, or that it crashed.
        let signal = status.ok().and_then(|status| status.signal());
        signal.is_none_or(|signal| signal == Signal::TERM.as_raw())
    }

    /// Kills the process, as in a crash.
    pub(crate) async fn kill(mut self) {
        let _ = self.signal(Signal::KILL);
        let _ = self.child.wait().await;
    }

    pub(crate) fn tail(&self) -> String {
        tail(&self.log, 15)
    }
}

/// The last lines of a log, or a note that it is empty.
pub(crate) fn tail(log: &Path, lines: usize) -> String {
    let text = std::fs::read(log).map_or_default(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let all: Vec<_> = text.lines().collect();
    match &all[all.len().saturating_sub(lines)..] {
        [] => format!("({} is empty)", log.display()),
        last => last.join("\n"),
    }
}
