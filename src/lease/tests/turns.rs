//! Several processes want the same lock without a break, and take turns.

use std::{cell::Cell, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::{
    process::{Fault, Process, SECOND},
    server::Server,
};
use crate::LeaderElector;

const TURNS: usize = 200;

/// Runs a process for each name. Returns the most turns of others that one caller has waited for.
async fn longest_wait(names: &[&str], callers: usize) -> usize {
    let server = Server::new();
    let processes: Vec<_> = names.iter().map(|name| Process::new(&server, name)).collect();
    let (turns, longest) = (Cell::new(0), Cell::new(0));
    let take_turns = async |elector: LeaderElector| {
        while turns.get() < TURNS {
            let asked = turns.get();
            let leadership = elector.lead("orders").await.unwrap();
            longest.set(longest.get().max(turns.get() - asked));
            turns.set(turns.get() + 1);
            sleep(SECOND / 10).await;
            leadership.release().await;
        }
    };
    let electors = processes.iter().zip(names).flat_map(|(process, name)| {
        // Chance decides among those that write at once.
        process.disturb(|_| Some(Fault::Queued(Duration::from_millis(fastrand::u64(1..6)))));
        vec![LeaderElector::new(process.locks.clone()).name(name).unwrap(); callers]
    });
    join_all(electors.map(take_turns)).await;
    longest.get()
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn processes_that_share_a_name_take_turns() {
        for callers in [1, 4] {
            let waited = longest_wait(&["host"; 3], callers).await;
            // Usually it is below 30. If one process kept the lock until it has to yield, it would be over 90.
            assert!(waited <= 60, "{callers}: {waited}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_takes_its_lock_again_at_once_shares_it_with_a_slower_one() {
        for work in [0, 500].map(Duration::from_millis) {
            let server = Server::new();
            let (a, b) = (Process::new(&server, "a"), Process::new(&server, "b"));
            // The second process loses a race against a write, and wins it against a read and a write.
            a.disturb(|_| Some(Fault::Queued(Duration::from_millis(4))));
            b.disturb(|sent| (sent.verb == "update").then_some(Fault::Queued(Duration::from_millis(6))));
            let (began, all_turns) = (Instant::now(), Cell::new(0));
            let count_turns = async |process: &Process, name: &str, start: Duration| {
                let elector = LeaderElector::new(process.locks.clone()).name(name).unwrap();
                sleep(start).await;
                let mut turns = 0;
                while all_turns.get() < TURNS {
                    let leadership = elector.lead("orders").await.unwrap();
                    let counts = usize::from(began.elapsed() > SECOND);
                    turns += counts;
                    all_turns.set(all_turns.get() + counts);
                    sleep(work).await;
                    leadership.release().await;
                }
                turns
            };
            let turns = tokio::join!(count_turns(&a, "a", Duration::ZERO), count_turns(&b, "b", SECOND));
            // If the first process never read the Lease, the second would get only the last turn.
            assert!(turns.0.min(turns.1) >= TURNS / 3, "{work:?}: {turns:?}");
        }
    }
}
