//! Processes that are paused. The test program starts itself again as a replica, which prints each write.

use std::{
    process::Stdio,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use leasewarden::{
    FencingToken, LeaderElector, Leadership, LeaseLockService, StreamName,
    election::TokenChecker,
    lock::{Clock, SystemClock},
};
use leasewarden_harness::{Pid, is_stopped, now, this_test};
use rustix::process::kill_process;

use crate::support::{Namespace, Process, Replica, STEADY_TTL, Signal, eventually, secs};

/// Too short for a starved process to complete a renewal.
const STARVED_TTL: u64 = 3;

/// The environment variable that makes this process a replica. It has the namespace and the kubeconfig.
const NODE: &str = "LEASEWARDEN_TEST_NODE";

/// In a process that [`Node::start`] started, this leads again and again until its input ends. Its threads write as long as they
/// may. In any other process, it only returns false.
async fn is_node(ttl: u64) -> bool {
    let Ok(part) = std::env::var(NODE) else {
        return false;
    };
    let (namespace, kubeconfig) = part.split_once('|').unwrap();
    let kubeconfig = kube::config::Kubeconfig::read_from(kubeconfig).unwrap();
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await;
    let locks = LeaseLockService::builder(config.unwrap())
        .namespace(namespace)
        .build()
        .unwrap();
    let elector = LeaderElector::new(locks).name("node").unwrap().ttl(secs(ttl));
    let work = async {
        loop {
            let leadership = elector.lead("orders").await.unwrap();
            for _ in 0..2 {
                let leadership = leadership.clone();
                thread::spawn(move || while write(&leadership) {});
            }
            leadership.lost().await;
        }
    };
    let input = tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    tokio::select! {
        () = work => {}
        _ = input => {}
    }
    true
}

/// Writes and prints that, if the leadership is valid. Then it keeps the CPU busy for a while.
fn write(leadership: &Leadership) -> bool {
    // Read the clock first, so that the check comes after the printed time.
    let (at, valid) = (now(), leadership.is_valid());
    let what = if valid { "write" } else { "invalid" };
    println!("\nnode: {what} {} {at}", leadership.token().unwrap());
    while valid && now() < at + 5_000_000 {
        std::hint::spin_loop();
    }
    valid
}

/// A line that the other process printed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Said {
    what: String,
    token: FencingToken,
    /// As [`now`].
    at: u64,
}

/// The other process.
struct Node(Process);

impl Node {
    /// Starts the calling test in a process of its own.
    fn start(ns: &Namespace) -> Self {
        let mut node = this_test();
        node.env(NODE, format!("{}|{}", ns.name(), ns.kubeconfig.display()));
        Self(Process::start(node.stdin(Stdio::piped())))
    }

    fn said(&self) -> Vec<Said> {
        let parse = |line: &str| {
            let words: Vec<_> = line.strip_suffix('\n')?.split(' ').collect();
            let ["node:", what, token, at] = words[..] else {
                return None;
            };
            Some(Said {
                what: what.to_owned(),
                token: FencingToken::new(token.parse().unwrap()).unwrap(),
                at: at.parse().unwrap(),
            })
        };
        self.0.stdout().split_inclusive('\n').filter_map(parse).collect()
    }

    async fn says(&self, what: &str, such: impl Fn(&Said) -> bool) -> Said {
        eventually(("the other process says", what), || async {
            let said = self.said();
            said.iter().find(|said| said.what == what && such(said)).cloned()
        })
        .await
    }

    /// Checks that it wrote nothing after that time with a lower token than its successor's.
    fn wrote_nothing(&self, successor: FencingToken, after: u64) {
        let said = self.said();
        let late = said
            .iter()
            .find(|said| said.what == "write" && said.token < successor && said.at > after);
        assert_eq!(late, None);
    }
}

#[tokio::test]
async fn scenario_09_a_process_that_was_paused_for_two_ttls_writes_nothing_more_and_its_token_is_refused() {
    if is_node(STEADY_TTL).await {
        return;
    }
    let ns = Namespace::new("stopped").await;
    let node = Node::start(&ns);
    let old = node.says("write", |_| true).await.token;
    node.0.signal(Signal::STOP);
    eventually("it stands still", async || is_stopped(node.0.id())).await;
    let stopped = now();
    let successor = Replica::new(ns.locks(), "b", 600).leads().await;
    tokio::time::sleep(Duration::from_secs(STEADY_TTL)).await;
    node.0.signal(Signal::CONT);
    node.says("invalid", |said| said.token == old && said.at > stopped)
        .await;

    // A write that it sent before the pause arrives now.
    let (tokens, orders) = (TokenChecker::new(), StreamName::new("orders").unwrap());
    tokens.check(&orders, successor.token().unwrap()).unwrap();
    assert!(tokens.check(&orders, old).is_err());

    let token = successor.token().unwrap();
    successor.release().await;
    node.says("write", |said| said.token > token).await;
    node.wrote_nothing(token, stopped);
}

/// Starves a process of CPU, as a CPU quota does, but with signals, because a quota needs root. All its threads run for a moment,
/// and then stop for 100 times as long. Ends when `ended` closes.
fn starve(pid: Pid, ended: &mpsc::Receiver<()>) {
    let mut ran = Duration::ZERO;
    loop {
        kill_process(pid, Signal::STOP).unwrap();
        // `ran` is several seconds if this thread was paused too. The maximum keeps that from stopping the process for minutes.
        let still = (ran * 100).clamp(Duration::from_millis(1500), Duration::from_secs(2 * STARVED_TTL));
        let over = ended.recv_timeout(still) != Err(mpsc::RecvTimeoutError::Timeout);
        kill_process(pid, Signal::CONT).unwrap();
        if over {
            return;
        }
        let begun = Instant::now();
        thread::sleep(Duration::from_millis(1));
        ran = begun.elapsed();
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_process_that_is_starved_of_cpu_writes_nothing_beside_its_successor_and_leads_again_later() {
        if is_node(STARVED_TTL).await {
            return;
        }
        let ns = Namespace::new("starved").await;
        let node = Node::start(&ns);
        let old = node.says("write", |_| true).await.token;
        let (end, ended) = mpsc::channel::<()>();
        let pid = node.0.pid();
        let starving = thread::spawn(move || starve(pid, &ended));
        let successor = Replica::new(ns.locks(), "b", 600).leads().await;
        let leads = SystemClock.now().since_origin().as_nanos();
        // The process still runs a little, so it notices the loss by itself.
        node.says("invalid", |said| said.token == old).await;
        assert!(successor.is_valid());
        drop(end);
        starving.join().unwrap();
        let token = successor.token().unwrap();
        successor.release().await;
        node.says("write", |said| said.token > token).await;
        node.wrote_nothing(token, u64::try_from(leads).unwrap());
    }
}
