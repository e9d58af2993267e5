//! After an outage, all streams get a leader again, and free locks are taken, even if the server stays slow.
//!
//! Tokio wakes tasks in a random order that a test cannot seed. So a seed repeats a story, but not its exact course.

use std::{env, ops::Range, thread, time::Duration};

use tokio::runtime::Builder;

use super::{
    process::SECOND,
    replicas::{Recovery, play},
    story::{Kind, Outage, Story},
};

const QUICK_ENOUGH: Duration = Duration::from_secs(30);
const NEVER_LONGER: Duration = Duration::from_secs(180);
const TTL: Duration = Duration::from_secs(15);

/// Plays the story of each seed, on two threads.
fn play_all(seeds: Range<u64>, story: fn(u64) -> Story) -> Vec<(u64, Recovery)> {
    let recover = |seed| {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        (seed, runtime.unwrap().block_on(play(story(seed))))
    };
    let half =
        |first| -> Vec<(u64, Recovery)> { seeds.clone().skip(first).step_by(2).map(recover).collect() };
    thread::scope(|scope| {
        let other = scope.spawn(|| half(1));
        let mut own = half(0);
        own.extend(other.join().unwrap());
        own
    })
}

/// Returns how many recoveries were quick enough, and have run all their jobs. Prints the stories of the others.
fn quick_recoveries(what: &str, all: &mut [(u64, Recovery)]) -> usize {
    all.sort_by_key(|(_, recovery)| recovery.took);
    let (quick, slow): (Vec<_>, Vec<_>) = all
        .iter()
        .partition(|(_, recovery)| recovery.took <= QUICK_ENOUGH && recovery.skipped_jobs.is_empty());
    for (seed, recovery) in slow {
        println!("seed {seed} {recovery}");
    }
    let (median, (seed, slowest)) = (all[all.len() / 2].1.took, &all[all.len() - 1]);
    println!(
        "{what}: {} of {} are quick enough, median {median:.1?}, longest {:.1?}",
        quick.len(),
        all.len(),
        slowest.took
    );
    assert!(slowest.took <= NEVER_LONGER, "seed {seed} {slowest}");
    quick.len()
}

/// One outage of so many `seconds`. After a quick second, each request takes `latency`.
fn story(streams: usize, replicas: usize, kind: Kind, seconds: u32, latency: Duration) -> Story {
    let outage = Outage {
        kind,
        begin: SECOND * 8,
        end: SECOND * (8 + seconds),
        quick: SECOND,
        latency: (latency, latency),
    };
    Story {
        streams,
        replicas,
        ttls: vec![TTL],
        outages: vec![outage],
        ..Story::default()
    }
}

async fn recovers_within(limit: Duration, story: Story) {
    let recovery = play(story).await;
    assert!(
        recovery.took <= limit && recovery.skipped_jobs.is_empty(),
        "{recovery}"
    );
}

#[tokio::test(start_paused = true)]
async fn if_requests_take_a_second_after_a_stall_all_streams_are_led_and_all_jobs_run() {
    let story = Story {
        job_hold: Some(Duration::ZERO),
        ..story(60, 2, Kind::Stall, 28, SECOND)
    };
    recovers_within(TTL, story).await;
}

/// A minute of slow requests, which no quick second follows.
fn slow_disk(streams: usize, latency: Duration) -> Story {
    let mut story = story(streams, 2, Kind::SlowDisk, 60, latency);
    story.outages[0].quick = Duration::ZERO;
    story
}

mod long {
    use super::*;

    /// A few stories show that none takes over three minutes. `make test-recovery` plays enough of them to count the quick ones.
    fn count() -> u64 {
        env::var("LEASEWARDEN_TEST_RECOVERIES").map_or(4, |count| count.parse().unwrap())
    }

