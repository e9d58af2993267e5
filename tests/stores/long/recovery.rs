//! After a fault of Redis or MongoDB, all streams get a leader again, and no stream ever has two. `lease/tests` has such stories for Leases.
//!
//! The servers are real, so a seed repeats a story, but not its exact course.

use std::{
    env,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use fastrand::Rng;
use futures_util::{StreamExt, stream};
use leasewarden::{LeaderElector, Leadership, Ttl};
use leasewarden_harness::{Store, eventually_within};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    LIMIT, Mongo, Redis,
    network::{Load, Network},
};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
enum Kind {
    Redis,
    MongoDb,
}

impl Kind {
    /// Starts an empty server, which ends with the store. Returns its port too.
    async fn start(self) -> (Store, u16) {
        match self {
            Self::Redis => {
                let server = Redis::start("").await;
                let port = server.port;
                (Store::at(&self.url(port), server), port)
            }
            Self::MongoDb => {
                let server = Mongo::start_with(&[]).await;
                let port = server.members[0].port;
                (Store::at(&self.url(port), server), port)
            }
        }
    }

    fn url(self, port: u16) -> String {
        match self {
            Self::Redis => format!("redis://127.0.0.1:{port}"),
            Self::MongoDb => format!("mongodb://127.0.0.1:{port}/shop?directConnection=true"),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Requests wait for this long, and are then handled even if their clients have gone.
    Stall(Duration),
    /// The server is down for this long, and comes back without its data.
    Restart(Duration),
    /// For this long, each write takes 6 s, which is too slow for both stores.
    SlowDisk(Duration),
}

#[derive(Debug, Clone)]
struct Story {
    kind: Kind,
    streams: usize,
    replicas: usize,
    fault: Fault,
    /// From the fault on, the server manages only twice the writes that the streams need.
    is_small: bool,
    /// How long each write takes after the fault.
    write_latency: Duration,
}

impl Story {
    fn random(kind: Kind, seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let length = Duration::from_millis(rng.u64(0..25_000));
        let is_small = rng.bool();
        // The limits of a write are 2 s and 4.5 s. A small server needs most of that for its queue.
        let slowest = match kind {
            Kind::Redis => 1500,
            Kind::MongoDb => 4000,
        } / if is_small { 4 } else { 1 };
        Self {
            kind,
            streams: rng.usize(5..=100),
            replicas: rng.usize(1..=5),
            fault: [Fault::Stall, Fault::Restart, Fault::SlowDisk][rng.usize(..3)](length),
            is_small,
            write_latency: Duration::from_millis(rng.u64(0..=slowest) * u64::from(rng.bool())),
        }
    }

    fn load(&self) -> Load {
        // A leader renews every 5 s. In Redis, each standby also runs a script once a second.
        let needed = match self.kind {
            Kind::Redis => 0.2 + (self.replicas - 1) as f64,
            Kind::MongoDb => 0.2,
        } * self.streams as f64;
        Load {
            per_write: SECOND.div_f64(2.0 * needed) * u32::from(self.is_small),
            write_latency: self.write_latency,
        }
    }

    /// Returns how long after the fault's end the last stream got a leader that then renewed its lock.
    async fn play(&self) -> Duration {
        let (mut server, port) = self.kind.start().await;
        let network = Network::to(port).await;
        let store = Store::at(&self.kind.url(network.port), ());
        let leaders = Arc::new(Leaders(Mutex::new(vec![None; self.streams])));
        let mut tasks = JoinSet::new();
        for _ in 0..self.replicas {
            let elector = LeaderElector::new(store.locks());
            for stream in 0..self.streams {
                tasks.spawn(Arc::clone(&leaders).compete(elector.clone(), stream));
            }
        }
        // By the first renewal, each standby has seen its leader.
        leaders.all_renew_after(Instant::now(), self).await;

        network.load(self.load());
        match self.fault {
            Fault::Stall(length) => {
                network.cut_off(true);
                sleep(length).await;
                network.cut_off(false);
            }
            Fault::Restart(length) => {
                let (empty, port) = self.kind.start().await;
                drop(std::mem::replace(&mut server, empty));
                sleep(length).await;
                network.redirect(port);
            }
            Fault::SlowDisk(length) => {
                network.load(Load {
                    write_latency: SECOND * 6,
                    ..self.load()
                });
                sleep(length).await;
                network.load(self.load());
            }
        }
        let end = Instant::now();
        let led = leaders.all_renew_after(end, self).await;
        if let Some(result) = tasks.try_join_next() {
            panic!("{self:?}: {result:?}");
        }
        led.saturating_duration_since(end)
    }
}

/// The leader of each stream, and since when it leads.
struct Leaders(Mutex<Vec<Option<(Leadership, Instant)>>>);

impl Leaders {
    async fn compete(self: Arc<Self>, elector: LeaderElector, stream: usize) {
        loop {
            let leadership = elector.lead(format!("s{stream}")).await.unwrap();
            let former = self.0.lock().unwrap()[stream].replace((leadership.clone(), Instant::now()));
            assert!(
                former.is_none_or(|(former, _)| !former.is_valid()),
                "s{stream} has two leaders"
            );
            leadership.lost().await;
            self.0.lock().unwrap()[stream].take_if(|(leader, _)| !leader.is_valid());
        }
    }

    /// Waits until each stream has a leader that has renewed its lock after `time`. Returns when the last of them began.
    async fn all_renew_after(&self, time: Instant, story: &Story) -> Instant {
        let has_renewed = |(leader, since): &&(Leadership, Instant)| {
            // In this order, a stall between two readings never looks like a renewal.
            let remaining = leader.remaining();
            let end = Instant::now() + remaining;
            end > time.max(*since) + Ttl::DEFAULT.holder_share() && leader.is_valid()
        };
        // The minute that we aim for is printed, and not asserted, because the machine may stand still.
        eventually_within(LIMIT * 3, story, async || {
            let leaders = self.0.lock().unwrap();
            let steady: Vec<_> = leaders.iter().flatten().filter(has_renewed).collect();
            let last = steady.iter().map(|(_, since)| *since).max();
            last.filter(|_| steady.len() == leaders.len())
                .ok_or(format!("{} streams have a steady leader", steady.len()))
        })
        .await
    }
}

/// Plays the stories, a few at a time, and prints how long the recoveries took.
async fn play(stories: impl IntoIterator<Item = Story>) {
    let play = async |story: Story| {
        let took = story.play().await;
        println!("{took:5.1?} {story:?}");
        took
    };
    let mut times: Vec<_> = stream::iter(stories)
        .map(play)
        .buffer_unordered(6)
        .collect()
        .await;
    times.sort();
    let quick = times.iter().filter(|took| **took <= SECOND * 60).count();
    let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
    println!(
        "{quick} of {} within a minute, median {median:.1?}, longest {longest:.1?}",
        times.len()
    );
}

/// `make test-recovery` plays more of them.
fn random_stories(kind: Kind) -> impl Iterator<Item = Story> {
    let count = env::var("LEASEWARDEN_TEST_STORIES").map_or(2, |count| count.parse().unwrap());
    (0..count).map(move |seed| Story::random(kind, seed))
}

fn twenty_streams(kind: Kind, fault: Fault) -> Story {
    Story {
        kind,
        streams: 20,
        replicas: 3,
        fault,
        is_small: true,
        write_latency: Duration::ZERO,
    }
}

mod redis {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn leaders_come_back_after_faults_of_redis() {
        let known = [Fault::Stall(SECOND * 16), Fault::Restart(SECOND)]
            .map(|fault| twenty_streams(Kind::Redis, fault));
        play(known.into_iter().chain(random_stories(Kind::Redis))).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn leaders_come_back_after_faults_of_mongodb() {
        let stall = twenty_streams(Kind::MongoDb, Fault::Stall(SECOND * 16));
        let slow_writes = Story {
            is_small: false,
            write_latency: SECOND * 3,
            ..stall.clone()
        };
        let known = [
            stall,
            slow_writes,
            twenty_streams(Kind::MongoDb, Fault::Restart(SECOND)),
        ];
        play(known.into_iter().chain(random_stories(Kind::MongoDb))).await;
    }
}
