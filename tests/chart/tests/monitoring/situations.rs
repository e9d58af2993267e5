//! Plays half an hour or more in the life of a stream within seconds.
//!
//! A story is a list of steps. For each [`Lock`] in it, a real operator gets a Lease as a replica would leave it, and is scraped once. The
//! story then repeats those scrapes, and only sets their counters.

use std::collections::HashMap;

use k8s_openapi::jiff::Timestamp;
use leasewarden_harness::eventually;
use serde_json::{Value, json};

use crate::{
    operator::{HIDDEN_CAUSE, Operator, Scrape},
    replay::{Alert, INTERVAL, Replay},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Holding {
    Held,
    Overdue,
    Expired,
    Released,
    Paused,
}

/// A Lease, the report about the work in it as JSON, and the state that the operator must give it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Lock(
    pub(crate) Holding,
    pub(crate) &'static str,
    pub(crate) &'static str,
);

/// The lock is like this for so many seconds.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// After an acquisition.
    Lead(Lock, usize),
    /// After a finished run.
    Finish(Lock, usize),
    Then(Lock, usize),
}

pub(crate) struct Stories {
    operator: Operator,
    /// The `spec.alertLabels`, if the stream is declared.
    pub(crate) declared: Option<Value>,
    pub(crate) replay: Replay,
    scraped: HashMap<Lock, Scrape>,
}

impl Stories {
    pub(crate) async fn new() -> Self {
        Self::of(Operator::start().await)
    }

    pub(crate) fn of(operator: Operator) -> Self {
        Self {
            operator,
            declared: None,
            replay: Replay::default(),
            scraped: HashMap::new(),
        }
    }

    /// Adds a story that repeats until the end. What Prometheus sees depends on when it scrapes, so this tries two times.
    pub(crate) async fn add(&mut self, name: &str, steps: &[Step], alert: Option<&Alert>) {
        for delay in [0, 20] {
            let scrapes = self.scrapes(steps, delay).await;
            self.replay
                .case(&format!("{name}, scraped {delay} s later"), &scrapes, alert);
        }
    }

    pub(crate) async fn scrapes(&mut self, steps: &[Step], delay: usize) -> Vec<Scrape> {
        let (mut scrapes, mut seconds, mut transitions, mut finished) = (Vec::new(), 0, 1, 1);
        for step in steps.iter().cycle() {
            let (Step::Lead(lock, lasts) | Step::Finish(lock, lasts) | Step::Then(lock, lasts)) = *step;
            transitions += u32::from(matches!(step, Step::Lead(..)));
            finished += u32::from(matches!(step, Step::Finish(..)));
            seconds += lasts;
            let mut scrape = self.scrape(lock).await;
            for (counter, value) in [
                ("transitions_total{", transitions),
                (r#"state="Transitions""#, transitions),
                ("finished_runs_total{", finished),
                (r#"state="FinishedRuns""#, finished),
            ] {
                for line in scrape.0.iter_mut().filter(|line| line.contains(counter)) {
                    *line = format!("{} {value}", line.rsplit_once(' ').unwrap().0);
                }
            }
            scrapes.resize(
                seconds
                    .saturating_sub(delay)
                    .div_ceil(INTERVAL)
                    .min(self.replay.scrapes()),
                scrape,
            );
            if scrapes.len() == self.replay.scrapes() {
                break;
            }
        }
        scrapes
    }

    async fn scrape(&mut self, lock: Lock) -> Scrape {
        if !self.scraped.contains_key(&lock) {
            let scrape = self.record(&format!("stream-{}", self.scraped.len()), lock).await;
            let work: Value = serde_json::from_str(lock.1).unwrap_or_default();
            let cause = work.get("problem").or(work.get("failure"));
            let scrape = scrape.with_cause(cause.unwrap_or(&HIDDEN_CAUSE.into()));
            self.scraped.insert(lock, scrape);
        }
        self.scraped[&lock].clone()
    }

    async fn record(&self, stream: &str, lock: Lock) -> Scrape {
        let (operator, Lock(holding, work, state)) = (&self.operator, lock);
        if let Some(labels) = &self.declared {
            operator.declare(stream, labels).await.unwrap();
        }
        operator.apply(&lease(stream, holding, work)).await.unwrap();
        let must_be_held = !matches!(holding, Holding::Expired | Holding::Released);
        eventually(lock, async || {
            let scrape = operator.scrape(stream).await;
            let (has_lease, is_held) = (
                scrape.value("transitions_total").is_some(),
                scrape.value("held") == Some(1),
            );
            let shows_it = has_lease && is_held == must_be_held && (state.is_empty() || scrape.is(state));
            if shows_it { Ok(scrape) } else { Err(scrape) }
        })
        .await
    }
}

pub(crate) fn lease(stream: &str, holding: Holding, work: &str) -> Value {
    let (holder, ttl) = match holding {
        Holding::Held | Holding::Released => ("worker-1", 3600),
        // The leader is overdue for the last third of the TTL.
        Holding::Overdue => ("worker-1", 27),
        Holding::Expired => ("worker-1", 1),
        Holding::Paused => ("paused: repair (kim)", 3600),
    };
    let is_released = holding == Holding::Released;
    let work: Value = serde_json::from_str(work).unwrap();
    let term = json!({"id": "1", "holder": holder, "transitions": 1, "released": is_released, "work": work});
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": stream,
            "labels": {"app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock"},
            "annotations": {"leasewarden.dev/stream": stream, "leasewarden.dev/term": term.to_string()},
        },
        "spec": {
            "holderIdentity": if is_released { "" } else { holder }, "leaseDurationSeconds": ttl, "leaseTransitions": 1,
            "renewTime": format!("{:.6}", Timestamp::now()),
        },
    })
}
