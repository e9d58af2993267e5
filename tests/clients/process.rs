//! A process whose output a test reads.

use std::{
    fs,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use leasewarden_harness::LIMIT;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::{sleep, timeout},
};

pub(crate) async fn eventually(what: &str, mut check: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !check().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(LIMIT, wait).await.expect(what);
}

/// It runs in an empty folder, and is killed when this is dropped.
pub(crate) struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    folder: TempDir,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let log = fs::File::create(folder.path().join("log")).unwrap();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.current_dir(&folder).kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines, folder }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn touch(&self, name: &str) {
        fs::write(self.file(name), "").unwrap();
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.file("log")).unwrap()).into_owned()
    }

    pub(crate) async fn logs(&self, text: &str) {
        eventually(text, async || self.log().contains(text)).await;
    }

    /// Skips lines until one begins like this, and returns its rest.
    pub(crate) async fn prints(&mut self, start: &str) -> String {
        let search = async {
            loop {
                let line = self.lines.next_line().await.unwrap().expect(start);
                if let Some(rest) = line.strip_prefix(start) {
                    return rest.trim().to_owned();
                }
                println!("{line}");
            }
        };
        timeout(LIMIT, search).await.expect(start)
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id().unwrap()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.id().cast_signed()).unwrap(), signal).unwrap();
    }

    pub(crate) async fn ends(&mut self) -> ExitStatus {
        timeout(LIMIT, self.child.wait()).await.expect("it ends").unwrap()
    }

    pub(crate) async fn fails_with(&mut self, text: &str) {
        assert_eq!(self.ends().await.code(), Some(1));
        assert!(self.log().contains(text), "{text}");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Only a test that fails shows this.
        eprintln!("{}", self.log());
    }
}
