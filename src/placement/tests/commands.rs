//! `transfer`, `pause` and `resume` of the library.

use std::{cell::RefCell, time::Duration};

use tokio::time::{sleep, timeout};

use super::world::{Kind, World};
use crate::{
    LeaderElector, LockError, LockState,
    election::{
        WorkEnd,
        simulation::{secs, seed_jitter},
    },
};

const MINUTE: Duration = Duration::from_secs(60);

async fn world(kind: Kind, replicas: usize) -> (World, LeaderElector) {
    let mut world = World::new(1, Some(secs(0.005)));
    world.running(replicas, kind).await;
    let admin = world.elector("kim", Kind::Plain);
    (world, admin)
}

fn says<T: std::fmt::Debug>(answer: Result<T, LockError>, text: &str) {
    let error = answer.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

async fn transfer_with_warnings(admin: &LeaderElector) -> (Result<LockState, LockError>, String) {
    let warnings = RefCell::new(String::new());
    let warn = |text: String| warnings.borrow_mut().push_str(&text);
    let command = admin.command("s0").await.unwrap();
    (command.transfer(None, sleep(MINUTE), warn).await, warnings.take())
}

#[tokio::test(start_paused = true)]
async fn a_transfer_warns_only_if_there_is_no_standby() {
    for kind in [Kind::Plain, Kind::Spreads] {
        let (_alone, admin) = world(kind, 1).await;
        let (moved, warnings) = transfer_with_warnings(&admin).await;
        assert!(
            moved.is_ok() && warnings.contains("s0 is still on pod-1"),
            "{warnings}"
        );
        let (_pair, admin) = world(kind, 2).await;
        assert_eq!(transfer_with_warnings(&admin).await.1, "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_needs_no_spreading_and_moves_the_stream_once() {
    let (world, admin) = world(Kind::Plain, 3).await;
    assert_eq!(admin.standbys("s0").await, Ok(None));
    for round in 1..=5 {
        let before = world.leader("s0").unwrap();
        let next = admin.transfer("s0", None, MINUTE).await.unwrap();
        world.run(30.0).await;
        let after = world.leader("s0").unwrap();
        assert!(after != before && next.holder.starts_with(&after));
        assert_eq!(world.log().moves, round);
        let former = world.pods.iter().find(|pod| pod.name == before).unwrap();
        assert_eq!(
            former.coordinator.status("s0").unwrap().last_end,
            Some(WorkEnd::Moved)
        );
    }
    assert!(world.log().longest_gap < secs(0.1));
}

#[tokio::test(start_paused = true)]
async fn a_transfer_reaches_its_target() {
    let (world, admin) = world(Kind::Spreads, 4).await;
    for target in ["pod-2", "pod-4", "pod-4", "pod-1"] {
        let next = admin.transfer("s0", Some(target), MINUTE).await.unwrap();
        assert!(next.holder.starts_with(target));
        world.run(5.0).await;
    }
    assert_eq!(world.log().moves, 3);
    assert_eq!(
        admin.standbys("s0").await.unwrap().unwrap(),
        ["pod-2", "pod-3", "pod-4"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_wrong_stream_or_target_changes_nothing() {
    let (mut world, admin) = world(Kind::Spreads, 2).await;
    world.join_as("pod-2", Kind::Spreads, [0]);
    world.run(2.0).await;
    says(
        admin.transfer("s0", Some("pod-9"), MINUTE).await,
        r#"Choose one of "pod-2""#,
    );
    says(
        admin.transfer("s0", Some("pod-2"), MINUTE).await,
        "several standbys",
    );
    says(admin.transfer("typo", None, MINUTE).await, "there is no stream");
    says(
        admin.pause("typo", "why", None, MINUTE).await,
        "there is no stream",
    );
    says(admin.resume("typo").await, "there is no stream");
    says(admin.pause("s0", "", None, MINUTE).await, "one line");
    says(
        admin.pause("s0", "why", Some(Duration::ZERO), MINUTE).await,
        "more than zero",
    );
    says(
        world
            .elector("kim", Kind::Foreign)
            .transfer("s0", None, MINUTE)
            .await,
        "cannot pass messages",
    );
    assert_eq!(admin.resume("s0").await, Ok(false));
    world.rest().await;
    assert_eq!(world.log().moves, 0);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_can_be_repeated_with_the_id_of_one_of_two_namesakes() {
    let (mut world, admin) = world(Kind::Spreads, 2).await;
    world.join_as("pod-2", Kind::Spreads, [0]);
    world.run(2.0).await;
    let choice = admin
        .transfer("s0", Some("pod-2"), MINUTE)
        .await
        .unwrap_err()
        .to_string();
    let ids: Vec<_> = choice
        .split('"')
        .filter(|part| part.starts_with("pod-2_"))
        .collect();
    for (id, stops) in ids.iter().zip(1..) {
        for seconds in [0.0, 5.0, 5.0] {
            admin.transfer("s0", Some(id), MINUTE).await.unwrap();
            world.run(seconds).await;
            assert_eq!(world.log().stops, stops);
        }
    }
    assert_eq!(world.log().stops, 2);
}

#[tokio::test(start_paused = true)]
async fn a_target_that_cannot_acquire_is_given_up() {
    let (mut world, admin) = world(Kind::Spreads, 2).await;
    world.join_as("deaf", Kind::Deaf, [0]);
    world.run(2.0).await;
    says(
        admin.transfer("s0", Some("deaf"), MINUTE).await,
        r#""deaf" has not taken over s0, so pod-"#,
    );
    world.rest().await;
    assert_eq!(world.log().moves, 1);
}

#[tokio::test(start_paused = true)]
async fn nobody_leads_during_a_pause() {
    for kind in [Kind::Plain, Kind::Spreads] {
        let (mut world, admin) = world(kind, 3).await;
        admin.pause("s0", "migration", None, MINUTE).await.unwrap();
        assert_eq!(world.leader("s0"), None);
        world.join(Kind::Foreign);
        says(
            admin.pause("s0", "another", None, MINUTE).await,
            "is paused: migration (kim)",
        );
        says(admin.transfer("s0", None, MINUTE).await, "is paused");
        world.run(600.0).await;
        assert_eq!(world.log().moves, 0);
        assert_eq!(world.pods[0].coordinator.leader("s0").await, Ok(None));
        world.pods.pop();

        assert_eq!(admin.resume("s0").await, Ok(true));
        world.run(0.1).await;
        assert!(world.leader("s0").is_some());

        admin.pause("s0", "backup", None, MINUTE).await.unwrap();
        admin.pause("s0", "backup", Some(MINUTE), MINUTE).await.unwrap();
        world.run(59.0).await;
        assert_eq!(world.leader("s0"), None);
        world.run(2.0).await;
        assert!(world.leader("s0").is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_does_not_spread_stops_within_8_s_and_no_standby_gets_in_between() {
    let (world, admin) = world(Kind::Plain, 3).await;
    for step in 0..10_u8 {
        admin.pause("s0", "why", None, secs(8.0)).await.unwrap();
        assert_eq!(world.log().moves, usize::from(step));
        admin.resume("s0").await.unwrap();
        world.run(5.0 + 0.55 * f64::from(step)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_of_another_tool_may_win_against_a_pause_which_then_names_it() {
    let mut failures = 0;
    for seed in 0..10 {
        seed_jitter(seed);
        let (mut world, admin) = world(Kind::Plain, 1).await;
        world.join_as("old", Kind::Foreign, [0]);
        let paused = admin.pause("s0", "why", None, MINUTE).await;
        world.run(30.0).await;
        assert_eq!(world.leader("s0").is_none(), paused.is_ok());
        if paused.is_err() {
            says(paused, "is not paused. old_");
            failures += 1;
        }
    }
    assert!(failures > 0);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_does_not_listen_is_named() {
    let (world, admin) = world(Kind::Foreign, 1).await;
    says(
        admin.pause("s0", "why", None, MINUTE).await,
        "is not paused. pod-1_",
    );
    says(admin.transfer("s0", None, MINUTE).await, "has not moved");
    let alone = world.elector("alone", Kind::Plain).lead("other").await.unwrap();
    says(
        admin.pause("other", "why", None, MINUTE).await,
        "is not paused. alone_",
    );
    assert!(!alone.is_stop_requested() && world.log().moves == 0);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_ends_at_any_moment_strands_no_stream() {
    let (world, admin) = world(Kind::Plain, 2).await;
    for step in 0..45 {
        let (moment, before) = (secs(f64::from(step) / 5.0), world.log().moves);
        if admin.pause("s0", "why", None, moment).await.is_ok() {
            admin.resume("s0").await.unwrap();
        }
        // Dropping the future leaves the claim behind, as a crash of the command would.
        let _ = timeout(moment, admin.transfer("s0", None, MINUTE)).await;
        world.run(20.0).await;
        assert!(
            world.leader("s0").is_some() && world.log().moves <= before + 2,
            "{moment:?}"
        );
    }
    assert!(world.log().longest_gap < secs(3.1));
}

#[tokio::test(start_paused = true)]
async fn a_move_ends_a_minimum_hold_and_a_stream_left_without_a_leader_is_reported() {
    let world = World::new(1, None);
    let elector = world
        .elector("job", Kind::Plain)
        .min_hold(MINUTE * 60)
        .with_placement();
    let leadership = elector.lead("s0").await.unwrap();
    let admin = world.elector("kim", Kind::Plain);
    let ((moved, warnings), ()) = tokio::join!(transfer_with_warnings(&admin), async {
        leadership.stop_requested().await;
        leadership.release().await;
    });
    says(
        moved,
        "the lock is free. That is normal after a job or a plain lock",
    );
    assert_eq!(warnings.matches("may have no standby").count(), 1);
    assert!(admin.try_lead("s0").await.is_ok());
}
