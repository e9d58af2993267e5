//! Sends the same random requests to all stores that keep a record of the work, and compares their records after each.
//!
//! Leases and the file count failures with [`WorkRecord`], Redis in `lock.lua`, and MongoDB in a pipeline. No lock expires by itself,
//! because the TTL is a day. The test moves the expiry or the clock instead.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use leasewarden_harness::{Mongo, Namespace, Redis, eventually};
use mongodb::bson::{DateTime, doc};

use crate::{
    LeaseLockService,
    lease::protocol::wire::Lease,
    lock::{
        FencingToken, Holder, InstanceId, LockError, LockRequest, LockService, ManualClock, Message,
        Operation, Outcome, StreamName, Ttl, WorkRecord, WorkReport,
    },
    stores::{
        MongoLockService, RedisLockService, SqliteLockService, StoredLock,
        mongodb::work::{is_latest, released},
    },
};

const SEED: u64 = 1;
const STEPS: usize = 450;
const TTL: Duration = Duration::from_hours(24);
const INSTANCES: [&str; 4] = ["a_1", "a_2", "b_1", "paused: repair (kim)"];

#[derive(Debug)]
enum Step {
    Send(Operation, &'static str, Option<WorkReport>),
    Expire,
}

/// Chooses a step that the election, a client of `serve` or a pause may take. `work` is the record of `holder`.
fn choose(random: &mut Rng, holder: Option<&'static str>, work: Option<&WorkRecord>, step: usize) -> Step {
    let anyone = random.choice(INSTANCES).unwrap();
    let (operation, instance) = match (holder, random.u8(..20)) {
        (_, 0) => (Operation::Renew, anyone),
        (_, 1) => (Operation::Release, anyone),
        (None, _) | (_, 2..7) => (Operation::Acquire, anyone),
        (Some(_), 7..11) => return Step::Expire,
        (Some(holder), 11..16) => (Operation::Renew, holder),
        (Some(holder), _) => (Operation::Release, holder),
    };
    if Holder::of(instance).is_pause() || random.u8(..8) == 0 {
        return Step::Send(operation, instance, None);
    }
    let mut report = WorkReport {
        watchdog: (instance == "b_1").then_some(TTL),
        ..WorkReport::default()
    };
    let message = Some(Message::new(&format!("$step \"{step}\" \\ é/")));
    match (operation, random.u8(..12)) {
        (Operation::Acquire, kind) => report.never_renews = kind == 0,
        (_, 0) => report.has_recovered = true,
        (_, 1) => (report.problem, report.lag) = (message, Some(TTL)),
        (_, 2) => {}
        (_, 3) => report.outcome = Some(Outcome::Finished),
        (_, 4..7) => report.outcome = Some(Outcome::Stopped),
        (_, 7..10) => (report.outcome, report.problem) = (Some(Outcome::Failed), message),
        _ => (report.outcome, report.problem) = (Some(Outcome::Stalled), message),
    }
    report.is_minimum_hold = operation == Operation::Renew && report.outcome.is_some() && random.bool();
    // Only the election reports an end before the minimum hold begins, and it never changes that outcome.
    if let Some(ended) = work.filter(|work| work.outcome.is_some() && !work.minimum_hold)
        && report.is_minimum_hold
    {
        (report.outcome, report.problem) = (ended.outcome, ended.failure.clone());
    }
    Step::Send(operation, instance, Some(report))
}

/// Leaves out what only Leases keep: finished runs, and how healthy work ended before a release or a pause.
fn comparable(work: Option<WorkRecord>, holder: Option<&str>) -> Option<WorkRecord> {
    let has_worker = holder.is_some_and(|holder| !Holder::of(holder).is_pause());
    work.filter(|work| has_worker || work.failures > 0)
        .map(|work| WorkRecord {
            finished: 0,
            finished_at: None,
            ..work
        })
}

/// Retries while there is no usable answer, as the election does.
async fn answer<T>(call: impl AsyncFn() -> Result<T, LockError>) -> Result<T, LockError> {
    eventually("the store answers", async || match call().await {
        Err(LockError::Unknown(why)) => Err(why),
        answer => Ok(answer),
    })
    .await
}

struct Stores {
    stream: StreamName,
    leases: (LeaseLockService, Namespace, ManualClock),
    file: SqliteLockService,
    redis: (RedisLockService, Redis),
    mongodb: (MongoLockService, Mongo),
}

impl Stores {
    async fn start() -> Self {
        let (namespace, redis, mongo) =
            tokio::join!(Namespace::new("work"), Redis::start(""), Mongo::start());
        let clock = ManualClock::new();
        let leases = LeaseLockService::builder(namespace.config.clone()).namespace(namespace.name());
        Self {
            stream: StreamName::new("orders").unwrap(),
            file: SqliteLockService::open(namespace.folder().join("locks.db")).unwrap(),
            leases: (leases.clock(clock.clone()).build().unwrap(), namespace, clock),
            redis: (RedisLockService::new(&redis.url()).unwrap(), redis),
            mongodb: (MongoLockService::new(&mongo.url).unwrap(), mongo),
        }
    }

