//! One process of MongoDB.

use std::{
    os::unix::net::UnixStream,
    path::Path,
    process::{Command, Stdio},
};

use mongodb::{Client, bson::Document, error::Result};

use crate::{Process, Signal, eventually, free_port, require};

/// The exit code of `mongod` if another program has its port.
const PORT_IN_USE: i32 = 48;

/// Several servers run at once. The cache of each could grow to half of the memory, and its journal would take 200 MB.
///
/// Changes may fill only a part of the cache. If a busy server cannot write them out in time, it rolls transactions back
/// (`TransactionTooLargeForCache`). So the cache has room for all the events of 16 MB that a test writes at once.
const STORAGE: &[&str] = &[
    "--dbpath=.",
    "--wiredTigerCacheSizeGB=2",
    "--wiredTigerEngineConfigString=log=(file_max=10MB)",
];

/// A server that ends when this is dropped, or when the thread that started it ends.
pub struct Mongod {
    /// Its port on 127.0.0.1.
    pub port: u16,
    command: Command,
    process: Process,
    folder: tempfile::TempDir,
}

impl Mongod {
    pub(crate) async fn start(arguments: &[&str]) -> Self {
        Self::start_program("mongod", &[STORAGE, arguments].concat()).await
    }

    /// Starts `mongod` or `mongos`.
    pub(super) async fn start_program(program: &str, arguments: &[&str]) -> Self {
        require(program);
        // Another program may take the port before the server does.
        for _ in 0..10 {
            let (port, folder) = (free_port(), data_folder());
            let mut command = command(program, port, folder.path());
            let process = Process::start_uncaptured(command.args(arguments));
            let mut server = Self {
                port,
                command,
                process,
                folder,
            };
            if server.gets_its_port().await {
                return server;
            }
        }
        panic!("{program} finds no free port");
    }

    async fn gets_its_port(&mut self) -> bool {
        // It creates this socket when it has got the port.
        let socket = self.folder.path().join(format!("mongodb-{}.sock", self.port));
        let has_decided =
            || std::future::ready(UnixStream::connect(&socket).is_ok() || !self.process.is_running());
        eventually("mongod starts", has_decided).await;
        let Some(status) = self.process.status() else {
            return true;
        };
        assert_eq!(status.code(), Some(PORT_IN_USE), "mongod cannot start");
        false
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sends a command to the database `admin` of this server, on a new connection.
    pub async fn run_command(&self, command: Document) -> Result<Document> {
        let url = format!("mongodb://{}/?directConnection=true", self.address());
        let client = Client::with_uri_str(url).await?;
        client.database("admin").run_command(command).await
    }

    /// Sends a signal to the process. `STOP` makes it silent, until `CONT`.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Kills the process, and keeps its data.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Kills the process if it still runs, and starts it again with the same port and data.
    pub async fn restart(&mut self) {
        self.kill();
        self.process = Process::start_uncaptured(&mut self.command);
        assert!(self.gets_its_port().await, "another program has taken its port");
    }
}

fn command(program: &str, port: u16, folder: &Path) -> Command {
    // Linux shares the processors between sessions. In ours, mongod would starve among the processes of the other tests.
    let mut command = crate::command("setsid");
    command
        .args(["setpriv", "--pdeathsig=KILL"])
        .args([program, "--unixSocketPrefix=."])
        .arg(format!("--port={port}"))
        .arg("--setParameter=diagnosticDataCollectionEnabled=false")
        // For `configureFailPoint`.
        .arg("--setParameter=enableTestCommands=1")
        .current_dir(folder)
        .stdout(Stdio::null());
    command
}

/// In memory if there is room for several servers, because an fsync can take many seconds on a busy disk.
fn data_folder() -> tempfile::TempDir {
    match rustix::fs::statvfs("/dev/shm") {
        Ok(memory) if memory.f_bavail * memory.f_frsize > 3 << 30 => {
            tempfile::tempdir_in("/dev/shm").unwrap()
        }
        _ => tempfile::tempdir().unwrap(),
    }
}
