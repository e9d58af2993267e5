//! [`LeaseLockService`]: carries out what [`Known::decide`](super::protocol::known::Known::decide) says, one call at a time for each instance id.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    api::Api,
    by_name::NamedWatches,
    mark,
    name::Naming,
    notes::NoteLeases,
    protocol::{instance::InstanceState, known::Step, wire::Lease, write},
    recent::RecentLeases,
    slow::warn_if_slow,
    stream::StreamState,
    throttle::admission::{Call, Permit, wait_for_retry_after},
};
use crate::{
    lock::{
        Clock, Grant, InstanceId, LockError, LockRequest, LockService, LockState, Moment, Operation,
        StreamName, Ttl, lock_service, random_below,
    },
    support::{mutex::lock, request_log::log_wait},
};

/// The most requests of one call. If many contenders write at once, some requests get a conflict.
const MAX_STEPS: usize = 16;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit of a call. Only a renewal may take longer, if the lock is still valid for longer. The limit is capped at 60 s. Otherwise,
/// with a TTL of an hour, a few calls that get no reply could keep all others from acquiring for an hour.
fn call_limit(ttl: Ttl) -> Duration {
    ttl.holder_share().min(Duration::from_secs(60))
}

/// How often a standby polls a Lease that no watch covers.
pub(super) const POLL: Duration = Duration::from_secs(1);

/// Locks on Kubernetes: one `coordination.k8s.io/v1` Lease for each stream.
///
/// Cheap to clone: clones share their connections. It needs the permissions `get`, `create`, `update`, `list` and `watch` on leases in
/// its namespace. Without `list` and `watch` it works too, but each standby then sends a request every second. If the Role
/// lists Leases in `resourceNames`, standbys watch them by name.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use leasewarden::{LeaderElector, LeaseLockService};
///
/// let locks = LeaseLockService::connect().await?;
/// let elector = LeaderElector::new(locks);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct LeaseLockService {
    pub(super) api: Arc<Api>,
    /// The host of the API server, for the log.
    pub(super) server: Arc<str>,
    /// The random id by which other processes recognize this one in a Lease, even if they have the same name.
    pub(super) process: Arc<str>,
    pub(super) naming: Naming,
    /// The Leases whose names the log has shown.
    pub(super) announced: Arc<Mutex<HashSet<Arc<str>>>>,
    pub(super) clock: Arc<dyn Clock>,
    /// The state of each stream, keyed by the name of its Lease.
    pub(super) streams: Arc<Mutex<HashMap<Arc<str>, Arc<StreamState>>>>,
    pub(super) recent: Arc<RecentLeases>,
    /// The first few Leases that this process has used, which decide what it watches.
    pub(super) first_leases: watch::Sender<Vec<Arc<str>>>,
    /// True while this process has no permission to watch all Leases.
    pub(super) is_watch_forbidden: Arc<AtomicBool>,
    pub(super) named_watches: Arc<NamedWatches>,
    pub(super) notes: Arc<NoteLeases>,
    /// The watch task, which ends when the last clone of the service is dropped. The task's own clone has `None`, to avoid a cycle.
    pub(super) watch: Option<Arc<AbortOnDropHandle<()>>>,
}

impl LeaseLockService {
    /// The namespace of the Leases.
    pub fn namespace(&self) -> &str {
        &self.api.namespace
    }

    /// The name of the Lease that locks `stream`, for `kubectl get lease`.
    ///
    /// It is the stream's name if that is a DNS label of at most 52 characters. Otherwise it has a readable part and a hash. For
    /// example, the Lease of `Orders` is `orders-xw7ukzxksfz`. If you have set a prefix, that comes first. With
    /// [`exact_name`](super::LeaseLockServiceBuilder::exact_name), it is always the stream's name.
    pub fn lease_name(&self, stream: &StreamName) -> String {
        self.naming.lease(stream.as_str())
    }

