//! Runs one row. The replica `one` leads, `two` stands by, and then the event happens. Each row checks that:
//!
//! 1. work never overlaps, which each look at the journal checks, and a job runs twice within its hold only after a pause;
//! 2. the work resumes;
//! 3. a failure shows in the log and in the status, and nothing else does.
//!
//! Any process may stand still for 5 s, so each time below leaves more room than that.

use std::time::{Duration, Instant};

use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{Redis, Signal, Store, eventually, output};
use tokio::time::sleep;

use super::{
    Event, Language, Locks, Manner, Row, Watchdog, Work,
    input::Input,
    journal::Journal,
    replica::{PROGRAMS, Replica},
};
use crate::client::LONG;

pub(super) const WATCHDOG: Duration = Duration::from_secs(15);
pub(super) const HOLD: Duration = Duration::from_secs(60);
/// Longer than the time between two renewals, and than the first try of a job.
const SILENCE: Duration = Duration::from_secs(16);
/// In this time, a job is due on each replica, and a standby has asked for the lock.
pub(super) const TURN: Duration = Duration::from_secs(4);

/// No log has one of these, unless its work has raised an error.
const ERRORS: [&str; 3] = ["has failed", "Traceback", "\tat "];
/// No log has one of these, unless its replica has failed.
const ALARMS: [&str; 4] = ["ERROR", "no progress", "in time", "job refused"];

impl Row {
    pub(super) fn ttl(self) -> Duration {
        match self.event {
            Event::Loss | Event::Restart => Duration::from_secs(21),
            Event::Silence => Duration::from_secs(45),
            // So only a release lets the work resume.
            Event::Pause | Event::Sigterm => Duration::from_millis(LONG),
        }
    }

    /// A job in bash uses `leasewarden run`.
    pub(super) fn has_serve(self) -> bool {
        (self.language, self.work) != (Language::Bash, Work::Job)
    }

    fn loses_lock(self) -> bool {
        matches!(self.event, Event::Loss | Event::Restart)
    }

    /// A command and a follower's handler may fail because they were stopped, so that is no failure.
    fn fails_with_error(self) -> bool {
        let is_excused = self.language == Language::Bash || self.work == Work::Follower;
        self.manner == Manner::Raises && (self.event == Event::Silence || !is_excused)
    }

    /// The cause that the status must show.
    fn failure(self) -> Option<&'static str> {
        if self.loses_lock() {
            return Some("one did not renew the lock in time");
        }
        if (self.work, self.event) == (Work::Job, Event::Sigterm) && !self.fails_with_error() {
            return Some("interrupted by a shutdown");
        }
        self.fails_with_error().then_some(match self.language {
            _ if self.work == Work::Follower => "handler",
            Language::Python | Language::Asyncio => "KeyError",
            Language::Node => "RangeError",
            Language::Java => "IllegalStateException",
            Language::Bash => "exit code 3",
        })
    }

    /// Whether the first run goes on after the event.
    fn survives(self) -> bool {
        self.event == Event::Silence && self.work != Work::Job && self.manner != Manner::Raises
    }

    /// The log of `one` must have these texts.
    fn messages(self) -> Vec<&'static str> {
        let competes_again =
            self.work == Work::Service && self.language != Language::Bash && self.event != Event::Sigterm;
        let is_stopped = matches!(self.event, Event::Pause | Event::Sigterm) && !self.fails_with_error();
        let messages = [
            (self.loses_lock() && self.has_serve(), "no longer leading"),
            (self.loses_lock() && !self.has_serve(), "could not renew the lock"),
            (self.fails_with_error(), "the work has broken"),
            (self.fails_with_error() && competes_again, "Competing again in"),
            (self.fails_with_error() && competes_again, "at the earliest"),
            (self.work == Work::Job && is_stopped, "was stopped"),
        ];
        messages
            .into_iter()
            .filter_map(|(applies, text)| applies.then_some(text))
            .collect()
    }
}

struct Scene {
    row: Row,
    one: Replica,
    two: Replica,
    journal: Journal,
    input: Input,
    store: Store,
    redis: Option<Redis>,
    /// No hold has begun before this.
    began: Instant,
}

pub(super) async fn run(row: Row) {
    let mut scene = Scene::start(row).await;
    let first = scene.journal.next_step().await.token;
    assert_eq!(
        first,
        scene.journal.entries()[0].token,
        "the first run has ended by itself"
    );

    scene.cause_event().await;
    scene.work_resumes(first).await;
    scene.status_tells().await;
    scene.log_tells().await;
    scene.shut_down(first).await;
    scene.assert_no_false_alarm();
    if row.work == Work::Follower {
        scene.journal.assert_no_gap();
    }
}

impl Scene {
    async fn start(row: Row) -> Self {
        let client = row.language.client(PROGRAMS);
        let (store, redis) = match row.locks {
            Locks::Leases => (Store::kubernetes().await, None),
            Locks::File => (Store::file(), None),
            Locks::Redis => {
                let redis = Redis::start("").await;
                (Store::at(&redis.url(), ()), Some(redis))
            }
        };
        let input = match row.work {
            Work::Follower => Input::inserts().await,
            _ => Input::lines().await,
        };
        let journal = Journal::new();
        let mut one = Replica::start("one", row, &client, &store, &input, &journal).await;
        let manner = match row.manner {
            Manner::Raises => Manner::Polls,
            other => other,
        };
        let mut two = Replica::start("two", Row { manner, ..row }, &client, &store, &input, &journal).await;
        let began = Instant::now();
        one.compete();
        journal.next_step().await;
        two.compete();
        // If the work's progress did not arrive, the watchdog would end it meanwhile.
        sleep(if row.watchdog == Watchdog::Watched {
            WATCHDOG
        } else {
            TURN
        })
        .await;
        Self {
            row,
            one,
            two,
            journal,
            input,
            store,
            redis,
            began,
        }
    }

