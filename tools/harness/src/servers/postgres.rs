//! Starts `PostgreSQL` on a Unix socket.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use crate::{
    Process,
    blocking::{eventually, output},
    command,
};

const NOBODY: u32 = 65534;

/// A `PostgreSQL` server with the user `test`. It ends when this is dropped, and when the thread that started it ends.
#[derive(Debug)]
pub struct Postgres {
    programs: PathBuf,
    is_root: bool,
    folder: TempDir,
    process: Option<Process>,
}

/// The folder with its programs: Debian's, or one in `PATH`.
fn programs() -> Option<PathBuf> {
    let debian = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders = debian
        .map(|version| version.path().join("bin"))
        .chain(std::env::split_paths(&path));
    folders.find(|folder| folder.join("initdb").exists() && folder.join("postgres").exists())
}

impl Postgres {
    /// Returns when it accepts connections.
    pub fn start() -> Self {
        let programs = programs().expect("PostgreSQL is installed");
        let folder = tempfile::tempdir().unwrap();
        let is_root = fs::metadata("/proc/self").unwrap().uid() == 0;
        if is_root {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let mut server = Self {
            programs,
            is_root,
            folder,
            process: None,
        };
        let initdb = [
            "--auth=trust",
            "--username=test",
            "--encoding=UTF8",
            "--no-locale",
            "--no-sync",
        ];
        output(server.command("initdb").args(initdb)).success();
        let mut postgres = server.command("postgres");
        postgres.args(["-c", "listen_addresses=", "-c", "fsync=off", "-k"]);
        postgres.arg(server.folder.path());
        server.process = Some(Process::start(&mut postgres));
        eventually("PostgreSQL starts", || {
            let mut check = server.command("pg_isready");
            output(check.args(["--username=test", "--host"]).arg(server.folder()))
                .status
                .success()
        });
        server
    }

    /// One of its programs. They refuse to run as root.
    fn command(&self, program: &str) -> Command {
        let mut command = command("setpriv");
        command.arg("--pdeathsig=QUIT");
        if self.is_root {
            command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
            command.arg("--clear-groups");
        }
        command
            .arg(self.programs.join(program))
            .env("PGDATA", self.folder.path().join("data"))
            .current_dir(self.folder.path());
        command
    }

    /// The folder of its socket, which clients take as the host.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Killing it would leave shared memory behind.
        let _ = self.command("pg_ctl").args(["stop", "--mode=immediate"]).output();
        self.process = None;
    }
}
