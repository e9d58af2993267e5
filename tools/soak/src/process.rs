//! One of the processes as the driver sees it: started, killed, read from, and asked to end.

use std::{
    collections::BTreeSet,
    fmt::Display,
    os::unix::process::ExitStatusExt,
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use leasewarden_harness::happens_within;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdout, Command},
    task::JoinSet,
};

use crate::{
    Error,
    checker::{Checker, Pause},
    client,
    driver::Happened,
    evidence::Timeline,
    node::Options,
    server,
    work::{Line, Stall},
};

/// How long a process may take to end. Its work may be stalled, and its releases may have to wait for a busy API server.
pub(crate) const END_WITHIN: Duration = Duration::from_secs(120);

/// The output of the processes so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Output {
    printed: Arc<Mutex<Printed>>,
    timeline: Option<Timeline>,
}

#[derive(Debug, Default)]
struct Printed {
    checker: Checker,
    problems: Vec<String>,
    /// The runs of jobs and plain locks.
    runs: Happened,
    /// Processes whose last line is incomplete. Only a process that was killed may leave one.
    incomplete: BTreeSet<usize>,
    killed: BTreeSet<usize>,
}

impl Output {
    pub(crate) fn new(timeline: Timeline) -> Self {
        Self {
            printed: Arc::default(),
            timeline: Some(timeline),
        }
    }

