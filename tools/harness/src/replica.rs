//! Replicas that compete for a stream in the process of the test.

use std::sync::{Arc, Mutex};

use leasewarden::{
    LeaderElector, Leadership, LockError, LockService, Ttl, election::ElectionEvent, lock::Operation,
};
use tokio::task::JoinHandle;

use crate::{LIMIT, wait::until, within};

/// One of several replicas of a program that compete for one stream, and the events of its elector.
pub struct Replica {
    /// Its elector.
    pub elector: LeaderElector,
    stream: String,
    events: Arc<Mutex<Vec<ElectionEvent>>>,
}

impl Replica {
    /// Creates a replica for the stream `orders`. It competes once you call `leads` or `competes`.
    pub fn new(locks: impl LockService + 'static, name: &str, ttl: u64) -> Self {
        Self::of("orders", locks, name, ttl)
    }

    /// Creates a replica for another stream.
    pub fn of(stream: &str, locks: impl LockService + 'static, name: &str, ttl: u64) -> Self {
        let events = Arc::<Mutex<Vec<_>>>::default();
        let told = Arc::clone(&events);
        let elector = LeaderElector::new(locks)
            .name(name)
            .unwrap()
            .ttl(Ttl::from_secs(ttl).unwrap());
        Self {
            elector: elector.on_event(move |event| told.lock().unwrap().push(event.clone())),
            stream: stream.to_owned(),
            events,
        }
    }

    /// Waits until it leads.
    pub async fn leads(&self) -> Leadership {
        self.competes().leads().await
    }

    /// Begins to compete.
    pub fn competes(&self) -> Standby {
        let (elector, stream) = (self.elector.clone(), self.stream.clone());
        Standby(tokio::spawn(async move { elector.lead(stream).await.unwrap() }))
    }

    /// Competes, and returns as soon as it knows that another replica holds the lock.
    pub async fn stands_by(&self) -> Standby {
        self.events.lock().unwrap().clear();
        let standby = self.competes();
        self.was_refused().await;
        standby
    }

    /// Waits until it knows that another replica holds the lock.
    pub async fn was_refused(&self) {
        until(LIMIT, "it is refused", || self.told(is_refusal) > 0).await;
    }

    /// Waits for `n` more renewals.
    pub async fn renews(&self, n: usize) {
        let before = self.told(is_renewal);
        until(LIMIT, (n, "more renewals"), || {
            self.told(is_renewal) >= before + n
        })
        .await;
    }

    /// How many such events there were.
    pub fn told(&self, such: impl Fn(&ElectionEvent) -> bool) -> usize {
        self.events().iter().filter(|event| such(event)).count()
    }

    /// All events so far.
    pub fn events(&self) -> Vec<ElectionEvent> {
        self.events.lock().unwrap().clone()
    }
}

fn is_refusal(event: &ElectionEvent) -> bool {
    matches!(
        event,
        ElectionEvent::Request {
            error: Some(LockError::Held { .. }),
            ..
        }
    )
}

fn is_renewal(event: &ElectionEvent) -> bool {
    matches!(
        event,
        ElectionEvent::Request {
            operation: Operation::Renew,
            error: None,
            ..
        }
    )
}

/// A replica that waits for its turn. Dropping this does not end the waiting.
pub struct Standby(JoinHandle<Leadership>);

impl Standby {
    /// Waits until it leads.
    pub async fn leads(self) -> Leadership {
        within("it leads", self.0).await.unwrap()
    }

    /// Waits until it leads after `before`, which must have ended by then.
    pub async fn succeeds(self, before: &Leadership) -> Leadership {
        let after = self.leads().await;
        assert!(!before.is_valid(), "two leaders: {before:?} {after:?}");
        assert!(after.token() > before.token(), "{before:?} {after:?}");
        after
    }

    /// Whether it does not lead yet.
    pub fn is_waiting(&self) -> bool {
        !self.0.is_finished()
    }

    /// Gives up, as when the caller of `lead` goes away.
    pub fn give_up(self) {
        self.0.abort();
    }
}