    fn check(what: &str, seeds: Range<u64>, percent: usize, story: fn(u64) -> Story) -> Vec<(u64, Recovery)> {
        let mut all = play_all(seeds, story);
        let (quick, count) = (quick_recoveries(what, &mut all), all.len());
        assert!(
            count < 100 || quick * 100 >= count * percent,
            "{quick} of {count}"
        );
        all
    }

    #[test]
    fn leaders_come_back_after_random_outages() {
        let count = count();
        check("requests of up to 2 s", 0..count, 97, |seed| {
            Story::random(seed, SECOND * 2)
        });
        check("up to 4 s", count..count * 2, 90, |seed| {
            Story::random(seed, SECOND * 4)
        });
        check("up to 2 s, with a slow disk", 0..count.div_ceil(5), 90, |seed| {
            Story::with_slow_disk(seed, SECOND * 2)
        });
    }

    #[test]
    fn leaders_come_back_after_a_dead_webhook_and_all_callers_get_their_locks_meanwhile() {
        let all = check(
            "up to 2 s, after a dead webhook",
            0..count().div_ceil(5),
            90,
            |seed| Story::with_long_fault(seed, Kind::DeadWebhook),
        );
        for (seed, recovery) in all {
            assert!(recovery.callers.len() >= 9);
            let skipped = recovery.callers.iter().find(|(_, result)| result.is_err());
            assert!(skipped.is_none(), "seed {seed}: {skipped:?}");
        }
    }

    #[test]
    fn leaders_come_back_after_erratic_writes_and_the_detector_costs_little_meanwhile() {
        let seeds = 0..count().div_ceil(5).max(8);
        let with = check(
            "up to 2 s, after erratic writes",
            seeds.clone(),
            90,
            Story::with_erratic_writes,
        );
        let without = play_all(seeds, |seed| Story {
            lacks_detector: true,
            ..Story::with_erratic_writes(seed)
        });
        let compare = |what: &str, figure: fn(&Recovery) -> usize| {
            let [with, without] =
                [&with, &without].map(|all| all.iter().map(|(_, it)| figure(it)).sum::<usize>());
            println!("{what}: {with} with the detector, {without} without");
            assert!(with * 10 >= without * 9, "{what}");
        };
        compare("seconds with a leader", |it| it.led_seconds);
        compare("callers that got their locks", |it| {
            it.callers.iter().filter(|(_, result)| result.is_ok()).count()
        });
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_that_is_applied_after_a_long_stall_does_not_delay_its_own_process() {
        for grace_period in [Duration::ZERO, SECOND / 10, TTL / 4] {
            let story = Story {
                grace_period,
                ..story(5, 1, Kind::Stall, 40, SECOND)
            };
            recovers_within(TTL / 2, story).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn if_every_tenth_request_is_refused_after_a_restart_all_streams_are_led() {
        let story = Story {
            refuses: true,
            ..story(100, 1, Kind::Restart(502, 0), 20, SECOND / 10)
        };
        recovers_within(TTL, story).await;
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_spike_the_backlog_of_short_locks_clears_within_seconds() {
        let story = Story {
            plain_locks: 20,
            spike: Some((SECOND * 4, SECOND * 4)),
            ..story(5, 1, Kind::Stall, 0, SECOND / 10)
        };
        recovers_within(SECOND * 5, story).await;
    }

    #[tokio::test(start_paused = true)]
    async fn if_requests_always_take_three_seconds_a_spike_holds_nothing_back() {
        let story = Story {
            spike: Some((SECOND * 8, SECOND * 10)),
            ..story(60, 1, Kind::Stall, 0, SECOND * 3)
        };
        recovers_within(QUICK_ENOUGH, story).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_that_looks_like_an_overload_is_soon_forgotten() {
        recovers_within(QUICK_ENOUGH * 3 / 2, slow_disk(40, SECOND * 2)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_holds_nothing_back_in_a_process_with_few_streams() {
        recovers_within(QUICK_ENOUGH, slow_disk(16, SECOND * 3)).await;
    }
}
