//! One process of MongoDB.

use std::{
    os::unix::net::UnixStream,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use mongodb::{Client, bson::Document, error::Result};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::machine::{LIMIT, free_port, require};

/// The exit code of `mongod` if another program has its port.
const PORT_IN_USE: i32 = 48;

/// A server that ends when this is dropped, or when the thread that started it ends.
pub struct Mongod {
    /// Its port on 127.0.0.1.
    pub port: u16,
    command: Command,
    process: Child,
    folder: tempfile::TempDir,
}

impl Mongod {
    pub(crate) async fn start(arguments: &[&str]) -> Self {
        require("mongod");
        let begun = Instant::now();
        loop {
            // Another program may take the port before the server does.
            let (port, folder) = (free_port(), data_folder());
            let mut command = command(port, folder.path());
            let process = command.args(arguments).spawn().unwrap();
            let mut server = Self {
                port,
                command,
                process,
                folder,
            };
            if server.gets_its_port().await {
                return server;
            }
            assert!(begun.elapsed() < LIMIT, "it finds no free port");
        }
    }

    async fn gets_its_port(&mut self) -> bool {
        // It creates this socket when it has got the port.
        let socket = self.folder.path().join(format!("mongodb-{}.sock", self.port));
        let begun = Instant::now();
        while UnixStream::connect(&socket).is_err() {
            if let Some(status) = self.process.try_wait().unwrap() {
                assert_eq!(status.code(), Some(PORT_IN_USE), "mongod cannot start");
                return false;
            }
            assert!(begun.elapsed() < LIMIT, "it does not start");
            sleep(Duration::from_millis(50)).await;
        }
        true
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
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Kills the process, and keeps its data.
    pub fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Kills the process if it still runs, and starts it again with the same port and data.
    pub async fn restart(&mut self) {
        self.kill();
        self.process = self.command.spawn().unwrap();
        assert!(self.gets_its_port().await, "another program has taken its port");
    }
}

impl Drop for Mongod {
    fn drop(&mut self) {
        self.kill();
    }
}

fn command(port: u16, folder: &Path) -> Command {
    // Linux shares the processors between sessions. In ours, mongod would starve among the processes of the other tests.
    let mut command = Command::new("setsid");
    command
        .args(["setpriv", "--pdeathsig=KILL"])
        .args(["mongod", "--dbpath=.", "--unixSocketPrefix=."])
        .arg(format!("--port={port}"))
        // Several servers run at once. The cache of each could grow to half of the memory, and its journal would take 200 MB.
        .arg("--wiredTigerCacheSizeGB=0.25")
        .arg("--wiredTigerEngineConfigString=log=(file_max=10MB)")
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
