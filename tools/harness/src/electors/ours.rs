//! Our own coordinator in the process of the test, with work that records when it leads. It leads while its `Leadership` is valid.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasewarden::{
    Leadership, LeaseLockService, LockError,
    election::{DeploymentMode, ElectionEvent, LeaderElectionCoordinator, Role},
};

use super::Span;
use crate::{LIMIT, Replica, now, wait::until};

/// A leadership as the work saw it.
#[derive(Debug, Clone)]
pub struct Term {
    stream: String,
    token: i64,
    /// The leaderships, with their times.
    pub span: Span,
}

/// All leaderships of ours, in the order in which the work began.
#[derive(Debug, Clone, Default)]
pub struct Terms(Arc<Mutex<Vec<Term>>>);

impl Terms {
    /// All of them so far.
    pub fn all(&self) -> Vec<Term> {
        self.0.lock().unwrap().clone()
    }

    /// When a stream was led.
    pub fn spans(&self, stream: &str) -> Vec<Span> {
        let terms = self.all().into_iter().filter(|term| term.stream == stream);
        terms.map(|term| term.span).collect()
    }

    /// Checks that each leadership of a stream has a higher token than the one before.
    pub fn assert_tokens_rise(&self, stream: &str) {
        let terms = self.all().into_iter().filter(|term| term.stream == stream);
        let tokens: Vec<_> = terms.map(|term| term.token).collect();
        assert!(tokens.is_sorted_by(|a, b| a < b), "{stream}: {tokens:?}");
    }

    /// How often this one has led.
    pub fn led(&self, id: &str) -> usize {
        self.all().iter().filter(|term| term.span.who == id).count()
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
                () = leadership.stop_requested() => stopping = true,
                () = tokio::time::sleep(Duration::from_millis(2)) => {}
            }
        }
    }
}

/// A replica of a program of ours that competes for some streams.
pub struct Ours {
    /// Its name.
    pub id: String,
    replica: Replica,
    /// Its coordinator.
    pub coordinator: LeaderElectionCoordinator,
}

impl Ours {
    /// Begins to compete, with a TTL in seconds.
    pub fn start(locks: LeaseLockService, id: &str, ttl: u64, streams: &[&str], terms: &Terms) -> Self {
        let replica = Replica::new(locks, id, ttl);
        let coordinator = LeaderElectionCoordinator::new(replica.elector.clone());
        for stream in streams {
            let (terms, id) = (terms.clone(), id.to_owned());
            let work = move |leadership| terms.clone().work(id.clone(), leadership);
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

    /// Whether its coordinator says that it leads.
    pub fn is_leader(&self, stream: &str) -> bool {
        self.coordinator.status(stream).unwrap().role == Role::Leader
    }

    /// Waits until it leads.
    pub async fn leads(&self, stream: &str) {
        until(LIMIT, (&self.id, "leads", stream), || self.is_leader(stream)).await;
    }

    /// Waits until it stands by for this leader.
    pub async fn stands_by(&self, leader: &str) {
        let refused = |event: &ElectionEvent| match event {
            ElectionEvent::Request {
                error: Some(LockError::Held { holder, .. }),
                ..
            } => holder.starts_with(leader),
            _ => false,
        };
        until(LIMIT, (&self.id, "stands by for", leader), || {
            self.replica.told(refused) > 0
        })
        .await;
    }

    /// Stops its work, and releases its locks.
    pub async fn shut_down(&self) {
        self.coordinator.shutdown(LIMIT).await.unwrap();
    }
}
