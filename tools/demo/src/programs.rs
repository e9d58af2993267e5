//! The programs that the demo starts: the operator and the workers.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, kill_process};

use crate::{LIMIT, Result};

/// Dropping this kills the programs. If the demo itself is killed, the guard kills them.
pub(crate) struct Programs {
    running: BTreeMap<String, Child>,
    guard: Child,
    kubeconfig: Option<PathBuf>,
    logs: tempfile::TempDir,
}

/// Reads process ids until the demo has ended in any way, and kills them.
const GUARD: &str = r#"while read -r pid; do pids="$pids $pid"; done; kill -9 $pids; rm -rf "$0""#;

/// A command without your own settings, such as `LEASEWARDEN_STORE`. They would send it to another store than the demo's.
pub(crate) fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("LEASEWARDEN_") {
            command.env_remove(name);
        }
    }
    command
}

/// How a program is ended.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Signal {
    /// As in a crash.
    Kill,
    /// As Kubernetes stops a Pod.
    Terminate,
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "SIGKILL",
            Self::Terminate => "SIGTERM",
        })
    }
}

impl Programs {
    pub(crate) fn new(kubeconfig: Option<&Path>) -> Result<Self> {
        let logs = tempfile::Builder::new().prefix("leasewarden-demo-").tempdir()?;
        let mut guard = Command::new("sh");
        guard.args(["-c", GUARD]).arg(logs.path());
        guard
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok(Self {
            running: BTreeMap::new(),
            // Ctrl-C in a terminal goes to a whole process group, but only the demo should get it.
            guard: guard.process_group(0).spawn()?,
            kubeconfig: kubeconfig.map(Path::to_owned),
            logs,
        })
    }

    /// A folder that is deleted at the end.
    pub(crate) fn folder(&self) -> &Path {
        self.logs.path()
    }

    /// Starts a program that lies beside this one, or an installed one.
    pub(crate) fn start(&mut self, name: &str, program: &str, arguments: &[&str]) -> Result<()> {
        let own = std::env::current_exe()?.with_file_name(program);
        let program = if own.exists() { own } else { program.into() };
        let log = File::create(self.log(name))?;
        let mut command = command(&program);
        command.args(arguments).env("POD_NAME", name).process_group(0);
        // Redis exits if your locale is not installed.
        command.env("LC_ALL", "C");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        if let Some(kubeconfig) = &self.kubeconfig {
            command.env("KUBECONFIG", kubeconfig);
        }
        let started = command.spawn();
        let child =
            started.map_err(|error| format!("cannot run {}: {error}. Run `make demo`", program.display()))?;
        if let Some(guard) = &mut self.guard.stdin {
            std::io::Write::write_all(guard, format!("{}\n", child.id()).as_bytes())?;
        }
        self.running.insert(name.to_owned(), child);
        Ok(())
    }

    /// Ends a program. From now on, its exit is not an error.
    pub(crate) fn signal(&mut self, name: &str, signal: Signal) -> Result<()> {
        let child = self.running.get_mut(name).ok_or("it does not run")?;
        match signal {
            Signal::Kill => {
                child.kill()?;
                child.wait()?;
                self.running.remove(name);
            }
            Signal::Terminate => {
                let pid = Pid::from_raw(child.id().cast_signed()).ok_or("it has no process id")?;
                kill_process(pid, rustix::process::Signal::TERM)?;
            }
        }
        Ok(())
    }

    /// Waits until a program has ended, after [`signal`](Self::signal).
    pub(crate) fn wait(&mut self, name: &str) -> Result<ExitStatus> {
        Ok(self.running.remove(name).ok_or("it does not run")?.wait()?)
    }

    /// Fails if a program has failed.
    pub(crate) fn check(&mut self) -> Result<()> {
        for (name, child) in &mut self.running {
            if let Some(status) = child.try_wait()?.filter(|status| !status.success()) {
                return Err(format!("{name} ended ({status})").into());
            }
        }
        Ok(())
    }

    /// Repeats `check` until it has a value. Fails as soon as a program has failed.
    pub(crate) async fn wait_until<T>(&mut self, what: &str, check: impl Fn() -> Option<T>) -> Result<T> {
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            self.check()?;
            if let Some(value) = check() {
                return Ok(value);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(format!("gave up after waiting {} s until {what}", LIMIT.as_secs()).into())
    }

    /// Prints the end of each log.
    pub(crate) fn print_logs(&self) {
        for name in self.running.keys() {
            let log = std::fs::read_to_string(self.log(name)).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            eprintln!(
                "--- {name}\n{}",
                lines[lines.len().saturating_sub(10)..].join("\n")
            );
        }
    }

    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.logs.path().join(format!("{name}.log"))
    }
}

impl Drop for Programs {
    fn drop(&mut self) {
        // Kill the guard first. It kills by process id, and when a program has ended, another one may get its id.
        for child in std::iter::once(&mut self.guard).chain(self.running.values_mut()) {
            // This fails if the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
