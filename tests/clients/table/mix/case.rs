//! Plays one stream, and judges its journal. It returns faults and does not panic, so that a round shows all of them.

use std::{fs, time::Duration};

use leasewarden_harness::{LIMIT, Store, happens_within, output, output_within};
use tokio::{sync::Mutex, time::sleep};

use super::{
    super::{
        journal::{Entry, overlap},
        scenario::TURN,
    },
    plan::{Case, Fate, Kind, Move},
};

const ENDS: [&str; 3] = ["quits", "finishes", "loses"];
/// Commands start in turn. Forty at once would compete for the processors, and for the same slots for their notes.
const COMMAND_GAP: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(240);

/// Whether the work itself has written this, so that it ran at that moment.
fn is_work(entry: &Entry) -> bool {
    ["begins", "works", "lingers"].contains(&&*entry.word) || ENDS.contains(&&*entry.word)
}

/// One leadership, as the journal shows it.
struct Run {
    pod: String,
    end: Option<String>,
    /// The result or the error that the caller got.
    result: Option<String>,
}

impl Case {
    fn runs(&self) -> Vec<Run> {
        let entries = self.journal.unchecked_entries();
        let run = |begin: &Entry| {
            let mut own = entries.iter().filter(|entry| entry.token == begin.token);
            let end = own.clone().find(|entry| ENDS.contains(&&*entry.word));
            Run {
                pod: begin.replica.clone(),
                end: end.map(|entry| entry.word.clone()),
                result: own.find(|entry| !is_work(entry)).map(|entry| entry.word.clone()),
            }
        };
        entries
            .iter()
            .filter(|entry| entry.word == "begins")
            .map(run)
            .collect()
    }

    pub(super) fn has(&self, word: &str) -> bool {
        self.journal
            .unchecked_entries()
            .iter()
            .any(|entry| entry.word == word)
    }

    pub(super) fn end_long_step(&self, pod: Fate) {
        fs::write(self.journal.path().with_file_name(format!("{pod:?}")), "").unwrap();
    }

    /// Runs the command, if there is one. A pause lasts until each rival has asked for the lock.
    pub(super) async fn command(&self, store: &Store, queue: &Mutex<()>) -> Option<String> {
        let command = self.command?;
        let turn = queue.lock().await;
        sleep(COMMAND_GAP).await;
        drop(turn);
        let mut process = store.command(match command {
            Move::Pause => &["pause", "--reason=a test"],
            Move::Transfer => &["transfer"],
        });
        process.args([&self.stream, &format!("--timeout={TIMEOUT:?}")]);
        let result = output_within(TIMEOUT + LIMIT, &mut process).await;
        if !result.status.success() {
            return Some(result.to_string());
        }
        if command == Move::Pause {
            self.journal.note("pauses");
            sleep(TURN).await;
            self.journal.note("resumes");
            output(&mut store.command(&["resume", &self.stream]))
                .await
                .success();
        }
        None
    }

    /// Lets the first run end, and looks at the status. The rival is in its long step until then, or it would clear a failure.
    pub(super) async fn hand_over(&self, store: &Store, queue: &Mutex<()>) -> Option<String> {
        sleep(self.delay).await;
        self.end_long_step(self.pod);
        let keeps_hold = self.kind.is_job() && self.command.is_none();
        let mut status = String::new();
        let has_ended = happens_within(LIMIT, async || {
            let runs = self.runs();
            if runs.len() == 1 && !(keeps_hold && runs[0].result.is_some()) {
                return false;
            }
            let _turn = queue.lock().await;
            let shown = output(&mut store.command(&["status", &self.stream, "-o", "wide"])).await;
            status = shown.stdout + &shown.stderr;
            // The caller may hear of the end before the store does.
            shown.status.success()
                && (runs.len() > 1 || status.contains("Idle") || status.contains("Failing"))
        })
        .await;
        self.end_long_step(self.pod.rival());
        // The shutdown at the end of the round must not reach a job or a plain lock.
        let is_idle =
            async || self.kind == Kind::Service || self.runs().iter().all(|run| run.result.is_some());
        if !has_ended || !happens_within(LIMIT, is_idle).await {
            return Some(format!("the work has not ended, or has not resumed: {status}"));
        }
        let has_failed = keeps_hold && self.kind == Kind::Job;
        let is_right = match has_failed {
            true => status.contains("Failing") && status.contains("Failed once (interrupted by a shutdown)"),
            false => !status.contains("Fail"),
        };
        let expected = if has_failed { "the shutdown as a" } else { "no" };
        let row = status.lines().nth(1).unwrap_or_default();
        (!is_right).then(|| format!("the status must show {expected} failure: {row}"))
    }

    /// A run without an end was killed, which only a loss does.
    pub(super) fn has_lost_lock(&self) -> bool {
        let mut runs = self.runs().into_iter();
        runs.any(|run| run.end.is_none_or(|end| end == "loses"))
    }

    /// Call this when all programs have ended.
    pub(super) fn faults(&self) -> Vec<String> {
        let (entries, runs, mut faults) = (self.journal.unchecked_entries(), self.runs(), Vec::new());
        let work: Vec<_> = entries.iter().filter(|entry| is_work(entry)).cloned().collect();
        faults.extend(overlap(&work));
        let pause = entries.iter().skip_while(|entry| entry.word != "pauses");
        let in_pause = pause
            .take_while(|entry| entry.word != "resumes")
            .find(|entry| is_work(entry));
        faults.extend(in_pause.map(|entry| format!("work has run in the pause: {entry:?}")));
        if self.has_lost_lock() {
            faults.push("work has lost its lock".to_owned());
        }

        for (index, run) in runs.iter().enumerate().filter(|_| self.kind != Kind::Service) {
            // Unlike a job, a plain lock reports its program's shutdown even if the work has not seen it.
            let is_told = !self.kind.is_job() && self.pod == Fate::Terminates && index == 0;
            let is_whole = run.end.as_deref() == Some("finishes") && !is_told;
            if run.result.as_deref() != Some(if is_whole { "returns" } else { "interrupted" }) {
                let Run { end, result, .. } = run;
                faults.push(format!(
                    "the work's end is {end:?}, but its caller got {result:?}"
                ));
            }
        }
        if self.kind.is_job() && self.command.is_none() && runs.len() > 1 {
            faults.push("the job has run twice within its hold".to_owned());
        }

        // The checks above prove nothing unless the planned situation has come about.
        let end = if self.kind.is_blind() { "finishes" } else { "quits" };
        let is_planned = runs[0].pod == format!("{:?}", self.pod) && runs[0].end.as_deref() == Some(end);
        if !self.has_lost_lock() && !is_planned {
            faults.push(format!("the first run was to end with {end:?}"));
        }
        if self.kind.is_job() && !self.has("skips") {
            faults.push("the job was never due on the rival".to_owned());
        }
        faults
    }
}
