//! The work of a leader, in small steps.
//!
//! A step begins while the leadership is valid, and is never cancelled. If the process is paused in the middle of a step, it
//! finishes the step when it continues, as a request that is already on its way would. The work reports a [`Line`] about each
//! leadership, with times of the boot clock, which all processes of a machine share.

use std::{sync::Arc, time::Duration};

use leasewarden::FencingToken;
use leasewarden_harness::now;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::store::Client;

/// The record of one leadership. Times are nanoseconds of the boot clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) stream: String,
    pub(crate) token: i64,
    /// Just before the leadership was first found valid.
    pub(crate) first: u64,
    /// Just before it was last found valid.
    pub(crate) last: u64,
    /// Whether the process ended it by itself, while it was valid.
    pub(crate) handed_over: bool,
    /// How the work hung, if the watchdog has ended the leadership for that.
    pub(crate) stalled: Option<Stall>,
}

/// How work hangs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stall {
    /// It waits for something that never comes. It can be dropped, so the lock is released.
    Future,
    /// It blocks a thread, which keeps its clone of the leadership. That wakes after the lock has expired, and finishes its step.
    Thread,
}

/// The next action of the work after a step.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Next {
    Step,
    HandOver,
    /// It shows no more progress.
    Hang,
}

impl Next {
    pub(crate) fn hand_over_if(is_time: bool) -> Self {
        if is_time { Self::HandOver } else { Self::Step }
    }
}

/// How often the leadership is checked while a step is under way.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// How often a leadership that goes on is reported, in nanoseconds.
const REPORT_EVERY: u64 = 50_000_000;

/// How long a process pauses after most hand-overs, in milliseconds, so that another one leads.
const AWAY_MS: std::ops::Range<u64> = 100..500;

/// The work of one process for one stream.
#[derive(Clone)]
pub(crate) struct Work {
    pub(crate) stream: String,
    pub(crate) store: Arc<Client>,
    pub(crate) report: Arc<dyn Fn(&Line) + Send + Sync>,
    pub(crate) random: fastrand::Rng,
}

impl Work {
    /// Works until the leadership is lost, or until `after_step` ends it. Returns the last line that it has reported.
    pub(crate) async fn run(
        &mut self,
        token: FencingToken,
        is_valid: impl Fn() -> bool,
        mut after_step: impl FnMut() -> Next,
    ) -> Option<Line> {
        // Read the clock first. If the leadership is valid after that, it was valid at this time, even if the process was
        // paused in between.
        let first = now();
        if !is_valid() {
            return None;
        }
        let mut line = Line {
            stream: self.stream.clone(),
            token: token.get(),
            first,
            last: first,
            handed_over: false,
            stalled: None,
        };
        let (report, mut reported) = (&self.report, first);
        report(&line);
        let mut check = |line: &mut Line| {
            let before = now();
            let valid = is_valid();
            if valid {
                line.last = before;
                if before > reported + REPORT_EVERY {
                    reported = before;
                    report(line);
                }
            }
            valid
        };
        while check(&mut line) {
            let pause = if self.random.u8(..) < 32 { 50..150 } else { 1..10 };
            let pause = Duration::from_millis(self.random.u64(pause));
            let (store, stream) = (Arc::clone(&self.store), self.stream.clone());
            let mut writing = tokio::spawn(async move { store.step(stream, token, pause).await });
            // A hand-over waits for the step. So only a lost leadership leaves a late write behind, and only faults cause
            // damage in the store that checks no tokens. If the store refuses the token, the leadership continues.
            while timeout(CHECK_EVERY, &mut writing).await.is_err() {
                check(&mut line);
            }
            match after_step() {
                Next::Step => sleep(Duration::from_millis(self.random.u64(5..30))).await,
                Next::HandOver => {
                    line.handed_over = check(&mut line);
                    break;
                }
                // Only the checks go on, so that the checker knows for how long the leadership stays valid.
                Next::Hang => {
                    while check(&mut line) {
                        sleep(CHECK_EVERY).await;
                    }
                }
            }
        }
        report(&line);
        Some(line)
    }

    /// When a leader that begins now should hand over, by the boot clock. `term_ms` is the average.
    pub(crate) fn end_of_term(&mut self, term_ms: u64) -> u64 {
        now() + self.random.u64(..=2 * term_ms) * 1_000_000
    }

    /// Leaves the stream to the others for a moment. Sometimes it competes again at once.
    pub(crate) async fn stay_away(&mut self) {
        if self.random.u8(..) >= 32 {
            sleep(Duration::from_millis(self.random.u64(AWAY_MS))).await;
        }
    }
}