    /// Starts a call. This is not `async`, for the same reason as [`spawn`](Self::spawn).
    fn start_call(
        &self,
        request: LockRequest<'_>,
    ) -> impl Future<Output = Result<Option<Grant>, LockError>> + use<> {
        let service = self.clone();
        let stream = self.stream(request.stream);
        let (name, id) = (request.stream.clone(), request.instance.clone());
        let is_release = request.operation == Operation::Release;
        self.spawn(async move {
            // Rebuild the request from owned values, because the task cannot borrow from the caller.
            let request = LockRequest {
                stream: &name,
                instance: &id,
                ..request
            };
            let grant = service.run_call(&stream, request).await?;
            if is_release {
                service.forget(stream, &id);
            }
            Ok(grant)
        })
    }
}

lock_service!(
    impl LockService for LeaseLockService {
        async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
            self.naming.check(request.stream.as_str())?;
            self.start_call(request).await
        }

        async fn may_hold(&self, stream: &StreamName, instance: &InstanceId) -> bool {
            let stream = self.stream(stream);
            let own = stream.instance(instance, self.clock.now());
            let own = own.lock().await; // a call that was just dropped may not have ended yet
            let known = stream.known();
            let holder = known.lease.as_ref().and_then(Lease::holder_who_may_act);
            holder == Some(instance.as_str()) || !own.is_forgettable(self.clock.now(), known.version())
        }

        async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
            self.naming.check(stream.as_str())?;
            let service = self.clone();
            let stream = self.stream(stream);
            self.spawn(async move { service.read(&stream).await }).await
        }

        /// Checks the cached Lease first, so that a change before this call is not missed.
        ///
        /// After a release, a single standby writes at once. If there are many, a standby that has already lost a race for the lock first
        /// waits for a random time, and writes nothing if another one was quicker. The one that has waited longest writes at once.
        async fn changed(&self, name: &StreamName, instance: &InstanceId, held: bool) {
            let stream = self.stream(name);
            if !held && let Some(error) = stream.known().held_by_deleted(self.clock.now(), self.clock.wall(), instance) {
                log_wait(name, format_args!("the Lease was deleted while its holder may still work, so the lock counts as {error}"));
            }
            let poll = self.clock.now() + POLL;
            let mut backoff = Duration::ZERO;
            loop {
                let changed = stream.changes.notified();
                let (mut due, is_watched) = {
                    let known = stream.known();
                    (known.recheck_at(instance, held), known.is_watched())
                };
                let by_name = !held && self.is_watch_forbidden.load(Relaxed);
                let named_watch = if by_name { self.named_watches.ensure(&stream) } else { None };
                let has_watch = !by_name || named_watch.is_some() && stream.is_watched_by_name.load(Relaxed);
                let gets_events = is_watched && has_watch;
                if !held && !gets_events {
                    due = due.min(poll);
                }
                if !held && let Some(twin) = &stream.twin {
                    due = due.max(twin.next_poll());
                }
                if due == Moment::NEVER {
                    changed.await; // a leader needs no timer here, and a timer needs memory
                } else if due > self.clock.now() {
                    backoff = stream.backoff(instance);
                    tokio::select! {
                        () = changed => {}
                        () = self.clock.sleep_until(due) => {}
                    }
                } else if !backoff.is_zero() && !held {
                    log_wait(name, "this process has lost an earlier race for the lock, and backs off");
                    sleep(random_below(std::mem::take(&mut backoff))).await;
                } else {
                    return;
                }
            }
        }

        fn clock(&self) -> &dyn Clock {
            &*self.clock
        }
    }
);

