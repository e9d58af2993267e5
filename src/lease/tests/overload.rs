//! Replicas that compete for 100 streams, which need 20 writes per second, on a server that cannot carry them all.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    process::{Fault, HOUR, Process, SECOND},
    server::{SEATS, Server},
};
use crate::{InstanceId, LeaderElector, LockService, support::mutex::lock};

#[derive(Debug, Clone, Copy)]
enum Load {
    Healthy,
    Down,
    Silent,
    /// This many requests per second get through, and the others queue.
    Queues(u32),
    /// Like `Queues`, but reads do not wait.
    QueuesWrites(u32),
    /// As with priority and fairness: reads wait too but cost little, and a request whose client has gone costs nothing.
    Seats(u32),
    /// Three requests run at once, and those that wait overtake each other.
    Reorders(u32),
    /// The queue holds the requests of one second, and the others get 429.
    Rejects(u32),
    /// The least and the greatest latency of a write, in milliseconds.
    Webhook(u64, u64),
}

impl Load {
    fn fault(self, is_write: bool, busy_until: &mut Instant) -> Option<Fault> {
        let queue = busy_until.saturating_duration_since(Instant::now());
        match self {
            Self::Healthy => Some(Fault::Queued(Duration::from_millis(fastrand::u64(0..10)))),
            Self::Silent => Some(Fault::Late(HOUR)),
            Self::Down => Some(Fault::Refuse(502, 0)),
            Self::QueuesWrites(_) | Self::Webhook(..) if !is_write => None,
            Self::Webhook(least, most) => {
                Some(Fault::Queued(Duration::from_millis(fastrand::u64(least..=most))))
            }
            Self::Seats(rate) if is_write => Some(Fault::Seated(SECOND * SEATS / rate)),
            Self::Seats(_) => Some(Fault::Seated(SECOND / 200)),
            Self::Reorders(rate) => {
                *busy_until = Instant::now() + queue + SECOND / rate;
                Some(Fault::Queued(
                    queue * fastrand::u32(60..=140) / 100 + SECOND * SEATS / rate,
                ))
            }
            Self::Rejects(_) if queue > SECOND => Some(Fault::Refuse(429, 1)),
            Self::Queues(rate) | Self::QueuesWrites(rate) | Self::Rejects(rate) => {
                *busy_until = Instant::now() + queue + SECOND / rate;
                Some(Fault::Queued(queue))
            }
        }
    }
}

struct Cluster {
    processes: Vec<Process>,
    /// Since when each stream has had its present leader.
    led: Arc<Mutex<HashMap<usize, Instant>>>,
    _streams: JoinSet<()>,
}

impl Cluster {
    fn new(streams: usize, replicas: usize) -> Self {
        let server = Server::new();
        let led = Arc::default();
        let mut tasks = JoinSet::new();
        let processes: Vec<_> = (0..replicas)
            .map(|n| Process::new(&server, &format!("p{n}")))
            .collect();
        for process in &processes {
            let elector = LeaderElector::new(process.locks.clone());
            for stream in 0..streams {
                tasks.spawn(compete(elector.clone(), stream, Arc::clone(&led)));
            }
        }
        Self {
            processes,
            led,
            _streams: tasks,
        }
    }

    async fn run(&self, load: Load, seconds: u32) {
        let busy_until = Arc::new(Mutex::new(Instant::now()));
        for process in &self.processes {
            let busy_until = Arc::clone(&busy_until);
            process.disturb(move |sent| load.fault(sent.is_write(), &mut lock(&busy_until)));
        }
        sleep(SECOND * seconds).await;
    }

    /// How many streams have had the same leader for this long.
    fn stable(&self, seconds: u32) -> usize {
        lock(&self.led)
            .values()
            .filter(|since| since.elapsed() >= SECOND * seconds)
            .count()
    }
}

async fn compete(elector: LeaderElector, stream: usize, led: Arc<Mutex<HashMap<usize, Instant>>>) {
    loop {
        let leadership = elector.lead(format!("s{stream}")).await.unwrap();
        assert!(lock(&led).insert(stream, Instant::now()).is_none(), "two leaders");
        leadership.lost().await;
        lock(&led).remove(&stream);
        leadership.release().await;
    }
}

/// The streams that keep their leaders for a minute, after the `load` has lasted for two. Checks that all are led soon after its end.
///
/// It is the median of several minutes, because Tokio wakes tasks in a random order that a test cannot seed.
async fn stable_after(outage: u32, load: Load) -> usize {
    let cluster = Cluster::new(100, 3);
    cluster.run(Load::Healthy, 6).await;
    cluster.run(Load::Down, outage).await;
    cluster.run(load, 120).await;
    // With a quarter of the capacity, a replica may get no answer at all. It takes that for a stall, and causes a second collapse.
    if matches!(load, Load::Queues(5)) {
        sleep(SECOND * 180).await;
    }
    // The count varies more with so little capacity, and with an uneven queue.
    let minutes = match load {
        Load::Queues(5) => 5,
        Load::Reorders(10) => 7,
        _ => 3,
    };
    let mut stable = vec![0; minutes];
    for minute in &mut stable {
        sleep(SECOND * 60).await;
        *minute = cluster.stable(60);
    }
    println!("{load:?}: {stable:?} stable");
    stable.sort_unstable();
    cluster.run(Load::Healthy, 7).await;
    assert_eq!(cluster.stable(0), 100, "{load:?}");
    stable[minutes / 2]
}

