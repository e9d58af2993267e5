//! Spreading evens out the load with few moves.

use std::time::Duration;

use crate::placement::tests::world::{Kind, Pod, World};
use crate::{
    LockService, StreamName,
    election::simulation::{secs, seed_jitter},
    lock::Backend,
    placement::note::{Claim, Note, key},
};

/// Streams, replicas, and how late the notes are.
const WORLDS: [(usize, usize, Option<Duration>); 4] = [
    (12, 3, None),
    (12, 3, Some(Duration::from_millis(5))),
    (12, 16, None),
    (120, 5, None),
];

/// `case` gets the number of replicas, and returns the fewest possible moves. No stream may wait longer than `gap` seconds for a leader.
async fn in_each_world(percent_more: usize, gap: f64, case: impl AsyncFn(&mut World, usize) -> usize) {
    for (streams, replicas, lag) in WORLDS {
        seed_jitter(streams as u64);
        let mut world = World::new(streams, lag);
        let fewest = case(&mut world, replicas).await;
        world.rest().await;
        let (loads, is_even, log) = (world.loads(), world.is_even(), world.log());
        let what = format!(
            "{streams} × {replicas}, {lag:?}: {loads:?} after {} moves for {fewest}, and gaps up to {:?}",
            log.moves, log.longest_gap
        );
        println!("{what}");
        assert!(
            is_even && log.moves <= fewest * (100 + percent_more) / 100,
            "{what}"
        );
        assert!(log.longest_gap <= secs(gap), "{what}");
    }
}

/// Removes the replica with the most streams. Returns it, and the number of its streams.
fn busiest(world: &mut World) -> (Pod, usize) {
    let (index, load) = world
        .loads()
        .into_iter()
        .enumerate()
        .max_by_key(|(_, load)| *load)
        .unwrap();
    (world.pods.remove(index), load)
}

