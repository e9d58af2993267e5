//! Starts the programs of `tools/bench/clients`, which only take locks and read the clock.
//!
//! A program's argument is the store's address, for the rival. Each line of its input asks for a turn: `SIDE MILLISECONDS NAME...`. Each name
//! gets a caller, which takes that lock again and again until the time is up. The answer is a line of JSON, with a pair for each lock: when it
//! was asked for, and when it was released, in seconds since the turn began.
//!
//! A program exits at any error, and if two callers hold one lock. Callers that share a lock yield while they hold it, so that this would show.

use std::{
    io::{self, BufRead, BufReader},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};

use leasewarden_harness::{LIMIT, Process, command};

use crate::{
    setup::{self, REPOSITORY},
    stores::store::{Kind, Result},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Client {
    Python,
    Asyncio,
    Node,
    Java,
    Bash,
}

impl Client {
    /// The program that `hack/tools.sh` can install. Maven comes with a JDK.
    pub(super) fn tool(self) -> Option<&'static str> {
        match self {
            Self::Node => Some("node"),
            Self::Java => Some("mvn"),
            Self::Python | Self::Asyncio | Self::Bash => None,
        }
    }

    /// The side that uses our client.
    pub(super) fn call(self) -> &'static str {
        match self {
            Self::Python => "lock",
            Self::Asyncio => "aio.lock",
            Self::Node => "withLock",
            Self::Java => "runWithLock",
            Self::Bash => "lead",
        }
    }

    /// The side that uses another library.
    pub(super) fn rival(self, store: Kind, must_wait: bool) -> Option<&'static str> {
        match (self, store) {
            (Self::Python, Kind::Redis) => Some("redis-py"),
            (Self::Python, Kind::SQLite) => Some("filelock"),
            (Self::Asyncio, Kind::Redis) => Some("redis.asyncio"),
            (Self::Asyncio, Kind::SQLite) => Some("filelock.asyncio"),
            (Self::Node, Kind::Redis) => Some("redlock"),
            (Self::Node, Kind::SQLite) => Some("proper-lockfile"),
            (Self::Java, Kind::Redis) => Some("Redisson"),
            (Self::Java, Kind::MongoDB) if !must_wait => Some("ShedLock"),
            _ => None,
        }
    }

    /// How long its compiler needs to optimize the code of all sides.
    pub(super) fn warm_up_seconds(self) -> u64 {
        match self {
            Self::Java => 15,
            Self::Node => 2,
            Self::Python | Self::Asyncio | Self::Bash => 0,
        }
    }

    /// Returns the command of its program, which uses the sources in `checkout`, and never an installed client. It needs the folder `work`.
    pub(super) fn prepare(self, checkout: &Path, work: &Path) -> Result<Command> {
        let (clients, programs) = (
            checkout.join("clients"),
            Path::new(REPOSITORY).join("tools/bench/clients"),
        );
        let search = |first: &Path, second: PathBuf| std::env::join_paths([first, &second]);
        let mut program;
        match self {
            Self::Python | Self::Asyncio => {
                let path = search(&clients.join("python/src"), rivals("python")?)?;
                program = command("python3");
                program
                    .arg(programs.join("take_locks.py"))
                    .env("PYTHONPATH", path);
            }
            Self::Node => {
                symlink(clients.join("node"), work.join("leasewarden"))?;
                let path = search(work, rivals("node")?.join("node_modules"))?;
                program = command("node");
                program
                    .arg(programs.join("take_locks.mjs"))
                    .env("NODE_PATH", path);
            }
            Self::Java => {
                let path = search(work, rivals("java")?.join("*"))?;
                setup::run(
                    command("javac")
                        .arg("-sourcepath")
                        .arg(clients.join("java/src/main/java"))
                        .arg("-d")
                        .args([work, &programs.join("TakeLocks.java")])
                        .env("CLASSPATH", &path),
                )?;
                program = command("java");
                // A log entry has two lines by default, and only the second would show that it is about a wait.
                program
                    .args([
                        "-Djava.util.logging.SimpleFormatter.format=%5$s%6$s%n",
                        "TakeLocks",
                    ])
                    .env("CLASSPATH", path);
            }
            Self::Bash => {
                program = command("bash");
                program
                    .arg(programs.join("take_locks.sh"))
                    .env("CLIENT", clients.join("bash/leasewarden.sh"));
            }
        }
        Ok(program)
    }
}

/// Installs the other libraries of a language, unless the cache has them. Returns their folder.
fn rivals(language: &str) -> Result<PathBuf> {
    let mut script = Command::new(format!("{REPOSITORY}/hack/clients.sh"));
    let output = script
        .args(["rivals", language])
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("cannot install the other libraries for {language}").into());
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}

/// A running program. It is killed when this is dropped.
pub(super) struct Program {
    process: Process,
    answers: Receiver<String>,
}

impl Program {
    pub(super) fn start(prepared: &Command, url: &str, store: &str) -> Result<Self> {
        let (log, stderr) = io::pipe()?;
        let mut process = Process::start_uncaptured(
            command(prepared.get_program())
                .args(prepared.get_args())
                .arg(store)
                .envs(
                    prepared
                        .get_envs()
                        .filter_map(|(name, value)| Some((name, value?))),
                )
                .env("LEASEWARDEN_URL", url)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(stderr),
        );
        // Each caller of a shared lock may log its wait, which would hide the other warnings.
        let warnings = BufReader::new(log).lines().map_while(io::Result::ok);
        let warnings = warnings
            .filter(|line| !line.contains("waiting for the lock") && !line.contains("--trace-warnings"));
        thread::spawn(|| warnings.for_each(|line| eprintln!("{line}")));
        let (sender, answers) = mpsc::channel();
        let mut lines = BufReader::new(process.take_stdout())
            .lines()
            .map_while(io::Result::ok);
        thread::spawn(move || lines.try_for_each(|line| sender.send(line)));
        Ok(Self { process, answers })
    }

    /// Returns when each lock was asked for and released. The callers share that many `locks`.
    pub(super) fn turn(
        &mut self,
        side: &str,
        time: Duration,
        callers: u16,
        locks: u16,
    ) -> Result<Vec<[f64; 2]>> {
        // A program that has failed may have left its locks held.
        let id = self.process.id();
        let side_in_name = side.replace('.', "-").to_lowercase();
        let names = (0..callers).map(|caller| format!("{side_in_name}-{id}-{}", caller % locks));
        let names = names.collect::<Vec<_>>().join(" ");
        let ended = || format!("the program has ended during `{side}`; standard error has the reason").into();
        if !self.process.is_running() {
            return Err(ended());
        }
        self.process
            .write(format!("{side} {} {names}\n", time.as_millis()));
        match self.answers.recv_timeout(LIMIT) {
            Ok(line) => Ok(serde_json::from_str(&line)?),
            Err(RecvTimeoutError::Timeout) => Err(format!("a turn of `{side}` takes over {LIMIT:?}").into()),
            Err(RecvTimeoutError::Disconnected) => Err(ended()),
        }
    }
}