impl LeaseLockService {
    /// Makes one call, as soon as it is admitted.
    async fn run_call(
        &self,
        stream: &StreamState,
        request: LockRequest<'_>,
    ) -> Result<Option<Grant>, LockError> {
        let operation = request.operation;
        let own = stream.instance(request.instance, self.clock.now());
        let mut own = own.lock().await; // one call of an instance at a time
        let started = self.clock.now();
        let held_until = own.held_until(started);
        let was_releasing = matches!(&own.unconfirmed, Some(write) if write.grant.is_none());
        if operation == Operation::Release {
            stream.known().releasing(&own);
            stream.changes.notify_waiters();
        }
        own.begin(
            operation,
            (operation != Operation::Release).then_some(request.ttl),
        );
        if operation == Operation::Acquire {
            own.container = None;
            self.announce(stream);
        }
        own.report = request.report;
        own.replaces = request.replaces;
        let limit = call_limit(own.ttl);
        let (call, left) = match (operation, held_until) {
            (Operation::Release, Some(_)) => (Call::Release, limit),
            // A retried release has no grant any more, but is just as urgent while the standbys wait for it.
            (Operation::Release, None) if was_releasing && started < stream.known().expires() => {
                (Call::Release, limit)
            }
            (_, Some(end)) => (
                Call::Renewal,
                end.since(started).saturating_sub(request.grace_period),
            ),
            (Operation::Acquire, None) if !request.may_wait => (Call::Job, limit),
            (_, None) => (Call::Acquisition, limit),
        };
        let retry_at = || self.api.retry_after.end(&stream.lease);
        let streams = lock(&self.streams).len();
        let admission = &self.api.admission;
        let admitted = admission.admit(call, request.stream, own.ttl, retry_at(), left, streams);
        let mut permit = admitted.await?;
        if operation == Operation::Acquire && request.crash_takeover {
            // Read the container's mark for crash takeover only after admission. Such reads run one at a time, so thousands at once would time out.
            own.container = Box::pin(mark::of_this_container()).await;
        }
        let deadline = match (operation, held_until) {
            (Operation::Renew, Some(end)) => end,
            _ => self.clock.now() + limit,
        };
        // Boxed, because thousands of calls may wait for their permits.
        let answer = Box::pin(self.run_steps(stream, &mut own, operation, deadline, &mut permit)).await;
        permit.end(answer.as_ref().err(), retry_at().is_some());
        answer
    }