    /// Adds a line to the timeline.
    pub(crate) fn log(&self, what: impl Display) {
        if let Some(timeline) = &self.timeline {
            timeline.add(what);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Printed> {
        self.printed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the checker about the output so far.
    pub(crate) fn checker<T>(&self, ask: impl FnOnce(&Checker) -> T) -> T {
        ask(&self.lock().checker)
    }

    pub(crate) fn add_line(&self, process: usize, line: &Line) {
        self.lock().checker.add(process, line);
    }

    pub(crate) fn count_run(&self, kind: &'static str) {
        *self.lock().runs.entry(kind).or_default() += 1;
    }

    pub(crate) fn runs(&self) -> Happened {
        self.lock().runs.clone()
    }

    pub(crate) fn add_pause(&self, pause: Pause) {
        self.lock().checker.add_pause(pause);
    }

    pub(crate) fn add_problem(&self, problem: String) {
        self.log(&problem);
        self.lock().problems.push(problem);
    }

    /// The failures that the checker does not know, such as lines that cannot be read.
    pub(crate) fn problems(&self) -> Vec<String> {
        let printed = self.lock();
        let mut all = printed.problems.clone();
        let unexplained = printed.incomplete.difference(&printed.killed);
        all.extend(unexplained.map(|id| format!("process {id} printed half a line, and nobody killed it")));
        all
    }

    fn add(&self, process: usize, line: &[u8]) {
        let mut printed = self.lock();
        match serde_json::from_slice::<Line>(line) {
            Ok(line) => printed.checker.add(process, &line),
            Err(_) if !line.ends_with(b"\n") => {
                printed.incomplete.insert(process);
            }
            Err(error) => {
                let line = String::from_utf8_lossy(line);
                let problem = format!("process {process}: {error}: {line}");
                printed.problems.push(problem);
            }
        }
    }
}

/// The ids of a node's processes differ by multiples of this.
const IDS_APART: usize = 1000;

/// The number of the node that a process belongs to.
pub(crate) fn number_of(id: usize) -> usize {
    id % IDS_APART
}

/// A process. It is killed when this is dropped, and by the kernel when the driver dies.
pub(crate) struct Node {
    number: usize,
    starts: usize,
    options: Options,
    child: Option<Child>,
    output: Output,
    reading: JoinSet<()>,
    /// Only for a server.
    clients: JoinSet<Result<(), Error>>,
}

impl Node {
    pub(crate) fn new(number: usize, options: Options, output: Output) -> Self {
        Self {
            number,
            starts: 0,
            options,
            child: None,
            output,
            reading: JoinSet::new(),
            clients: JoinSet::new(),
        }
    }

    /// The checker's name for the process. It has another one after each start.
    pub(crate) fn id(&self) -> usize {
        self.number + IDS_APART * self.starts
    }

    pub(crate) fn name(&self) -> &str {
        &self.options.name
    }

    /// Gives the next process another name, as in a new Pod.
    pub(crate) fn rename(&mut self) {
        self.options.name = format!("node-{}.{}", self.number, self.starts);
    }

    /// Each process has a seed of its own, which also names its socket.
    fn process_options(&self) -> Result<Options, Error> {
        let mut options = self.options.clone();
        options.seed = options.seed.wrapping_add(u64::try_from(self.id())?);
        Ok(options)
    }

    /// Call it on the main thread: the kernel ends the process when the thread that started it ends.
    pub(crate) fn start(&mut self) -> Result<(), Error> {
        self.starts += 1;
        let options = self.process_options()?;
        self.output
            .log(format_args!("starts {} as process {}", self.name(), self.id()));
        let timeline = self.output.timeline.as_ref().map(Timeline::file).transpose()?;
        let mut child = Command::new(std::env::current_exe()?)
            .args(["node", &serde_json::to_string(&options)?])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(timeline.map_or_else(Stdio::inherit, Stdio::from))
            .kill_on_drop(true)
            .spawn()?;
        let stdout = child.stdout.take().ok_or("the process has no output")?;
        self.reading.spawn(read(stdout, self.output.clone(), self.id()));
        if self.is_server() {
            self.clients
                .spawn(client::run(options, self.output.clone(), self.id()));
        }
        self.child = Some(child);
        Ok(())
    }

    pub(crate) fn pid(&self) -> Result<Pid, Error> {
        let id = self.child.as_ref().and_then(Child::id);
        let id = id.ok_or_else(|| format!("{} ended by itself", self.name()))?;
        Pid::from_raw(i32::try_from(id)?).ok_or_else(|| "no process".into())
    }

    pub(crate) fn is_server(&self) -> bool {
        self.options.server.is_some()
    }

    /// Lets the work hang that finishes a step next.
    pub(crate) async fn stall(&mut self, stall: Stall) -> Result<(), Error> {
        let input = self.child.as_mut().and_then(|child| child.stdin.as_mut());
        let line = serde_json::to_string(&stall)? + "\n";
        Ok(input
            .ok_or("the process has no input")?
            .write_all(line.as_bytes())
            .await?)
    }

    /// Whether the kernel says that this killed it.
    pub(crate) async fn kill(&mut self) -> Result<bool, Error> {
        let Some(mut child) = self.child.take() else {
            return Ok(false);
        };
        if let Some(status) = child.try_wait()? {
            return Err(format!("{} ended by itself: {status}", self.name()).into());
        }
        self.output.lock().killed.insert(self.id());
        child.start_kill()?;
        let status = child.wait().await?;
        self.clients.shutdown().await;
        Ok(status.signal() == Some(Signal::KILL.as_raw()))
    }

    /// Asks it to end, and waits until all its output was read.
    pub(crate) async fn end(&mut self) -> Result<(), Error> {
        if self.is_server() {
            self.clients.shutdown().await;
            // If it has just been started, SIGTERM would kill it.
            let options = self.process_options()?;
            if !happens_within(END_WITHIN, async || server::is_serving(&options).await).await {
                return Err(format!("{} does not listen on its socket", self.name()).into());
            }
            kill_process(self.pid()?, Signal::TERM)?;
        }
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        drop(child.stdin.take());
        let Ok(status) = tokio::time::timeout(END_WITHIN, child.wait()).await else {
            child.kill().await?;
            return Err(format!("{} did not end when it was asked to", self.name()).into());
        };
        let status = status?;
        if !status.success() {
            return Err(format!("{} ended with {status}", self.name()).into());
        }
        while self.reading.join_next().await.is_some() {}
        Ok(())
    }
}

async fn read(stdout: ChildStdout, output: Output, process: usize) {
    let mut stdout = BufReader::new(stdout);
    let mut line = Vec::new();
    while stdout
        .read_until(b'\n', &mut line)
        .await
        .is_ok_and(|read| read > 0)
    {
        output.add(process, &line);
        line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_was_killed_may_leave_half_a_line() {
        let output = Output::default();
        output.lock().killed.insert(1);
        output.add(1, br#"{"stream":"a","tok"#);
        assert_eq!(output.problems(), Vec::<String>::new());
        output.add(2, br#"{"stream":"a","tok"#);
        output.add(1, b"{\"stream\":\"a\",\"tok\n");
        assert_eq!(output.problems().len(), 2);
    }
}