    async fn cause_event(&mut self) {
        // Work that waits must end without the help of further input.
        self.input.set_quiet(self.row.loses_lock());
        match self.row.event {
            Event::Loss => {
                // The store still gets one renewal, so the standby waits for a third of the TTL longer. A leader that stands still
                // just when its time ends may write once more, and this keeps that write before the takeover.
                let proxy = self.one.proxy.as_ref().expect("a loss needs Leases");
                proxy.rule(Match::any(), Fault::HoldReply);
                proxy.cut_connections();
            }
            Event::Restart => self.one.restart_serve().await,
            Event::Silence => self.silence().await,
            Event::Pause => self.pause().await,
            Event::Sigterm => self.one.terminate().await,
        }
    }

    async fn silence(&self) {
        let proxies = [&self.one.proxy, &self.two.proxy].into_iter().flatten();
        let rules: Vec<_> = proxies
            .map(|proxy| proxy.rule(Match::any(), Fault::Hold))
            .collect();
        assert!(self.row.locks != Locks::File, "a file is never silent");
        self.redis.iter().for_each(|redis| redis.signal(Signal::STOP));
        if !self.row.survives() {
            self.one.program.touch("finish");
        }
        sleep(SILENCE).await;
        if let Some(leaders) = rules.first() {
            eventually("the leader meets the silence", async || leaders.fired() > 0).await;
        }
        rules.iter().for_each(|rule| rule.release());
        self.redis.iter().for_each(|redis| redis.signal(Signal::CONT));
    }

    async fn pause(&self) {
        self.command(&["pause", "orders", "--reason", "a test"]).await;
        let before = self.journal.entries();
        assert_eq!(
            before.last().unwrap().word,
            "ends",
            "the pause has begun while the work ran"
        );
        sleep(TURN).await;
        let status = self.command(&["status"]).await;
        assert!(status.contains("Paused"), "{status}");
        assert_eq!(self.journal.entries(), before, "work has run during the pause");
        self.command(&["resume", "orders"]).await;
    }

    async fn work_resumes(&self, first: i64) {
        let row = self.row;
        if row.survives() {
            // Until the last renewal before the silence has expired.
            sleep(row.ttl() - SILENCE).await;
            let step = self.journal.next_step().await;
            return assert_eq!(step.token, first, "the silence has ended the leadership");
        }
        self.journal
            .gets("another run begins", |entry| entry.token > first)
            .await;
        if row.work == Work::Job && self.began.elapsed() < HOLD {
            assert!(row.event == Event::Pause, "the job has run twice within its hold");
        }
        // If the first run still waited, it would now write beside the second.
        self.input.set_quiet(false);
        self.one.proxy.iter().for_each(|proxy| proxy.clear_rules());
        self.journal.next_step().await;

        // A command in bash only gets signals, and is killed soon after a loss.
        if row.language != Language::Bash {
            let last = self
                .journal
                .entries()
                .into_iter()
                .rfind(|entry| entry.token == first);
            assert_eq!(
                last.unwrap().word,
                if row.loses_lock() { "loses" } else { "ends" }
            );
        }
    }

    async fn status_tells(&self) {
        // Only wait for a slow renewal, because a failure that shows by mistake would pass after a minute.
        let status = eventually("the leader is not overdue", async || {
            Some(self.command(&["status", "-o", "wide"]).await).filter(|status| !status.contains("Overdue"))
        })
        .await;
        let expected = match self.row.failure() {
            Some(cause) => vec!["Leading", "Failed once", cause],
            None if self.row.watchdog == Watchdog::Watched => vec!["Leading", "with a watchdog"],
            None => vec!["Leading", "without a watchdog"],
        };
        assert!(
            expected.iter().all(|text| status.contains(text)),
            "expected {expected:?}: {status}"
        );
    }

    async fn shut_down(&mut self, first: i64) {
        let row = self.row;
        self.two.terminate().await;
        if row.event != Event::Sigterm {
            if row.work != Work::Job {
                // The replica that the event has hit still competes.
                let step = self.journal.next_step().await;
                assert_eq!(step.token == first, row.survives(), "{step:?}");
            }
            self.one.terminate().await;
        }
        assert_eq!(self.journal.entries().last().unwrap().word, "ends");
    }

    async fn log_tells(&self) {
        for message in self.row.messages() {
            eventually(("`one` logs", message), async || self.one.log().contains(message)).await;
        }
    }

    fn assert_no_false_alarm(&self) {
        let (row, mut texts) = (self.row, Vec::new());
        if !row.fails_with_error() {
            texts.extend(ERRORS);
        }
        if row.failure().is_none() {
            texts.extend(ALARMS);
        }
        if row.event == Event::Restart {
            // The client must notice that its connection has closed, and not only that its time is over.
            texts.extend(["in time", "TimeoutError"]);
        }
        let all = [&ERRORS[..], &ALARMS[..]].concat();
        for (name, texts, log) in [("one", texts, self.one.log()), ("two", all, self.two.log())] {
            let found = texts.iter().find(|text| log.contains(**text));
            assert_eq!(found, None, "the log of `{name}` has a false alarm");
        }
    }

    async fn command(&self, arguments: &[&str]) -> String {
        output(&mut self.store.command(arguments)).await.success()
    }
}