    /// Sends requests until `Known::decide` has an answer, a request fails, or the time is up. `model/contender.rs` mirrors this loop, so
    /// add a new branch there too, or list it in `docs/dev/proof.md`.
    async fn run_steps(
        &self,
        stream: &StreamState,
        own: &mut InstanceState,
        operation: Operation,
        mut deadline: Moment,
        permit: &mut Permit,
    ) -> Result<Option<Grant>, LockError> {
        let mut is_fresh = false;
        let has_ended = own.report.as_ref().is_some_and(|report| report.outcome.is_some());
        let mut may_lack_outcome = has_ended && own.unconfirmed.is_some();
        let is_leader = own.held_until(self.clock.now()).is_some();
        let must_check_twin = operation == Operation::Acquire && !is_leader;
        let mut unchecked_twin = stream.twin.as_deref().filter(|_| must_check_twin);
        // A renewal takes two rounds. The first one sends the write, and the reply has the new Lease. In the second one, `decide` finds
        // the write in that Lease, and returns the grant.
        for _ in 0..MAX_STEPS {
            let (now, wall) = (self.clock.now(), self.clock.wall());
            let limit = deadline.since(now);
            let (step, version) = {
                let known = stream.known();
                (known.decide(now, wall, own, operation, is_fresh), known.version())
            };
            if matches!(step, Step::Create | Step::Write(_))
                && let Some(twin) = unchecked_twin.take()
            {
                // Boxed, because few calls need it.
                own.last_twin_token = Box::pin(self.check_twin(twin, &own.id, limit)).await?;
                continue;
            }
            let is_read = matches!(step, Step::Read);
            let is_write = matches!(step, Step::Write(_));
            let sent = Instant::now();
            let reply = match step {
                Step::Done(answer) => {
                    own.end(&answer);
                    // The confirmed write may be an earlier one, whose reply was lost and which lacks the work's outcome. Write once more,
                    // because no later renewal would store the outcome.
                    if matches!(answer, Ok(Some(_))) && may_lack_outcome {
                        may_lack_outcome = false;
                        continue;
                    }
                    if operation == Operation::Acquire && answer.is_ok() {
                        stream.races().won(stream.contender(&own.id));
                    }
                    return answer;
                }
                Step::Read => self.api.get(&stream.lease, limit).await?,
                Step::Create => {
                    let lease = write::free(&stream.lease, self.namespace(), stream.known().stream(), wall);
                    let reply = pin!(self.api.create(&lease, limit));
                    let reply = warn_if_slow(&self.api, &stream.lease, reply).await;
                    if let Err(LockError::ActionRequired(_)) = reply {
                        // Make the next call read first. Somebody may create the Lease by hand, which no watch or refused create would show.
                        stream.known().mark_stale();
                    }
                    reply?
                }
                // In an overload, skip a renewal that would probably be too late. Without an overload, send it: the delay may just have ended.
                Step::Write(_)
                    if operation == Operation::Renew
                        && self.api.admission.is_overloaded()
                        && self.api.queue_time() > Some(limit) =>
                {
                    return Err(LockError::Unknown(
                        "the API server needs longer for a write than the lock has left".to_owned(),
                    ));
                }
                Step::Write(write) => {
                    // Pin the future here. If it were passed by value, it would take up its memory twice.
                    let reply = pin!(self.api.update(own.sending(write), limit));
                    warn_if_slow(&self.api, &stream.lease, reply).await?
                }
            };
            let has_written = is_write && reply.is_some();
            permit.answered(sent, has_written);
            if has_written && operation == Operation::Acquire {
                // If the reply came too late to grant the lock, the loop acquires again, and needs a full timeout for that.
                deadline = self.clock.now() + call_limit(own.ttl);
            }
            is_fresh = match reply {
                Some(lease) => {
                    self.learn(stream, *lease, Some(version))?;
                    true
                }
                None if is_read => self.learn_missing(stream, version),
                None => false, // a conflict
            };
            if !is_fresh {
                // Another contender or a hedge of this write was first. The next read shows which.
                stream.known().mark_stale();
                if operation == Operation::Acquire {
                    stream.races().lost();
                }
            }
        }
        Err(LockError::Unknown(format!(
            "Lease {}/{} changed each time before this process could write it",
            self.namespace(),
            stream.lease
        )))
    }

    async fn read(&self, stream: &StreamState) -> Result<Option<LockState>, LockError> {
        let name = stream.known().stream().clone();
        wait_for_retry_after(&name, self.api.retry_after.end(&stream.lease), READ_TIMEOUT).await?;
        let version = stream.known().version();
        let Some(lease) = self.api.get(&stream.lease, READ_TIMEOUT).await? else {
            self.learn_missing(stream, version);
            return Ok(None);
        };
        let date = lease.date;
        self.learn(stream, *lease, Some(version))?;
        Ok(stream.known().state(self.clock.now(), self.clock.wall(), date))
    }

    /// Runs a call on the clock's runtime, because code that blocks the caller's runtime must not delay a request. If the caller drops it,
    /// the call ends, as if its reply was lost.
    ///
    /// This is not an `async fn`, because its future would then reserve 2 KiB for the call, although the call runs as a task of its own.
    pub(super) fn spawn<T, F>(&self, call: F) -> impl Future<Output = F::Output> + use<T, F>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, LockError>> + Send + 'static,
    {
        let task = AbortOnDropHandle::new(self.clock.runtime().spawn(call));
        let interrupted = |_| Err(LockError::Unknown("the call was interrupted".to_owned()));
        async move { task.await.unwrap_or_else(interrupted) }
    }
}

impl fmt::Debug for LeaseLockService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseLockService")
            .field("namespace", &self.namespace())
            .finish_non_exhaustive()
    }
}
