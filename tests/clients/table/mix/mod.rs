//! Services, jobs and plain locks of all clients run side by side, each in a step of several TTLs. Meanwhile, they are paused, transferred
//! and spread, or their program or their `serve` gets SIGTERM. A rival in a random language competes for each lock.
//!
//! The journals say when the work really runs. No two runs of a lock overlap, and none runs in a pause. The caller hears `interrupted` if
//! its run was cut short, and the status shows a failure only for a job that a shutdown has cut short.
//!
//! Each round has a seed, which the test prints. `LEASEWARDEN_TEST_SEED` sets the first one, and `LEASEWARDEN_TEST_ROUNDS` their number.
//! nextest ends a test after 12 minutes, which is enough for 6 rounds:
//!
//!     LEASEWARDEN_TEST_SEED=1000 LEASEWARDEN_TEST_ROUNDS=6 make test ARGS='--test clients table::mix'

mod case;
mod plan;
mod pod;

use std::{env, time::Duration};

use fastrand::Rng;
use futures_util::{FutureExt, future::join_all};
use leasewarden_harness::{LIMIT, Signal, Standstill, Store, eventually, eventually_within};
use tokio::{join, sync::Mutex, time::sleep};

use self::{
    plan::{Case, Fate, LANGUAGES, delay},
    pod::{PROGRAMS, Pod},
};

/// Spreading begins after two TTLs, so a longer one would slow the test down. This one outlasts a standstill of 6 s.
const TTL: Duration = Duration::from_secs(12);
/// How long a step goes on after the last request to stop. A server that gave up after a TTL would let the rival in after two.
const LINGER: Duration = Duration::from_secs(2 * TTL.as_secs() + 2);

async fn play(rng: &mut Rng) {
    let clients = LANGUAGES.map(|language| language.client(PROGRAMS));
    // So many locks and commands would overload a file, and an API server on a small machine.
    let (cases, store) = (plan::cases(rng), Store::redis().await);
    let standstill = Standstill::watch_for(TTL / 3);
    let start = |fate| Pod::start(fate, &cases, &clients, &store);
    let have_begun = async |pods: &[Fate]| {
        for case in cases.iter().filter(|case| pods.contains(&case.pod)) {
            eventually_within(3 * LIMIT, (&case.stream, "begins"), async || case.has("begins")).await;
        }
    };
    // These come first, because spreading takes longest.
    let spreads = start(Fate::Spreads).await;
    have_begun(&[Fate::Spreads]).await;
    let joins = start(Fate::Joins).await;
    let stays = start(Fate::Stays).await;
    let terminates = start(Fate::Terminates).await;
    let mut drains = start(Fate::Drains).await;
    have_begun(&[Fate::Stays, Fate::Terminates, Fate::Drains]).await;
    let rivals = start(Fate::Rivals).await;

    let (first, second) = (2 * delay(rng), 2 * delay(rng));
    let signals = async {
        join!(
            sleep(first).map(|()| terminates.terminate_programs()),
            sleep(second).map(|()| drains.serve.signal(Signal::TERM)),
        );
    };
    let queue = Mutex::new(());
    let long_step = all_have_lingered(&cases).shared();
    let story = async |case: &Case| {
        let hand_over = async {
            long_step.clone().await;
            // Spreading leaves one of its two services alone.
            if case.pod == Fate::Spreads && !case.has("lingers") {
                case.end_long_step(case.pod);
                case.end_long_step(Fate::Joins);
                return None;
            }
            case.hand_over(&store, &queue).await
        };
        <[_; 2]>::from(join!(case.command(&store, &queue), hand_over))
    };
    let ((), stories) = join!(signals, join_all(cases.iter().map(story)));

    assert_eq!(drains.serve.code().await, Some(0), "the stopping server");
    for pod in [&stays, &drains, &spreads, &joins, &rivals] {
        pod.terminate_programs();
    }
    let mut pods = [stays, terminates, drains, spreads, joins, rivals];
    for pod in &mut pods {
        pod.programs_end().await;
    }

    let mut faults = Vec::new();
    for (case, story) in cases.iter().zip(stories) {
        if !(case.has_lost_lock() && standstill.excuses(&format!("{} has lost its lock", case.stream))) {
            let found = case.faults().into_iter().chain(story.into_iter().flatten());
            faults.extend(found.map(|fault| format!("{}: {}", case.stream, fault.trim_end())));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

/// Waits until all work that looks has seen its request to stop, and has then gone on for [`LINGER`].
async fn all_have_lingered(cases: &[Case]) {
    let (spread, others): (Vec<_>, Vec<_>) = cases.iter().partition(|case| case.pod == Fate::Spreads);
    let is_asked = |case: &Case| case.has("lingers") || case.has("loses");
    let moves = async || spread.iter().any(|case| is_asked(case));
    eventually_within(2 * LIMIT, "spreading asks a service to stop", moves).await;
    for case in others.into_iter().filter(|case| !case.kind.is_blind()) {
        eventually((&case.stream, "is asked to stop"), async || is_asked(case)).await;
    }
    sleep(LINGER).await;
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn a_lock_stays_with_its_work_and_a_run_that_is_cut_short_says_so_in_redis() {
        let setting = |name| env::var(name).map_or(1, |value| value.parse::<u64>().expect(name));
        for seed in (setting("LEASEWARDEN_TEST_SEED")..).take(setting("LEASEWARDEN_TEST_ROUNDS") as usize) {
            println!("LEASEWARDEN_TEST_SEED={seed}");
            play(&mut Rng::with_seed(seed)).await;
        }
    }
}