/// Each write per second carries five streams, and four of them must keep their leaders.
async fn carries_what_fits(outage: u32, load: fn(u32) -> Load, capacities: &[u32]) {
    for &capacity in capacities {
        let stable = stable_after(outage, load(capacity)).await;
        assert!(stable >= capacity as usize * 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_few_streams_and_a_job_wait_only_for_their_own_requests() {
    let cluster = Cluster::new(5, 1);
    cluster.run(Load::Healthy, 3).await;
    cluster.run(Load::Down, 30).await;
    cluster.run(Load::Webhook(2000, 2000), 5).await;
    assert_eq!(cluster.stable(0), 5);
    cluster.run(Load::Webhook(4000, 4000), 10).await;
    let began = Instant::now();
    cluster.processes[0].acquire("job", 15).await.unwrap();
    // One write creates the Lease, and one locks it.
    assert_eq!(began.elapsed().as_secs(), 8);
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stall_of_a_server_whose_writes_are_often_late_is_no_overload() {
        for least in [1000, 3000, 4000] {
            let cluster = Cluster::new(60, 2);
            let webhook = Load::Webhook(least, 6000);
            for (load, seconds) in [
                (Load::Healthy, 6),
                (webhook, 45),
                (Load::Silent, 28),
                (webhook, 45),
            ] {
                cluster.run(load, seconds).await;
            }
            assert_eq!(cluster.stable(0), 60, "{least}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn also_with_a_quarter_and_with_four_fifths() {
        carries_what_fits(0, Load::Queues, &[5, 16]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn also_if_requests_overtake_each_other() {
        carries_what_fits(0, Load::Reorders, &[10, 16]).await;
    }

    /// So few locks are lost that the queue never drains, and each write stays late.
    #[tokio::test(start_paused = true)]
    async fn also_if_the_overload_is_mild() {
        carries_what_fits(0, Load::Seats, &[14]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn also_after_an_outage() {
        carries_what_fits(30, Load::Queues, &[5, 10, 16]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn also_if_reads_are_quick() {
        carries_what_fits(0, Load::QueuesWrites, &[10]).await;
    }

    /// A server that restarts sends 429 too.
    #[tokio::test(start_paused = true)]
    async fn refusals_alone_hold_nothing_back() {
        let cluster = Cluster::new(100, 3);
        cluster.run(Load::Healthy, 6).await;
        cluster.run(Load::Rejects(10), 120).await;
        assert!(
            !cluster
                .processes
                .iter()
                .any(|it| it.locks.api.admission.is_overloaded())
        );
        cluster.run(Load::Healthy, 7).await;
        assert_eq!(cluster.stable(0), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_outage_all_streams_are_led_at_once_or_within_a_minute_behind_a_webhook() {
        for (load, seconds) in [
            (Load::Healthy, 3),
            (Load::Webhook(3000, 3000), 60),
            (Load::Webhook(1000, 6000), 60),
        ] {
            let cluster = Cluster::new(100, 3);
            cluster.run(Load::Healthy, 3).await;
            cluster.run(Load::Down, 20).await;
            cluster.run(load, seconds).await;
            assert_eq!(cluster.stable(0), 100, "{load:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_silent_outage_no_request_that_hangs_holds_up_the_others() {
        for (outage, seconds) in [(20, 10), (26, 6), (33, 10), (47, 10)] {
            let cluster = Cluster::new(40, 1);
            cluster.run(Load::Healthy, 3).await;
            cluster.run(Load::Silent, outage).await;
            cluster.run(Load::Healthy, seconds).await;
            assert_eq!(cluster.stable(0), 40, "{outage}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_overload_a_server_that_stays_slow_gets_all_streams_back() {
        for millis in [1000, 2000, 4000] {
            let cluster = Cluster::new(40, 1);
            cluster.run(Load::Healthy, 3).await;
            cluster.run(Load::Queues(4), 150).await;
            assert!((16..40).contains(&cluster.stable(0)));
            cluster.run(Load::Webhook(millis, millis), 170).await;
            assert_eq!(cluster.stable(0), 40, "{millis}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_outage_a_webhook_that_makes_each_write_late_gets_all_streams_back() {
        let cluster = Cluster::new(40, 1);
        let webhook = Load::Webhook(5500, 5500);
        cluster.run(Load::Healthy, 3).await;
        for (load, seconds) in [
            (webhook, 30),
            (Load::Down, 20),
            (Load::Healthy, 1),
            (Load::Down, 20),
            (webhook, 120),
        ] {
            cluster.run(load, seconds).await;
        }
        assert_eq!(cluster.stable(0), 40);
    }

    #[tokio::test(start_paused = true)]
    async fn with_half_the_capacity_the_streams_that_fit_keep_their_leaders() {
        carries_what_fits(0, Load::Queues, &[10]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_release_is_repeated_while_acquisitions_wait() {
        let cluster = Cluster::new(40, 1);
        let process = &cluster.processes[0];
        let leadership = process.lead(HOUR).await.unwrap();
        cluster.run(Load::Down, 30).await;
        cluster.run(Load::Queues(4), 150).await;
        let refusal = process.acquire_as_service("other").await.unwrap_err().to_string();
        assert!(refusal.contains("too busy"), "{refusal}");
        let id = InstanceId::new(leadership.instance()).unwrap();
        let orders = leadership.stream();
        cluster.run(Load::Down, 0).await;
        process.locks.release(orders, &id).await.unwrap_err();
        cluster.run(Load::Webhook(4000, 4000), 0).await;
        process.locks.release(orders, &id).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_overload_holds_back_a_service_and_says_so_but_lets_a_job_run() {
        let cluster = Cluster::new(40, 1);
        let process = &cluster.processes[0];
        cluster.run(Load::Healthy, 3).await;
        cluster.run(Load::Queues(4), 150).await;
        let refusal = process.acquire_as_service("other").await.unwrap_err().to_string();
        assert!(refusal.contains("not sent: this process holds back"), "{refusal}");
        cluster.run(Load::Webhook(2000, 2000), 5).await;
        let elector = LeaderElector::new(process.locks.clone());
        let jobs = async { tokio::join!(elector.try_lead("job"), process.acquire("raw", 15)) };
        let (job, raw) = timeout(SECOND * 7, jobs).await.unwrap();
        assert!(job.is_ok() && raw.is_ok());
        assert!(process.locks.api.admission.is_overloaded());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_holds_back_a_service_without_blaming_the_renewals() {
        let cluster = Cluster::new(40, 1);
        cluster.run(Load::Healthy, 3).await;
        cluster.run(Load::Silent, 40).await;
        let refusal = cluster.processes[0].acquire_as_service("other").await;
        let refusal = refusal.unwrap_err().to_string();
        let cause = "not sent: this process holds back acquisitions while the API server does not answer";
        assert!(refusal.contains(cause), "{refusal}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_that_begins_with_a_few_late_writes_is_no_overload() {
        let cluster = Cluster::new(40, 1);
        cluster.run(Load::Healthy, 20).await;
        cluster.run(Load::Webhook(5000, 5000), 2).await;
        cluster.run(Load::Silent, 28).await;
        cluster.run(Load::Webhook(2000, 2000), 30).await;
        assert_eq!(cluster.stable(0), 40);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_of_a_server_whose_writes_are_always_late_is_no_overload() {
        for stall in [5, 20] {
            let cluster = Cluster::new(20, 1);
            let webhook = Load::Webhook(5000, 5000);
            for (load, seconds) in [
                (Load::Healthy, 3),
                (webhook, 40),
                (Load::Silent, stall),
                (webhook, 30),
            ] {
                cluster.run(load, seconds).await;
            }
            assert_eq!(cluster.stable(0), 20, "{stall}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_stall_that_looked_like_an_overload_slow_acquisitions_run_side_by_side() {
        let cluster = Cluster::new(40, 1);
        cluster.run(Load::Healthy, 24).await;
        cluster.run(Load::Webhook(5000, 5000), 12).await;
        cluster.run(Load::Silent, 28).await;
        assert!(cluster.processes[0].locks.api.admission.is_overloaded());
        cluster.run(Load::Webhook(3000, 3000), 50).await;
        assert_eq!(cluster.stable(0), 40);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overload_that_ends_in_a_stall_does_not_slow_down_the_recovery() {
        let cluster = Cluster::new(40, 1);
        cluster.run(Load::Healthy, 3).await;
        cluster.run(Load::Queues(4), 70).await;
        assert!(cluster.processes[0].locks.api.admission.is_overloaded());
        cluster.run(Load::Silent, 28).await;
        cluster.run(Load::Webhook(1000, 1000), 30).await;
        assert_eq!(cluster.stable(0), 40);
    }
}

mod nightly {
    use super::*;

    /// With so many streams, the queue forms in the window of each process, and the server's replies stay quick.
    #[tokio::test(start_paused = true)]
    async fn with_ten_times_the_streams_those_that_fit_keep_their_leaders() {
        let cluster = Cluster::new(1000, 3);
        cluster.run(Load::Healthy, 6).await;
        cluster.run(Load::Queues(100), 300).await;
        let stable = cluster.stable(120);
        println!("{stable} stable");
        assert!(stable >= 400);
    }
}