#[tokio::test(start_paused = true)]
async fn replicas_that_start_later_get_their_share() {
    in_each_world(0, 0.1, async |world, replicas| {
        world.running(1, Kind::Spreads).await;
        for _ in 1..replicas {
            world.join(Kind::Spreads);
            world.run(fastrand::f64()).await;
        }
        world.streams - world.streams.div_ceil(replicas)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_join_needs_the_fewest_moves() {
    in_each_world(0, 0.1, async |world, replicas| {
        world.running(replicas, Kind::Spreads).await;
        world.join(Kind::Spreads);
        world.streams / (replicas + 1)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_the_streams_of_a_replica_that_leaves_move() {
    in_each_world(10, 1.1, async |world, replicas| {
        world.running(replicas, Kind::Spreads).await;
        let (pod, load) = busiest(world);
        pod.leave().await;
        load
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_crashes_again_and_again_costs_one_outage() {
    in_each_world(25, 16.1, async |world, replicas| {
        world.running(replicas, Kind::Spreads).await;
        let (mut pod, load) = busiest(world);
        for _ in 0..5 {
            let name = pod.name.clone();
            pod.crash();
            world.run(20.0).await;
            world.join_as(&name, Kind::Spreads, 0..world.streams);
            world.run(45.0).await;
            pod = world.pods.pop().unwrap();
        }
        pod.crash();
        load
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_crashed_once_gets_its_share_back() {
    let mut world = World::new(12, None);
    world.running(3, Kind::Spreads).await;
    world.pods.remove(0).crash();
    world.run(2.0).await;
    world.join_as("pod-1", Kind::Spreads, 0..12);
    world.run(120.0).await;
    assert_eq!(world.loads(), [4, 4, 4]);
}

/// Does a rolling update like a Deployment: a quarter more Pods start, and as many old ones stop when those are ready.
async fn roll(world: &mut World, replicas: usize) -> usize {
    let mut old = std::mem::take(&mut world.pods);
    fastrand::shuffle(&mut old);
    while !old.is_empty() {
        let batch: Vec<_> = old.drain(..replicas.div_ceil(4).min(old.len())).collect();
        for _ in &batch {
            world.join(Kind::Spreads);
            world.run(0.1).await;
        }
        world.run(10.0).await;
        futures_util::future::join_all(batch.into_iter().map(Pod::leave)).await;
        world.run(2.0).await;
    }
    world.streams
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_moves_each_stream_about_once() {
    in_each_world(30, 1.1, async |world, replicas| {
        world.running(replicas, Kind::Spreads).await;
        roll(world, replicas).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_migration_from_another_tool_ends_even() {
    in_each_world(400, 1.1, async |world, replicas| {
        world.running(replicas, Kind::Foreign).await;
        roll(world, replicas).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_update_of_a_stateful_set_ends_even() {
    in_each_world(100, 1.1, async |world, replicas| {
        world.running(replicas, Kind::Spreads).await;
        for _ in 0..replicas {
            let pod = world.pods.remove(0);
            let name = pod.name.clone();
            pod.leave().await;
            world.run(5.0).await;
            world.join_as(&name, Kind::Spreads, 0..world.streams);
            world.run(10.0).await;
        }
        world.streams
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_broken_replica_disturbs_few_streams_and_ever_less_often() {
    for kind in [Kind::Deaf, Kind::Failing] {
        let mut world = World::new(30, None);
        world.running(2, Kind::Spreads).await;
        world.join(kind);
        world.run(600.0).await;
        let (is_even, log) = (world.is_even(), world.log());
        // The broken replica claims after 30 s, and again after 1, 2 and 4 minutes. Each attempt costs up to three moves.
        assert!((1..=12).contains(&log.moves), "{kind:?}: {}", log.moves);
        assert!(log.longest_gap < secs(3.1), "{kind:?}: {:?}", log.longest_gap);
        assert!(is_even && log.workers.len() == 30, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_get_only_streams_that_they_know() {
    let mut world = World::new(12, None);
    world.running(1, Kind::Spreads).await;
    world.join_as("low", Kind::Spreads, 0..4);
    world.join_as("high", Kind::Spreads, 8..12);
    world.rest().await;
    assert_eq!((world.loads(), world.log().moves), (vec![4, 4, 4], 8));
}

#[tokio::test(start_paused = true)]
async fn at_rest_nothing_moves_and_only_replicas_that_spread_write() {
    for (kind, most) in [(Kind::Spreads, 3 * 20), (Kind::Plain, 0)] {
        let mut world = World::new(13, None);
        world.running(3, kind).await;
        world.run(100.0).await;
        let log = world.log();
        assert_eq!(log.moves, 0);
        assert!(
            (most / 2..=most).contains(&log.note_writes),
            "{}",
            log.note_writes
        );
    }
}

#[tokio::test(start_paused = true)]
async fn without_readable_notes_a_stream_is_taken_over_at_once() {
    let mut world = World::new(12, None);
    world.running(3, Kind::Spreads).await;
    world.shared.notes.fail_requests(true);
    world.run(20.0).await;
    world.pods.remove(0).leave().await;
    world.rest().await;
    let log = world.log();
    assert!(
        log.moves == 4 && log.longest_gap < secs(0.1),
        "{:?}",
        log.longest_gap
    );
}

/// Writes a note that lies about streams, and claims some with their true tokens. Sometimes the text is malformed instead.
async fn lie(world: &World) {
    let id = format!("liar-{}", fastrand::u8(0..3));
    let mut note = Note {
        id: id.clone(),
        name: format!("pod-{}", fastrand::u8(0..9)),
        started: fastrand::u64(..),
        shares_load: fastrand::bool(),
        failures: fastrand::u32(..),
        ..Note::default()
    };
    for number in 0..world.streams {
        let name = StreamName::new(format!("s{number}")).unwrap();
        let state = world.shared.store.lock_state(&name).await.unwrap();
        let (stream, token) = (
            key(name.as_str()),
            state
                .and_then(|state| state.token)
                .map_or(0, crate::FencingToken::get),
        );
        let to = fastrand::bool().then(|| id.clone());
        match fastrand::u8(0..6) {
            0 => drop(note.leads.insert(stream, fastrand::i64(..))),
            1 => drop(note.stands_by.insert(stream)),
            2 => note.claims.push(Claim { stream, token, to }),
            _ => {}
        }
    }
    let mut text = note.text();
    if fastrand::u8(0..4) == 0 {
        text.truncate(fastrand::usize(..text.len()));
    }
    world
        .shared
        .notes
        .write_note(fastrand::u32(0..12), &id, &text)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn after_random_events_with_false_and_late_notes_all_is_led_even_and_still() {
    for seed in 0..6 {
        seed_jitter(seed);
        let lag = [None, Some(secs(1.0)), Some(secs(5.0))][usize::try_from(seed).unwrap() % 3];
        let mut world = World::new(12, lag);
        world.running(2, Kind::Spreads).await;
        for _ in 0..30 {
            // The first replica stays, so that one can always lead.
            let other = (world.pods.len() > 1).then(|| fastrand::usize(1..world.pods.len()));
            match (fastrand::u8(0..8), other) {
                (0, Some(other)) => world.pods.remove(other).leave().await,
                (1, Some(other)) => world.pods.remove(other).crash(),
                (2, _) => world.join([Kind::Foreign, Kind::Plain, Kind::Deaf][fastrand::usize(0..3)]),
                (3, _) => world.join(Kind::Spreads),
                _ => lie(&world).await,
            }
            world.run(fastrand::f64() * 20.0).await;
        }
        for pod in world
            .pods
            .extract_if(.., |pod| pod.kind != Kind::Spreads)
            .collect::<Vec<_>>()
        {
            pod.leave().await;
        }
        // Wait for the longest backoff to end.
        world.run(620.0).await;
        world.rest().await;
        assert!(world.is_even(), "seed {seed}: {:?}", world.loads());
        // A crash leaves a stream without a leader for the TTL, and a false claim adds the claimant's head start.
        let gap = world.log().longest_gap;
        assert!(gap < secs(18.1), "seed {seed}: {gap:?}");
    }
}
