//! Seeded random sequences of the public calls, from inside and outside the work, on paused time. Every call returns, no work runs
//! twice at once, and in the end every stream is worked on or released.

use std::{
    collections::HashSet,
    future::pending,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{sleep, timeout};

use super::*;
use crate::election::simulation::{Outage, Store, secs, seed_jitter};

const STREAMS: [&str; 3] = ["a", "b", "everywhere"];
/// Longer than a drain, a release during an outage, and the longest backoff together.
const CALL_TIMEOUT: Duration = Duration::from_secs(150);

struct World {
    store: Arc<Store>,
    replicas: [LeaderElectionCoordinator; 2],
    /// Once this is set, the work makes no more random calls, and only waits for a stop.
    is_calm: AtomicBool,
    working: Mutex<HashSet<(usize, &'static str)>>,
    /// The streams that were started last, and not stopped since.
    started: Mutex<HashSet<(usize, &'static str)>>,
    /// Failed checks are collected here, because the coordinator would catch a panic inside the work.
    failures: Mutex<Vec<String>>,
}

/// Marks a stream as worked on by a replica.
struct AtWork(Arc<World>, (usize, &'static str));

impl Drop for AtWork {
    fn drop(&mut self) {
        lock(&self.0.working).remove(&self.1);
    }
}

fn a_while() -> Duration {
    secs(fastrand::choice([0.0, 0.01, 0.5, 4.0, 20.0]).unwrap())
}

impl World {
    fn check(&self, is_right: bool, failure: impl fmt::Display) {
        if !is_right {
            lock(&self.failures).push(failure.to_string());
        }
    }

    fn register(self: &Arc<Self>, replica: usize, stream: &'static str) {
        let mode = match stream {
            "everywhere" => DeploymentMode::AllInstances,
            _ => DeploymentMode::SingleLeader,
        };
        let world = Arc::clone(self);
        let work = move |leadership| Arc::clone(&world).work(replica, stream, leadership);
        let _ = self.replicas[replica].register(stream, mode, work);
    }

    fn work(
        self: Arc<Self>,
        replica: usize,
        stream: &'static str,
        leadership: Leadership,
    ) -> BoxFuture<'static, ()> {
        let is_alone = stream == "everywhere" || !lock(&self.working).contains(&(1 - replica, stream));
        self.check(
            lock(&self.working).insert((replica, stream)) && is_alone,
            format!("{stream} runs twice"),
        );
        Box::pin(async move {
            let _at_work = AtWork(Arc::clone(&self), (replica, stream));
            while !self.is_calm.load(Relaxed) {
                match fastrand::u8(..12) {
                    0 => return,
                    1 => std::panic::resume_unwind(Box::new("on purpose")),
                    2 => pending().await,
                    3 => return self.returns("release", leadership.release()).await,
                    4 => {
                        return self
                            .returns("a spawned release", tokio::spawn(leadership.release()))
                            .await;
                    }
                    5 => drop(tokio::spawn(Arc::clone(&self).hold(leadership.clone()))),
                    6 => break,
                    _ => Arc::clone(&self).call().await,
                }
                sleep(a_while() + secs(0.001)).await;
            }
            leadership.stop_requested().await;
        })
    }

    /// Uses a leadership for a while, and gives it up.
    async fn hold(self: Arc<Self>, leadership: Leadership) {
        match fastrand::u8(..4) {
            0 => drop(leadership.run(sleep(a_while())).await),
            1 => drop(timeout(a_while(), leadership.lost()).await),
            2 => {
                self.returns("a release in run", leadership.run(leadership.clone().release()))
                    .await;
            }
            _ => {}
        }
        self.check(
            leadership.is_valid() != leadership.remaining().is_zero(),
            "remaining",
        );
        if fastrand::bool() {
            self.returns("the release of a clone", leadership.release()).await;
        }
    }

    /// Waits for a call. Now and then, it drops the call early.
    async fn returns(&self, name: &str, call: impl Future) {
        let limit = if fastrand::u8(..4) == 0 {
            a_while()
        } else {
            CALL_TIMEOUT
        };
        let has_returned = timeout(limit, call).await.is_ok();
        self.check(has_returned || limit < CALL_TIMEOUT, format!("{name} hangs"));
    }

    async fn call(self: Arc<Self>) {
        let replica = fastrand::usize(..2);
        let stream = fastrand::choice(STREAMS).unwrap();
        let coordinator = &self.replicas[replica];
        let starts = |stream| {
            if coordinator.watch(stream).is_some() {
                lock(&self.started).insert((replica, stream));
            }
        };
        let stops = || lock(&self.started).remove(&(replica, stream));
        match fastrand::u8(..100) {
            0..20 => self.register(replica, stream),
            20..35 => {
                starts(stream);
                let _ = coordinator.start(stream);
            }
            35..45 => {
                STREAMS.into_iter().for_each(starts);
                let _ = coordinator.start_all();
            }
            45..60 => {
                starts(stream);
                self.returns("restart", coordinator.restart(stream)).await;
            }
            60..70 => {
                stops();
                self.returns("stop", coordinator.stop(stream)).await;
            }
            70..80 => {
                stops();
                self.returns("unregister", coordinator.unregister(stream)).await;
            }
            80..90 => {
                let elector = self.store.elector(15).min_hold(a_while());
                let lead = if fastrand::bool() {
                    elector.lead(stream).boxed()
                } else {
                    elector.try_lead(stream).boxed()
                };
                if let Ok(Ok(leadership)) = timeout(a_while(), lead).await {
                    self.hold(leadership).await;
                }
            }
            90..99 => {
                // Every store gives up on a request at some time, so none vanishes here.
                let kind = fastrand::choice([Outage::Fails, Outage::Waits]).unwrap();
                self.store.state().next_outage = Some((kind, a_while()));
            }
            _ => self.returns("shutdown", coordinator.shutdown(a_while())).await,
        }
    }

    /// Checks that exactly the started streams are worked on, and that locks and roles say so.
    async fn check_settled(&self) {
        for stream in STREAMS {
            let works = [0, 1].map(|replica| lock(&self.working).contains(&(replica, stream)));
            for (replica, coordinator) in self.replicas.iter().enumerate() {
                let is_started = coordinator.is_ready() && lock(&self.started).contains(&(replica, stream));
                let role = coordinator
                    .status(stream)
                    .map_or(Role::Stopped, |status| status.role);
                let is_right = match role {
                    Role::Stopped => !is_started && !works[replica],
                    Role::Standby => is_started && works[1 - replica],
                    Role::Leader | Role::AllInstances => is_started && works[replica],
                };
                self.check(is_right, format!("{stream} is {role:?} on {replica}: {works:?}"));
            }
            let is_held = self.replicas[0].leader(stream).await.unwrap().is_some();
            let is_led = stream != "everywhere" && works.contains(&true);
            self.check(is_held == is_led, format!("{stream} is held: {is_held}"));
        }
    }
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_any_calls_every_stream_is_worked_on_or_released() {
        for seed in 0..100 {
            seed_jitter(seed);
            let store = Store::new();
            store.state().latency = Duration::from_millis(fastrand::u64(..50));
            let world = Arc::new(World {
                replicas: [(); 2].map(|()| LeaderElectionCoordinator::new(store.elector(15))),
                store,
                is_calm: AtomicBool::new(false),
                working: Mutex::default(),
                started: Mutex::default(),
                failures: Mutex::default(),
            });
            for stream in STREAMS {
                (0..2).for_each(|replica| world.register(replica, stream));
            }
            for _ in 0..40 {
                tokio::spawn(Arc::clone(&world).call());
                sleep(a_while()).await;
            }
            world.is_calm.store(true, Relaxed);
            sleep(CALL_TIMEOUT + secs(1.0)).await;
            world.check_settled().await;
            world.store.state().next_outage = None;
            for coordinator in &world.replicas {
                // A shutdown also waits for a stream that is being removed.
                let _ = coordinator.unregister("a").now_or_never();
                assert_eq!(coordinator.shutdown(secs(10.0)).await, Ok(()), "seed {seed}");
            }
            world.check_settled().await;
            assert_eq!(*lock(&world.failures), [""; 0], "seed {seed}");
        }
    }
}
