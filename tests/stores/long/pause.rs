//! `pause`, `resume` and `transfer` of the program, in each state of a stream, on all four stores.

use std::{fs, process::Command, time::Duration};

use futures_util::future::join_all;
use leasewarden_harness::{Output, Process, Signal, Store, eventually_within, output_within};

const PATIENCE: Duration = Duration::from_secs(300);

/// Answers SIGTERM as many programs do, but only once the file `slow` is gone.
const SERVICE: &str = r#"trap 'touch "$LEASEWARDEN_STREAM.draining"; while [ -e "$LEASEWARDEN_STREAM.slow" ]; do sleep 0.1; done; exit 130' TERM
    echo >> "$LEASEWARDEN_STREAM.starts"; sleep 3600 & wait"#;
const FAILS: &str = r#"echo >> "$LEASEWARDEN_STREAM.starts"; exit 130"#;

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    NeverSeen,
    Idle,
    MinimumHold,
    HoldAfterStall,
    Failing,
    Moving,
    Paused,
}

use State::*;

struct Stream<'a> {
    store: &'a Store,
    name: String,
    state: State,
    replicas: Vec<Process>,
    transfer: Option<Process>,
}

impl<'a> Stream<'a> {
    async fn new(store: &'a Store, state: State, purpose: &str) -> Self {
        let mut stream = Self {
            store,
            name: format!("{state:?}-{purpose}").to_lowercase(),
            state,
            replicas: Vec::new(),
            transfer: None,
        };
        match state {
            NeverSeen => {}
            Idle => stream.job(0).await,
            MinimumHold => drop(
                stream
                    .says("run --no-wait --ttl=10m --min-hold=1h -- true", 0, "")
                    .await,
            ),
            HoldAfterStall => drop(
                stream
                    .says(
                        "run --no-wait --ttl=10m --min-hold=1h --watchdog=1s -- sleep 3600",
                        124,
                        "",
                    )
                    .await,
            ),
            Failing => stream.start(FAILS).await,
            Moving => {
                fs::write(stream.file("slow"), "").unwrap();
                stream.start(SERVICE).await;
                stream.start(SERVICE).await;
                stream.transfer = Some(Process::start(&mut stream.command("transfer --timeout=1h")));
                eventually_within(PATIENCE, "it drains", async || stream.file("draining").exists()).await;
            }
            Paused => {
                stream.start(SERVICE).await;
                stream.pause().await;
            }
        }
        stream
    }

    fn file(&self, kind: &str) -> std::path::PathBuf {
        self.store.folder().join(format!("{}.{kind}", self.name))
    }

    fn starts(&self) -> usize {
        fs::read(self.file("starts")).unwrap_or_default().len()
    }

    /// The stream's name follows the first word.
    fn command(&self, line: &str) -> Command {
        let mut words: Vec<_> = line.split(' ').collect();
        words.insert(1, &self.name);
        let mut command = self.store.command(&words);
        command.env("USER", "kim");
        command
    }

    async fn start(&mut self, script: &str) {
        let mut run = self.command("run --restart --ttl=10m -- sh -c");
        self.replicas.push(Process::start(run.arg(script)));
        eventually_within(PATIENCE, "it has started", async || self.starts() > 0).await;
    }

    /// If the stream is moving, its leader ends only after the command has started.
    async fn output(&self, command: &mut Command) -> Output {
        let finish = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let _ = fs::remove_file(self.file("slow"));
        };
        if self.file("slow").exists() {
            return tokio::join!(output_within(PATIENCE, command), finish).0;
        }
        output_within(PATIENCE, command).await
    }

    async fn says(&self, line: &str, code: i32, text: &str) -> String {
        self.output(&mut self.command(line)).await.assert(code, text)
    }

    async fn job(&self, code: i32) {
        self.says("run --no-wait --ttl=10m -- true", code, "").await;
    }

    async fn pause(&self) {
        self.says("pause --reason=migration --timeout=5m", 0, "is paused")
            .await;
    }

    async fn works_again(&self, starts: usize) {
        if self.replicas.is_empty() {
            return self.job(0).await;
        }
        eventually_within(PATIENCE, ("it works again", &self.name), async || {
            self.starts() > starts
        })
        .await;
    }

    async fn end(self) {
        for mut process in self.transfer.into_iter().chain(self.replicas) {
            process.signal(Signal::TERM);
            process.ends_within(PATIENCE).await;
        }
    }
}

