//! The page's SQL on a real `PostgreSQL`, which the test starts itself.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::PathBuf,
    process::Command,
    thread,
};

use leasewarden_harness::{
    Process,
    blocking::{eventually, output},
    command,
};
use postgres::{Client, Config, NoTls, types::ToSql};
use tempfile::TempDir;

use crate::sql::{Database, Parameter, refuses_an_older_token, statement};

const NOBODY: u32 = 65534;

/// A server that ends when this is dropped, and when the thread that started it ends.
struct Server {
    programs: PathBuf,
    is_root: bool,
    folder: TempDir,
    postgres: Option<Process>,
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

impl Server {
    fn start(programs: PathBuf) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let is_root = fs::metadata("/proc/self").unwrap().uid() == 0;
        if is_root {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let mut server = Self {
            programs,
            is_root,
            folder,
            postgres: None,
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
        server.postgres = Some(Process::start(&mut postgres));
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

    fn connect(&self) -> Client {
        let mut config = Config::new();
        config
            .host_path(self.folder.path())
            .user("test")
            .dbname("postgres");
        eventually("it starts", || config.connect(NoTls))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Killing it would leave shared memory behind.
        let _ = self.command("pg_ctl").args(["stop", "--mode=immediate"]).output();
        self.postgres = None;
    }
}

impl Database for Client {
    fn execute(&mut self, sql: &str, parameters: &[&dyn Parameter]) -> u64 {
        let parameters = parameters
            .iter()
            .map(|parameter| *parameter as &(dyn ToSql + Sync));
        Client::execute(self, sql, &parameters.collect::<Vec<_>>()).unwrap()
    }
}

#[test]
fn postgresql_refuses_an_older_token() {
    let server = Server::start(programs().expect("PostgreSQL is installed"));
    let (mut old, mut new) = (server.connect(), server.connect());
    refuses_an_older_token(&mut old);

    // A late write may have to wait for the new leader's transaction. When that ends, the late write must be refused.
    let set_balance = statement("INSERT INTO balance");
    let mut transaction = new.transaction().unwrap();
    let parameters: [&(dyn ToSql + Sync); 3] = [&"savings", &300_i64, &10_i64];
    assert_eq!(transaction.execute(set_balance, &parameters).unwrap(), 1);
    let late =
        thread::spawn(move || Database::execute(&mut old, set_balance, &[&"savings", &250_i64, &9_i64]));
    let mut watcher = server.connect();
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    eventually("the late write waits", || {
        watcher.query_one(waits, &[]).unwrap().get::<_, i64>(0) > 0
    });
    transaction.commit().unwrap();
    assert_eq!(late.join().unwrap(), 0);
}