    fn all(&self) -> [&dyn LockService; 4] {
        [&self.leases.0, &self.file, &self.redis.0, &self.mongodb.0]
    }

    async fn move_expiries(&self) -> Result<(), LockError> {
        let expire = "UPDATE locks SET valid_until = 0, expires = 0, expires_at = 0";
        let file = self
            .file
            .queue
            .call(|_, table| table.connection.execute(expire, []));
        file.await?;
        let redis = &self.redis.1;
        redis.ask::<()>(&["DEL", "fw:lock:orders"]).await;
        redis
            .ask::<()>(&["HSET", "{fw:lock:orders}:token", "expiresAt", "1"])
            .await;
        let expire = doc! { "$set": { "expiresAt": DateTime::from_millis(1) } };
        let mongodb = self
            .mongodb
            .0
            .connection
            .call(|store| store.locks.update_one(doc! {}, expire));
        mongodb.await.map(drop)
    }

    async fn records(&self) -> Result<[Option<WorkRecord>; 4], LockError> {
        let (stream, mongodb) = (self.stream.clone(), &self.mongodb.0);
        let (lease, file, redis, held, token) = tokio::join!(
            self.leases.1.lease("orders"),
            self.file.queue.call(move |_, table| table.stored(&stream)),
            self.redis.0.stored(&self.stream),
            mongodb.unreleased(&self.stream),
            mongodb
                .connection
                .call(|store| store.tokens.find_one(doc! { "$expr": is_latest() })),
        );
        let lease: Lease = serde_json::from_value(lease).unwrap();
        let work = |lock: Option<StoredLock>| lock?.work;
        let mongodb = held?.or(token?.as_ref().and_then(released));
        Ok([lease.work().cloned(), work(file?), work(redis?), work(mongodb)])
    }
}

mod long {
    use super::*;

    mod all_stores {
        use super::*;

        #[tokio::test]
        async fn leases_a_file_redis_and_mongodb_keep_the_same_records() {
            let (stores, mut random) = (Stores::start().await, Rng::with_seed(SEED));
            let (mut holder, mut work, mut most_failures) = (None, None::<WorkRecord>, 0);
            let mut has_expired = false;
            let mut tokens: [Option<FencingToken>; 4] = [None; 4];
            for number in 0..STEPS {
                let step = match number {
                    0 => Step::Send(Operation::Acquire, INSTANCES[0], None),
                    _ => choose(&mut random, holder, work.as_ref(), number),
                };
                println!("{number}: {step:?}");
                if let Step::Send(operation, name, report) = step {
                    let (instance, ttl) = (InstanceId::new(name).unwrap(), Ttl::new(TTL).unwrap());
                    let replaces =
                        Holder::of(name).is_pause() && work.as_ref().is_some_and(|work| work.minimum_hold);
                    let requests = stores.all().into_iter().zip(tokens).map(async |(store, token)| {
                        let request = LockRequest {
                            report: report.clone(),
                            replaces: token.filter(|_| replaces),
                            ..LockRequest::new(operation, &stores.stream, &instance, ttl)
                        };
                        answer(async || store.lock_request(request.clone()).await).await
                    });
                    let answers = join_all(requests).await;
                    let is_ok = answers[0].is_ok();
                    assert!(
                        answers.iter().all(|answer| answer.is_ok() == is_ok),
                        "{answers:#?}"
                    );
                    if operation == Operation::Release {
                        holder.take_if(|holder| *holder == name);
                    } else if is_ok {
                        (holder, has_expired) = (Some(name), false);
                        tokens = std::array::from_fn(|store| answers[store].as_ref().ok()?.as_ref()?.token);
                    }
                } else if !std::mem::replace(&mut has_expired, true) {
                    // Expire only once. The service forgets a Lease that expired long ago, and the API server's clock would not prove it again.
                    stores.leases.2.advance(TTL + Duration::from_secs(1));
                    answer(async || stores.move_expiries().await).await.unwrap();
                }
                let records = answer(async || stores.records().await).await.unwrap();
                let [leases, others @ ..] = records.map(|work| comparable(work, holder));
                for (store, other) in ["the file", "Redis", "MongoDB"].into_iter().zip(others) {
                    assert_eq!(other, leases, "{store} and Leases differ after step {number}");
                }
                most_failures = most_failures.max(leases.as_ref().map_or(0, |work| work.failures));
                work = leases;
            }
            assert!(
                most_failures >= 5,
                "the steps no longer cause a series of failures"
            );
        }
    }
}