async fn no_work_starts_after_a_pause(stream: &Stream<'_>) {
    if stream.state == NeverSeen {
        stream
            .says("pause --reason=migration", 1, "add --allow-unknown")
            .await;
        stream
            .says("pause --reason=migration --allow-unknown", 0, "is paused")
            .await;
    }
    stream.pause().await;
    let starts = stream.starts();
    stream.pause().await;
    stream.job(75).await;
    stream.says("transfer", 1, "is paused").await;
    if stream.state == Failing {
        // Its backoff would hide a pause that does not hold.
        tokio::time::sleep(Duration::from_secs(4)).await;
    }
    assert_eq!(stream.starts(), starts, "{}", stream.name);
    stream.says("resume", 0, "is resumed").await;
    stream.says("resume", 0, "was not paused").await;
    stream.works_again(starts).await;
}

async fn resume_ends_only_a_pause(stream: &Stream<'_>) {
    if stream.state == Paused {
        stream.says("resume", 0, "is resumed").await;
    }
    for _ in 0..2 {
        match stream.state {
            NeverSeen => stream.says("resume", 1, "there is no stream").await,
            _ => stream.says("resume", 0, "was not paused").await,
        };
    }
    match stream.state {
        MinimumHold | HoldAfterStall => stream.job(75).await,
        _ => stream.works_again(1).await,
    }
}

async fn a_transfer_works_or_says_why_not(stream: &Stream<'_>) {
    for _ in 0..2 {
        let output = stream.output(&mut stream.command("transfer --timeout=5m")).await;
        match stream.state {
            NeverSeen => output.assert(1, "there is no stream"),
            MinimumHold | HoldAfterStall => output.assert(1, "only its minimum hold is left"),
            Paused => output.assert(1, "is paused"),
            // These have a leader at some moments. All replicas are on one machine.
            Failing | Moving if output.stderr.contains("is still on") => output.assert(0, "_"),
            Idle | Failing | Moving => output.assert(1, "nobody leads"),
        };
    }
    match stream.state {
        MinimumHold | HoldAfterStall | Paused => stream.job(75).await,
        _ => stream.works_again(1).await,
    }
}

async fn a_second_person_extends_a_pause_without_a_gap(store: &Store) {
    let stream = Stream::new(store, Paused, "extend").await;
    let lee = async |line: &str| stream.output(stream.command(line).env("USER", "lee")).await;
    stream
        .says("pause --reason=migration --for=1h", 0, "for 60m")
        .await;
    lee("pause --reason=migration --for=10m")
        .await
        .assert(1, "lasts longer than yours");
    lee("pause --reason=backup --for=2h")
        .await
        .assert(1, "give the same reason");
    lee("pause --reason=migration --for=2h")
        .await
        .assert(0, "is paused for");
    stream.says("who", 1, "is paused: migration (lee)").await;
    stream.pause().await;
    lee("pause --reason=migration")
        .await
        .assert(0, "until you resume it");
    assert_eq!(stream.starts(), 1);
    stream.says("resume", 0, "is resumed").await;
    stream.works_again(1).await;
    stream.end().await;
}

async fn all_cases(store: Store) {
    let states = [
        NeverSeen,
        Idle,
        MinimumHold,
        HoldAfterStall,
        Failing,
        Moving,
        Paused,
    ];
    let in_state = async |state| {
        for purpose in ["pause", "resume", "transfer"] {
            let stream = Stream::new(&store, state, purpose).await;
            match purpose {
                "pause" => no_work_starts_after_a_pause(&stream).await,
                "resume" => resume_ends_only_a_pause(&stream).await,
                _ => a_transfer_works_or_says_why_not(&stream).await,
            }
            stream.end().await;
        }
    };
    tokio::join!(
        join_all(states.map(in_state)),
        a_second_person_extends_a_pause_without_a_gap(&store)
    );
}

#[tokio::test]
async fn on_a_file() {
    all_cases(Store::file()).await;
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn on_one_server() {
        all_cases(Store::mongodb().await).await;
    }
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases() {
        all_cases(Store::kubernetes().await).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn on_redis() {
        all_cases(Store::redis().await).await;
    }
}
