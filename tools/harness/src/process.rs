//! A child process that a test watches, signals and ends.
//!
//! Its output goes to files, not pipes. So it never waits for a reader, and all that it has printed can be read as soon as it has
//! ended, even if its own children live on.

use std::{
    fs,
    io::Write,
    process::{Child, ChildStdout, Command, ExitStatus},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::{LIMIT, Output, wait::until};

/// A child process. It is killed when this is dropped. If the test is failing then, its output is printed.
#[derive(Debug)]
pub struct Process {
    child: Child,
    command: String,
    /// Standard output and standard error.
    files: Option<[NamedTempFile; 2]>,
    /// How many bytes of standard output [`line`](Self::line) has returned.
    read: usize,
    has_ended: bool,
    /// How long each wait for it may take.
    limit: Duration,
}

impl Process {
    /// Starts a [`command`](crate::command()), and captures its output.
    pub fn start(command: &mut Command) -> Self {
        let files = [(); 2].map(|()| tempfile::Builder::new().append(true).tempfile().unwrap());
        let [stdout, stderr] = files.each_ref().map(|file| file.as_file().try_clone().unwrap());
        let mut process = Self::start_uncaptured(command.stdout(stdout).stderr(stderr));
        process.files = Some(files);
        process
    }

    /// Starts a command whose output goes where the caller has sent it, such as to a terminal.
    pub fn start_uncaptured(command: &mut Command) -> Self {
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let line = words
            .map(|word| word.to_string_lossy())
            .collect::<Vec<_>>()
            .join(" ");
        Self {
            child: command
                .spawn()
                .unwrap_or_else(|error| panic!("cannot start {line}: {error}")),
            command: line,
            files: None,
            read: 0,
            has_ended: false,
            limit: LIMIT,
        }
    }

    /// Gives each wait another limit than [`LIMIT`], for a process that is slow by design.
    #[must_use]
    pub fn with_limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Its process id, for rustix.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        // Once it was waited for, another process may have its id.
        assert!(!self.has_ended, "{} has ended", self.command);
        kill_process(self.pid(), signal).unwrap();
    }

    /// Kills it, if it still runs. Returns when it is gone.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.has_ended = true;
    }

    /// Writes to its input. The command needs `.stdin(Stdio::piped())`.
    pub fn write(&mut self, input: impl AsRef<[u8]>) {
        let stdin = self.child.stdin.as_mut().expect("its input is an open pipe");
        stdin.write_all(input.as_ref()).unwrap();
    }

    /// Closes its input.
    pub fn close_stdin(&mut self) {
        self.child.stdin = None;
    }

    /// The pipe of an uncaptured command with `.stdout(Stdio::piped())`.
    pub fn take_stdout(&mut self) -> ChildStdout {
        self.child.stdout.take().expect("its output is a pipe")
    }

    /// Its standard output so far.
    pub fn stdout(&self) -> String {
        String::from_utf8_lossy(&self.captured(0)).into_owned()
    }

    /// Its standard error so far.
    pub fn stderr(&self) -> String {
        String::from_utf8_lossy(&self.captured(1)).into_owned()
    }

    fn captured(&self, index: usize) -> Vec<u8> {
        let files = self.files.as_ref();
        files.map_or_else(Vec::new, |files| fs::read(&files[index]).unwrap())
    }

    /// The lines of standard error that are JSON, as with `--log-format=json`.
    pub fn events(&self) -> Vec<Value> {
        self.stderr().lines().flat_map(serde_json::from_str).collect()
    }

    /// Waits until standard error contains `text`.
    pub async fn logs(&self, text: &str) {
        until(self.limit, (&self.command, "logs", text), || {
            self.stderr().contains(text)
        })
        .await;
    }

    /// Waits until its JSON log says that it serves, and returns the first `HOST:PORT`.
    pub async fn address(&self) -> String {
        until(self.limit, (&self.command, "logs its address"), || {
            let mut events = self.events().into_iter();
            events.find_map(|event| Some(event["address"].as_str()?.to_owned()))
        })
        .await
    }

    /// Waits for the next line of standard output.
    pub async fn line(&mut self) -> String {
        self.next_line("").await
    }

    /// Skips lines of standard output until one begins with `start`. Returns its rest, trimmed.
    pub async fn prints(&mut self, start: &str) -> String {
        self.next_line(start).await[start.len()..].trim().to_owned()
    }

    async fn next_line(&mut self, start: &str) -> String {
        let (line, read) = until(self.limit, (&self.command, "prints a line", start), || {
            let (all, mut read) = (self.captured(0), self.read);
            all[read..]
                .split_inclusive(|&byte| byte == b'\n')
                .find_map(|line| {
                    read += line.len();
                    let line = String::from_utf8_lossy(line.strip_suffix(b"\n")?);
                    line.starts_with(start).then(|| (line.into_owned(), read))
                })
        })
        .await;
        self.read = read;
        line
    }

    /// How it has ended, or `None` while it runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().unwrap();
        self.has_ended = status.is_some();
        status
    }

    /// Whether it still runs.
    pub fn is_running(&mut self) -> bool {
        self.status().is_none()
    }

    /// Waits until it has ended. Its input stays open.
    pub async fn ends(&mut self) -> ExitStatus {
        self.ends_within(self.limit).await
    }

    /// Like [`ends`](Self::ends), for a process that takes longer by design.
    pub async fn ends_within(&mut self, limit: Duration) -> ExitStatus {
        let what = (self.command.clone(), "ends");
        until(limit, what, || self.status()).await
    }

    /// Waits until it has ended, and returns its exit code. `None` if a signal has ended it.
    pub async fn code(&mut self) -> Option<i32> {
        self.ends().await.code()
    }

    /// Sends a signal, and waits until it has ended.
    pub async fn ends_after(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        self.ends().await
    }

    /// Closes its input, waits until it has ended, and returns all that it has printed.
    pub async fn output(&mut self) -> Output {
        self.output_within(self.limit).await
    }

    pub(crate) async fn output_within(&mut self, limit: Duration) -> Output {
        self.close_stdin();
        Output {
            status: self.ends_within(limit).await,
            command: self.command.clone(),
            stdout: self.stdout(),
            stderr: self.stderr(),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() && self.files.is_some() {
            eprintln!("--- {}\n{}{}", self.command, self.stdout(), self.stderr());
        }
    }
}
