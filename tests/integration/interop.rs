//! Other users of the same Lease: client-go's elector, which many controllers use, and people with kubectl.
//!
//! The tests look for two leaders at once. Each elector reports when it leads, and all use the same clock. client-go's elector
//! does not look at the clock while it works. So it leads from `OnStartedLeading` until its work has ended, or its process was
//! stopped. Our elector leads while its `Leadership` is valid.

pub mod client_go;
mod handovers;
mod kubectl;
mod late_release;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasewarden::{
    Leadership, LeaseLockService, LockError,
    election::{DeploymentMode, ElectionEvent, LeaderElectionCoordinator, Role},
};
use leasewarden_harness::{
    electors::{Overlap, Span, overlaps},
    now,
};

use crate::support::{LIMIT, Replica, eventually};

/// A leadership as the work saw it.
#[derive(Debug, Clone)]
struct Term {
    stream: String,
    token: i64,
    span: Span,
}

/// All leaderships of ours, in the order in which the work began.
#[derive(Debug, Clone, Default)]
struct Log(Arc<Mutex<Vec<Term>>>);

impl Log {
    fn terms(&self) -> Vec<Term> {
        self.0.lock().unwrap().clone()
    }

    fn spans(&self, stream: &str) -> Vec<Span> {
        let terms = self.terms().into_iter().filter(|term| term.stream == stream);
        terms.map(|term| term.span).collect()
    }

    fn tokens(&self, stream: &str) -> Vec<i64> {
        let mut terms = self.terms();
        terms.retain(|term| term.stream == stream);
        terms.iter().map(|term| term.token).collect()
    }

    /// How often this one has led.
    fn led(&self, id: &str) -> usize {
        self.terms().iter().filter(|term| term.span.who == id).count()
    }

    /// Checks the leadership again and again. It reads the clock just before each check. If the leadership is then valid, it was
    /// valid at that time.
    async fn work(self, id: String, leadership: Leadership) {
        let from = now();
        if !leadership.is_valid() {
            return;
        }
        let term = Term {
            stream: leadership.stream().to_string(),
            token: leadership.token().unwrap().get(),
            span: Span {
                who: id,
                from,
                to: from,
            },
        };
        let nth = {
            let mut terms = self.0.lock().unwrap();
            terms.push(term);
            terms.len() - 1
        };
        let mut stopping = false;
        loop {
            let to = now();
            if leadership.is_valid() {
                self.0.lock().unwrap()[nth].span.to = to;
            }
            if stopping {
                return;
            }
            tokio::select! {
                _ = leadership.stop_requested() => stopping = true,
                () = tokio::time::sleep(Duration::from_millis(2)) => {}
            }
        }
    }
}

/// A replica of a program of ours that competes for some streams.
struct Ours {
    id: String,
    replica: Replica,
    coordinator: LeaderElectionCoordinator,
}

impl Ours {
    fn start(locks: LeaseLockService, id: &str, ttl: u64, streams: &[&str], log: &Log) -> Self {
        let replica = Replica::new(locks, id, ttl);
        let coordinator = LeaderElectionCoordinator::new(replica.elector.clone());
        for stream in streams {
            let (log, id) = (log.clone(), id.to_owned());
            let work = move |leadership| log.clone().work(id.clone(), leadership);
            coordinator
                .register(stream, DeploymentMode::SingleLeader, work)
                .unwrap();
        }
        coordinator.start_all().unwrap();
        let id = id.to_owned();
        Self {
            id,
            replica,
            coordinator,
        }
    }

    fn is_leader(&self, stream: &str) -> bool {
        self.coordinator.status(stream).unwrap().role == Role::Leader
    }

    async fn leads(&self, stream: &str) {
        eventually((&self.id, "leads", stream), || async {
            self.is_leader(stream).then_some(())
        })
        .await;
    }

    /// Waits until it stands by for this leader.
    async fn stands_by(&self, leader: &str) {
        let refused = |event: &ElectionEvent| match event {
            ElectionEvent::Request {
                error: Some(LockError::Held { holder, .. }),
                ..
            } => holder.starts_with(leader),
            _ => false,
        };
        eventually((&self.id, "stands by for", leader), || async {
            (self.replica.told(refused) > 0).then_some(())
        })
        .await;
    }

    async fn shut_down(&self) {
        self.coordinator.shutdown(LIMIT).await.unwrap();
    }
}

fn assert_never_two_at_once(spans: &[Span]) {
    let found: Vec<Overlap> = overlaps(spans);
    assert!(found.is_empty(), "two led at once: {found:#?}");
}

fn assert_tokens_rise(log: &Log, stream: &str) {
    let tokens = log.tokens(stream);
    assert!(tokens.is_sorted_by(|a, b| a < b), "{stream}: {tokens:?}");
}
