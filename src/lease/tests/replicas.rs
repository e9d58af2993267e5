//! Plays a [`Story`] with the real service and electors, and measures how long streams lack a leader.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{TryFutureExt, future::join_all};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    caller::Caller,
    process::{Fault, Process, SECOND},
    server::Server,
    story::Story,
};
use crate::{
    LeaderElector, Leadership, LeaseLockService, LockError, Ttl, lease::throttle::overload::Detector,
    support::mutex::lock,
};

/// A stream has recovered once it has kept a leader for this long. After a shorter leadership, its wait goes on.
const KEPT: Duration = Duration::from_secs(15);
/// The measurement ends after this time, even if streams still lack a leader.
const GIVE_UP: Duration = Duration::from_secs(200);

pub(super) struct Recovery {
    story: Story,
    /// The longest wait of a stream or a plain lock. It counts from the end of the last outage or spike, or from a later hand-over.
    pub(super) took: Duration,
    pub(super) skipped_jobs: Vec<LockError>,
    /// Whether each job and limited wait that was due during an outage got its lock.
    pub(super) callers: Vec<(Caller, Result<(), LockError>)>,
    /// The seconds for which streams had a leader, summed over the streams. It counts from the first outage until [`KEPT`] after the last.
    pub(super) led_seconds: usize,
    /// How many streams had a leader, every five seconds.
    led: Vec<usize>,
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "took {:.1?}, and skipped {:?}", self.took, self.skipped_jobs)?;
        writeln!(f, "  {:?}\n  led, every 5 s: {:?}", self.story, self.led)
    }
}

struct Board {
    /// When the last outage or spike ends.
    calm: Instant,
    /// The end of a spike, and how long its requests take.
    spike: Option<(Instant, Duration)>,
    requests: u64,
    leaders: HashMap<String, Instant>,
    /// Since when each lock is wanted.
    wanted: BTreeMap<String, Instant>,
    longest_wait: Duration,
}

impl Board {
    fn waited(&mut self, name: &str) {
        self.longest_wait = self.longest_wait.max(self.wanted[name].max(self.calm).elapsed());
    }

    fn elected(&mut self, name: &str) {
        let other = self.leaders.insert(name.to_owned(), Instant::now());
        assert!(other.is_none(), "two leaders");
        self.waited(name);
    }

    fn ended(&mut self, name: &str, is_handover: bool) {
        let since = self.leaders.remove(name).unwrap();
        if is_handover || since.max(self.calm).elapsed() >= KEPT {
            self.wanted.insert(name.to_owned(), Instant::now());
        }
    }
}

struct Replica {
    elector: LeaderElector,
    stop: CancellationToken,
}

struct Stage {
    story: Story,
    began: Instant,
    server: Server,
    board: Arc<Mutex<Board>>,
    replicas: Mutex<Vec<Replica>>,
    tasks: Mutex<JoinSet<()>>,
}

impl Stage {
    fn start_replica(&self) {
        let process = Process::new(&self.server, "replica");
        let story = self.story.clone();
        let board = Arc::clone(&self.board);
        let began = self.began;
        process.disturb(move |sent| {
            let mut board = lock(&board);
            board.requests += 1;
            Some(match board.spike {
                Some((end, latency)) if sent.at < end => Fault::Queued(latency),
                _ => story.fault(board.requests, sent.at - began, sent.is_write()),
            })
        });
        if self.story.lacks_detector {
            lock(&self.tasks).spawn(keep_resetting_detector(process.locks.clone()));
        }
        let elector = LeaderElector::new(process.locks);
        let stop = CancellationToken::new();
        for (n, ttl) in (0..self.story.streams).zip(self.story.ttls.iter().cycle()) {
            let name = format!("s{n}");
            let board = Arc::clone(&self.board);
            lock(&board).wanted.entry(name.clone()).or_insert(began);
            let elector = elector.clone().ttl(Ttl::new(*ttl).unwrap());
            lock(&self.tasks).spawn(compete(
                elector,
                name,
                self.story.grace_period,
                stop.clone(),
                board,
            ));
        }
        lock(&self.replicas).push(Replica { elector, stop });
    }

    async fn rolling_update(&self) {
        let Some(delay) = self.story.rolling_update else {
            return;
        };
        sleep(delay).await;
        for _ in 0..self.story.replicas {
            self.start_replica();
            sleep(SECOND * 5).await;
            lock(&self.replicas).remove(0).stop.cancel();
        }
    }

    /// Returns an error for each run that no replica has made.
    async fn jobs(&self) -> Vec<LockError> {
        let Some(hold) = self.story.job_hold else {
            return Vec::new();
        };
        let runs = (0..5).map(async |run| {
            sleep(SECOND * 5 * run).await;
            self.call(Caller::Job(hold), &format!("job-{run}")).await.err()
        });
        join_all(runs).await.into_iter().flatten().collect()
    }

    /// Each kind of caller is due every 20 s during the outages.
    async fn callers_in_outages(&self) -> Vec<(Caller, Result<(), LockError>)> {
        let outages = self
            .story
            .outages
            .iter()
            .filter(|_| self.story.has_callers_in_outages);
        let seconds = outages.flat_map(|it| (it.begin.as_secs() + 1..it.end.as_secs()).step_by(20));
        let due = seconds.flat_map(|second| Caller::USUAL.map(|caller| (second, caller)));
        let calls = due.enumerate().map(async |(n, (second, caller))| {
            let name = format!("caller-{n}");
            self.call(Caller::Job(Duration::ZERO), &name).await.unwrap();
            sleep_until(self.began + Duration::from_secs(second)).await;
            (caller, self.call(caller, &name).await)
        });
        join_all(calls).await
    }

