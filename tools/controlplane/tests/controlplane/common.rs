//! Shared by these tests: a folder for each test, and a list of the processes that it started.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use leasewarden_harness::Process;

/// On a busy machine, a control plane may take minutes to start and stop.
pub(crate) const PATIENCE: Duration = Duration::from_secs(240);

pub(crate) fn start(command: &mut Command) -> Process {
    Process::start(command).with_limit(PATIENCE)
}

const INSIDE: &str = "LEASEWARDEN_TEST_INSIDE";

/// Whether [`Place::inside`] started this process. Then it plays a test run that fails.
pub(crate) fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// A folder for all files of a test. Each process that the test starts has the folder in its environment.
pub(crate) struct Place {
    pub(crate) folder: tempfile::TempDir,
}

impl Place {
    pub(crate) fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// A command that runs `controlplane` with this folder.
    pub(crate) fn controlplane(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(env!("CARGO_BIN_EXE_controlplane"));
        command.args(arguments);
        command
    }

    /// A command that runs the test `MODULE::NAME` again in another process. There, [`is_inside`] is true.
    pub(crate) fn inside(&self, test: &str) -> Command {
        let mut command = self.command(std::env::current_exe().unwrap());
        command.args(["--exact", test, "--nocapture"]).env(INSIDE, "1");
        command
    }

    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = leasewarden_harness::command(program);
        command.env("TMPDIR", self.path());
        command
            .env_remove("USE_EXISTING_CLUSTER")
            .env_remove("LEASEWARDEN_TEST_KUBECONFIG");
        command
    }

    /// The command lines of the processes that the test started.
    pub(crate) fn running(&self) -> Vec<String> {
        let variable = format!("TMPDIR={}", self.path().display());
        let read = |file| std::fs::read(file).map(|text| String::from_utf8_lossy(&text).into_owned());
        std::fs::read_dir("/proc")
            .unwrap()
            .filter_map(|entry| Some(entry.ok()?.path()))
            // If a process ends in the meantime, it cannot be read, and does not count.
            .filter(|process| {
                read(process.join("environ")).is_ok_and(|all| all.split('\0').any(|one| one == variable))
            })
            .filter_map(|process| Some(read(process.join("cmdline")).ok()?.replace('\0', " ")))
            .collect()
    }

    /// The folders of the test's control planes.
    pub(crate) fn folders(&self) -> Vec<std::path::PathBuf> {
        let entries = std::fs::read_dir(self.path()).unwrap();
        entries
            .map(|entry| entry.unwrap().path())
            .filter(|path| {
                path.file_name()
                    .unwrap()
                    .to_string_lossy()
                    .starts_with("leasewarden-controlplane-")
            })
            .collect()
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.running().is_empty() && self.folders().is_empty()
    }
}
