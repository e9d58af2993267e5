//! A lock service with one fault, which is chosen by its description.

use std::{
    collections::HashSet,
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use leasewarden::{
    FencingToken, Grant, InstanceId, LockError, LockService, LockState, StreamName, Ttl,
    lock::{Clock, InMemoryLockService, ManualClock, Moment, NotHeld, Notes},
};
use tokio::{task::yield_now, time::sleep};

/// No fault of the lock, so the kit must not find any.
pub(crate) const LOST_REPLIES: &str = "replies are slow, and each fourth is lost";

#[derive(Clone)]
pub(crate) struct Faulty {
    fault: &'static str,
    clock: ManualClock,
    locks: InMemoryLockService,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    calls: AtomicU64,
    busy: Mutex<HashSet<StreamName>>,
    deleted: AtomicBool,
}

impl Faulty {
    pub(crate) fn new(fault: &'static str, clock: ManualClock) -> Self {
        Self {
            fault,
            locks: InMemoryLockService::with_clock(clock.clone()),
            clock,
            shared: Arc::default(),
        }
    }

    pub(crate) fn peer(&self) -> Self {
        let locks = self.locks.peer();
        Self {
            locks,
            ..self.clone()
        }
    }

    pub(crate) fn delete(&self, stream: &StreamName) {
        self.locks.delete(stream);
        self.shared.deleted.store(true, Relaxed);
    }

    fn stream(&self, stream: &StreamName) -> StreamName {
        let name = stream.as_str();
        let name = match self.fault {
            "all streams have one lock" => "the only one".to_owned(),
            "stream names ignore case" => name.to_lowercase(),
            "stream names are cut off" => name.chars().take(63).collect(),
            "a prefix is added, but not for notes" => format!("shop/{name}"),
            _ => return stream.clone(),
        };
        StreamName::new(name).unwrap()
    }

    fn instance(&self, id: &InstanceId) -> InstanceId {
        match self.fault {
            "instance ids ignore case" => InstanceId::new(id.as_str().to_lowercase()).unwrap(),
            _ => id.clone(),
        }
    }

    fn ttl(&self, ttl: Ttl) -> Ttl {
        let millis = match self.fault {
            "an expired lock stays with its holder" => return Ttl::MAX,
            "locks expire early" => ttl.as_millis() / 2,
            "TTLs are rounded down" => (ttl.as_millis() / 1000 * 1000).max(1),
            "TTLs overflow" => ttl.as_millis() % (1 << 32),
            _ => return ttl,
        };
        Ttl::new(Duration::from_millis(millis)).unwrap()
    }

    async fn holder(&self, stream: &StreamName) -> Option<InstanceId> {
        let record = self.locks.record(stream).await.unwrap()?;
        Some(InstanceId::new(record.holder).unwrap())
    }

    /// When a request is sent.
    fn send(&self) -> Moment {
        let sent = self.clock.now();
        if self.fault == LOST_REPLIES {
            self.clock.advance(Duration::from_millis(50));
        }
        sent
    }

    /// When its reply arrives, or does not.
    fn reply<T>(&self, answer: Result<T, LockError>) -> Result<T, LockError> {
        if self.fault == LOST_REPLIES {
            self.clock.advance(Duration::from_millis(50));
            if self.shared.calls.fetch_add(1, Relaxed) % 4 == 3 {
                return Err(LockError::Unknown("the reply was lost".to_owned()));
            }
        }
        answer
    }

    fn grant(&self, sent: Moment, ttl: Ttl, answer: Result<Grant, LockError>) -> Result<Grant, LockError> {
        let mut answer = self.reply(answer);
        match &mut answer {
            Ok(grant) => {
                let one = FencingToken::new(1);
                let again =
                    self.fault == "tokens begin again after a deletion" && self.shared.deleted.load(Relaxed);
                let token = if again || self.fault == "all grants have one token" {
                    one
                } else {
                    grant.token
                };
                *grant = Grant::new(sent, ttl, token);
                if self.fault == "grants last too long" {
                    grant.valid_until = sent + ttl.as_duration() * 2;
                }
            }
            Err(LockError::Held { holder, .. }) if self.fault == "a refusal names nobody" => holder.clear(),
            Err(_) => {}
        }
        answer
    }
}

#[async_trait]
impl LockService for Faulty {
    async fn try_acquire(
        &self,
        stream: &StreamName,
        instance: &InstanceId,
        ttl: Ttl,
    ) -> Result<Grant, LockError> {
        let (stream, id, sent) = (self.stream(stream), self.instance(instance), self.send());
        let found = self.locks.record(&stream).await?;
        let mine = found.as_ref().is_some_and(|record| record.holder == id.as_str());
        let expired = found.as_ref().is_some_and(|record| record.expired);
        match self.fault {
            "calls panic" => panic!("the store is on fire"),
            "calls are never answered" => pending().await,
            "nothing is granted" => return Err(LockError::NotHeld(NotHeld::Released)),
            "the holder may not acquire again" if mine && !expired => {
                return Err(LockError::NotHeld(NotHeld::Released));
            }
            "an expired lock is lost to its holder" if mine && expired => {
                return Err(LockError::NotHeld(NotHeld::Expired));
            }
            "everybody is granted the lock" => self.locks.delete(&stream),
            "each grant has a new token" if mine => self.locks.delete(&stream),
            "a refusal renews the lock" if found.is_some() && !mine && !expired => {
                let holder = self.holder(&stream).await.unwrap();
                self.locks.renew(&stream, &holder, ttl).await?;
            }
            "reading and writing are two steps" => {
                for _ in 0..4 {
                    yield_now().await;
                }
                if found.is_none() || mine || expired {
                    self.locks.delete(&stream);
                }
            }
            "a dropped call blocks the lock" => {
                if !self.shared.busy.lock().unwrap().insert(stream.clone()) {
                    return Err(LockError::NotHeld(NotHeld::Released));
                }
                yield_now().await;
                self.shared.busy.lock().unwrap().remove(&stream);
            }
            "a dropped call is applied later" => {
                let (locks, stream, id) = (self.locks.clone(), stream.clone(), id.clone());
                let late = async move {
                    sleep(Duration::from_millis(100)).await;
                    locks.try_acquire(&stream, &id, ttl).await
                };
                return tokio::spawn(late).await.unwrap();
            }
            _ => {}
        }
        let answer = self.locks.try_acquire(&stream, &id, self.ttl(ttl)).await;
        self.grant(sent, ttl, answer)
    }

    async fn renew(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        let (stream, mut id, sent) = (self.stream(stream), self.instance(instance), self.send());
        let mut stored = self.ttl(ttl);
        match self.fault {
            "renewals are refused" => return Err(LockError::NotHeld(NotHeld::Released)),
            "renewals write nothing" => return Ok(Grant::new(sent, ttl, None)),
            "renewals cannot shorten the TTL" => stored = stored.max(Ttl::from_secs(300).unwrap()),
            "anybody may renew" => id = self.holder(&stream).await.unwrap_or(id),
            "each grant has a new token" => return self.try_acquire(&stream, &id, ttl).await,
            _ => {}
        }
        let answer = match self.locks.renew(&stream, &id, stored).await {
            Err(LockError::NotHeld(NotHeld::Released)) if self.fault == "a free lock can be renewed" => {
                self.locks.try_acquire(&stream, &id, ttl).await
            }
            Err(LockError::NotHeld(NotHeld::Expired)) if self.fault == "an expired lock can be renewed" => {
                self.locks.try_acquire(&stream, &id, ttl).await
            }
            answer => answer,
        };
        self.grant(sent, ttl, answer)
    }

    async fn release(&self, stream: &StreamName, instance: &InstanceId) -> Result<(), LockError> {
        let (stream, id) = (self.stream(stream), self.instance(instance));
        self.send();
        match self.fault {
            "releases are ignored" => return Ok(()),
            "anybody may release" => self.locks.delete(&stream),
            "a needless release is an error" if self.holder(&stream).await.as_ref() != Some(&id) => {
                return Err(LockError::NotHeld(NotHeld::Released));
            }
            _ => {}
        }
        self.reply(self.locks.release(&stream, &id).await)
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        self.send();
        let mut record = self.locks.record(&self.stream(stream)).await?;
        match (self.fault, &mut record) {
            ("the record is empty", _) => record = None,
            ("a free lock has a record", None) => record = Some(LockState::new("somebody")),
            ("an expired lock has no record", Some(found)) if found.expired => record = None,
            ("an expired lock has a state", Some(found)) => found.expired = false,
            ("the record has another token", Some(found)) => found.token = FencingToken::new(i64::MAX),
            _ => {}
        }
        self.reply(Ok(record))
    }

    async fn changed(&self, stream: &StreamName, instance: &InstanceId, held: bool) {
        let is_free = || async { self.locks.lock_state(stream).await.unwrap().is_none() };
        match self.fault {
            "changes are told all the time" => {}
            "changes are never told" => pending().await,
            "earlier changes are not told" if is_free().await => pending().await,
            _ => self.locks.changed(stream, instance, held).await,
        }
    }

    fn notes(&self) -> Option<Notes> {
        self.locks.notes()
    }

    fn clock(&self) -> &dyn Clock {
        &self.clock
    }
}