    /// All replicas ask for the lock at once. Fails if none gets it.
    async fn call(&self, caller: Caller, name: &str) -> Result<(), LockError> {
        let ask = |replica: &Replica| caller.lead(replica.elector.clone(), name).map_ok(drop);
        let tries = join_all(lock(&self.replicas).iter().map(ask).collect::<Vec<_>>());
        tries.await.into_iter().reduce(Result::or).unwrap()
    }

    /// Completes when all streams are led, but not before a lock that the trouble has cost would be lost.
    async fn until_led(&self) {
        let calm = lock(&self.board).calm;
        sleep_until(calm + KEPT).await;
        while calm.elapsed() < GIVE_UP {
            sleep(SECOND).await;
            let board = lock(&self.board);
            let mut streams = (0..self.story.streams).map(|n| format!("s{n}"));
            if streams.all(|name| board.leaders.contains_key(&name)) {
                break;
            }
        }
        let mut board = lock(&self.board);
        for name in board.wanted.clone().keys() {
            if !board.leaders.contains_key(name) {
                board.waited(name);
            }
        }
    }

    async fn recover(&self) -> Vec<LockError> {
        sleep_until(self.began + self.story.end()).await;
        let (skipped, ()) = tokio::join!(self.jobs(), self.rolling_update());
        // The last replica has yet to hand over.
        sleep(SECOND).await;
        self.until_led().await;
        if let Some((length, latency)) = self.story.spike {
            let end = Instant::now() + length;
            lock(&self.board).spike = Some((end, latency));
            lock(&self.board).calm = end;
            self.until_led().await;
        }
        skipped
    }
}

/// A detector that forgets everything each second never finds an overload.
async fn keep_resetting_detector(locks: LeaseLockService) {
    loop {
        *lock(&locks.api.admission.detector) = Detector::default();
        sleep(SECOND).await;
    }
}

async fn compete(
    elector: LeaderElector,
    name: String,
    grace_period: Duration,
    stop: CancellationToken,
    board: Arc<Mutex<Board>>,
) {
    let elector = elector.grace_period(grace_period);
    while let Some(leadership) = stop.run_until_cancelled(elector.lead(&name)).await {
        let leadership = leadership.unwrap();
        lock(&board).elected(&name);
        let lost = stop
            .run_until_cancelled(nearly_lost(&leadership, grace_period))
            .await;
        lock(&board).ended(&name, lost.is_none());
        leadership.release().await;
    }
}

async fn nearly_lost(leadership: &Leadership, grace_period: Duration) {
    while leadership.remaining() > grace_period {
        let _ = timeout(
            leadership.remaining().saturating_sub(grace_period),
            leadership.lost(),
        )
        .await;
    }
}

async fn take_short_locks(elector: LeaderElector, thread: usize, board: Arc<Mutex<Board>>) {
    for n in 0..=u32::MAX {
        let name = format!("order-{thread}-{n}");
        lock(&board).wanted.insert(name.clone(), Instant::now());
        let leadership = elector.lead(&name).await.unwrap();
        lock(&board).waited(&name);
        lock(&board).wanted.remove(&name);
        sleep(SECOND / 10).await;
        leadership.release().await;
        sleep(SECOND).await;
    }
}

pub(super) async fn play(story: Story) -> Recovery {
    let began = Instant::now();
    let calm = began + story.end();
    let board = Board {
        calm,
        spike: None,
        requests: 0,
        leaders: HashMap::new(),
        wanted: BTreeMap::new(),
        longest_wait: Duration::ZERO,
    };
    let stage = Stage {
        story,
        began,
        server: Server::new(),
        board: Arc::new(Mutex::new(board)),
        replicas: Mutex::default(),
        tasks: Mutex::default(),
    };
    for _ in 0..stage.story.replicas {
        stage.start_replica();
    }
    for thread in 0..stage.story.plain_locks {
        let elector = lock(&stage.replicas)[0].elector.clone();
        lock(&stage.tasks).spawn(take_short_locks(elector, thread, Arc::clone(&stage.board)));
    }
    let mut led = Vec::new();
    let count = async {
        loop {
            led.push(lock(&stage.board).leaders.len());
            sleep(SECOND).await;
        }
    };
    let (skipped_jobs, callers) = tokio::select! {
        both = async { tokio::join!(stage.recover(), stage.callers_in_outages()) } => both,
        never = count => never,
    };
    // Passes on the panic of a task.
    while let Some(ended) = lock(&stage.tasks).try_join_next() {
        ended.unwrap();
    }
    let took = lock(&stage.board).longest_wait;
    let second = |time: Duration| usize::try_from(time.as_secs()).unwrap();
    let trouble = second(stage.story.outages[0].begin)..second(stage.story.end() + KEPT);
    Recovery {
        story: stage.story,
        took,
        skipped_jobs,
        callers,
        led_seconds: led[trouble].iter().sum(),
        led: led.into_iter().step_by(5).collect(),
    }
}
