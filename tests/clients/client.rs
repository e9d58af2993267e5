//! Starts the programs in `programs/`. Each language has the same one, with the arguments MODE STREAM TTL_MS.
//!
//! - `once` leads once, and `again` leads until SIGTERM. The work prints `leads TOKEN`, and fails if the file `fail` exists. When it is
//!   asked to stop, it prints `finishing` ten times a second, until the file `finish` exists (`finished`) or the lock is `lost`.
//! - `job` leads once, and returns at once. `raises` does that with an error, and `complains` calls `fail` with a megabyte.
//! - `watched` leads until SIGTERM, with a watchdog of `$WATCHDOG_MS`. Each second, the work shows progress and prints `works`. If the
//!   file `hang` exists, it removes it, and hangs until the lock is lost.
//! - `limited` waits for at most `$WAIT_MS`, and then prints `refused CODE`, or leads. Its work prints `works` until `finish` exists.
//! - `scheduled` runs a job for each line of its input, with a minimum hold of `$MIN_HOLD_MS`. It prints `job ran`, `job skipped` or
//!   `job refused CODE`. The line `fail` lets the job fail, which prints `job failed`.
//! - `returns` leads until SIGTERM, and its work returns at once.
//! - `locks` acquires, renews and releases the lock under the stream's name, and then acquires it as `STREAM2`.
//!
//! At the end, it prints `done`.

use std::{
    fs,
    ops::{Deref, DerefMut},
    path::PathBuf,
    process::{Command, Stdio},
};

use leasewarden_harness::{Process, Release, command};
use tempfile::TempDir;

use crate::server::Server;

/// Longer than a test waits. So a lock that becomes free was released, and did not expire.
pub(crate) const LONG: u64 = 600_000;

/// The language and the program of each client.
pub(crate) const PROGRAMS: [(&str, &str); 5] = [
    ("python", "client.py"),
    ("python", "client_asyncio.py"),
    ("node", "client.mjs"),
    ("java", "Client"),
    ("bash", "client.sh"),
];

/// A file of the repository: that of the release, or today's.
pub(crate) fn read(file: &str, release: Option<&Release>) -> String {
    let source = release.map_or(env!("CARGO_MANIFEST_DIR").into(), Release::source);
    fs::read_to_string(source.join(file)).expect(file)
}

/// The folder with the installed package and the programs: those of the release, or today's.
pub(crate) fn installed(language: &str, release: Option<&Release>) -> PathBuf {
    folder(["install", language], release)
}

/// The folder in which a recipe was built: that of the release, or today's. Both get today's package.
pub(crate) fn recipe(name: &str, release: Option<&Release>) -> PathBuf {
    folder(["recipe", name], release)
}

fn folder(arguments: [&str; 2], release: Option<&Release>) -> PathBuf {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/hack/clients.sh"));
    script.args(arguments).args(release.map(|_| "previous"));
    let output = script.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap().trim_end().into()
}

pub(crate) fn java(class_path: &[PathBuf], class: &str) -> Command {
    let mut command = command("java");
    command.args([
        "-enableassertions",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-cp",
    ]);
    command.arg(std::env::join_paths(class_path).unwrap()).arg(class);
    command
}

pub(crate) struct Client {
    pub(crate) language: &'static str,
    pub(crate) program: &'static str,
    folder: PathBuf,
    server_release: Option<Release>,
}

impl Client {
    pub(crate) fn new(language: &'static str, program: &'static str, release: Option<&Release>) -> Self {
        Self {
            language,
            program,
            folder: installed(language, release),
            server_release: None,
        }
    }

    pub(crate) fn with_server_of(mut self, release: Release) -> Self {
        self.server_release = Some(release);
        self
    }

    /// A server of the version that this client is tested with.
    pub(crate) async fn server(&self) -> Server {
        Server::new().await.of(self.server_release.as_ref())
    }

    pub(crate) fn command(&self, url: &str, mode: &str, stream: &str, ttl_ms: u64) -> Command {
        let script = |interpreter| {
            let mut command = command(interpreter);
            command.arg(self.folder.join(self.program));
            command
        };
        let mut command = match self.language {
            "java" => java(
                &["leasewarden.jar", "client"].map(|part| self.folder.join(part)),
                self.program,
            ),
            "python" if mode == "follower" => script("python-with-pymongo"),
            "python" => script("python3"),
            other => script(other),
        };
        command.args([mode, stream, &ttl_ms.to_string()]);
        command.envs([
            ("LEASEWARDEN_URL", url),
            ("PYTHONUNBUFFERED", "1"),
            ("LC_ALL", "C.UTF-8"),
        ]);
        command
    }

    pub(crate) fn start(&self, url: &str, mode: &str) -> Program {
        Program::start(&mut self.command(url, mode, "orders", LONG))
    }
}

/// A process in an empty folder, whose files tell its work what to do.
pub(crate) struct Program {
    process: Process,
    folder: TempDir,
}

impl Program {
    pub(crate) fn start(command: &mut Command) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let process = Process::start(command.current_dir(&folder).stdin(Stdio::piped()));
        Self { process, folder }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn touch(&self, name: &str) {
        fs::write(self.file(name), "").unwrap();
    }

    pub(crate) async fn fails_with(&mut self, text: &str) {
        assert_eq!(self.code().await, Some(1));
        assert!(self.stderr().contains(text), "{text}");
    }
}

impl Deref for Program {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Program {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

/// Lets the work go on for a second after the request to stop, in which a faulty client would release the lock.
pub(crate) async fn keeps_finishing(program: &mut Process) {
    for _ in 0..10 {
        program.prints("finishing").await;
    }
}
