//! Healthy work is stopped no more often than necessary, whatever happens to the replica that should take it over.

use std::{fmt::Debug, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::election::simulation::{secs, seed_jitter};
use crate::placement::tests::world::{Kind, Pod, World};

const MINUTE: Duration = Duration::from_secs(60);

/// Runs each case with coordinators and with hosts, in a store that notifies of notes and in one that is polled. `check` gets a settled
/// world of `replicas` replicas. If it fails, the last line of the output names the case.
async fn in_each_world<C: Copy + Debug>(
    streams: usize,
    replicas: usize,
    cases: impl IntoIterator<Item = C>,
    check: impl AsyncFn(&mut World, C),
) {
    for (seed, case) in (0..).zip(cases) {
        for has_hosts in [false, true] {
            for lag in [None, Some(secs(0.2))] {
                println!("{case:?}, hosts: {has_hosts}, lag: {lag:?}");
                seed_jitter(seed);
                let mut world = World::new(streams, lag);
                world.has_hosts = has_hosts;
                world.running(replicas, Kind::Spreads).await;
                check(&mut world, case).await;
                // Stop the replicas, or they would keep running during the next case.
                join_all(world.pods.drain(..).map(Pod::leave)).await;
            }
        }
    }
}

/// The processes of a host start one by one, so they do not read and write at the same moments.
async fn join(world: &mut World, name: &str, kind: Kind) {
    if !world.has_hosts {
        return world.join_as(name, kind, 0..world.streams);
    }
    for stream in 0..world.streams {
        world.join_as(name, kind, [stream]);
        world.run(fastrand::f64() / 2.0).await;
    }
}

fn stream_of(world: &World, name: &str) -> String {
    let mut streams = (0..world.streams).map(|number| format!("s{number}"));
    streams
        .find(|stream| world.leader(stream).is_some_and(|leader| leader == name))
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_healthy_replica_stops_only_its_share() {
    in_each_world(8, 1, [()], async |world, ()| {
        join(world, "new", Kind::Spreads).await;
        world.run(80.0).await;
        assert_eq!((world.loads(), world.log().stops), (vec![4, 4], 4));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_broken_replica_stops_one_stream() {
    // The new replica cannot acquire a lock (`None`), or its work fails after this many seconds.
    let faults = [None, Some(0.0), Some(1.5), Some(7.0)];
    in_each_world(6, 1, faults, async |world, lasts| {
        world.fail(move |replica, _| lasts.filter(|_| replica == "new"));
        join(world, "new", lasts.map_or(Kind::Deaf, |_| Kind::Spreads)).await;
        world.run(80.0).await;
        let log = world.log();
        assert_eq!((log.stops, log.workers.len()), (1, 6));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_processes_of_a_broken_host_count_their_failures_together() {
    seed_jitter(1);
    let mut world = World::new(4, None);
    world.has_hosts = true;
    world.running(1, Kind::Spreads).await;
    join(&mut world, "new", Kind::Failing).await;
    // The new host claims after 30 s, and again after backoffs of 1, 2 and 4 minutes.
    for (seconds, tries) in [(55.0, 1), (100.0, 2), (200.0, 3), (250.0, 4)] {
        world.run(seconds).await;
        assert_eq!(world.log().stops, tries);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_fails_at_one_stream_gets_others() {
    in_each_world(4, 1, ["s0", "s3"], async |world, broken| {
        world.fail(move |replica, stream| (replica == "new" && stream == broken).then_some(0.0));
        join(world, "new", Kind::Spreads).await;
        world.run(150.0).await;
        assert_eq!(world.loads(), [2, 2]);
        assert!(world.log().stops <= 3, "{}", world.log().stops);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_fails_everywhere_moves_no_other() {
    in_each_world(3, 2, [0.0, 4.0, 20.0], async |world, lasts| {
        world.fail(move |_, stream| (stream == "s3").then_some(lasts));
        for name in ["pod-1", "pod-2"] {
            world.add_stream(name, 3);
        }
        world.run(200.0).await;
        assert_eq!(world.log().stops, 0);
    })
    .await;
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
    Leaves,
    Crashes,
    Fails,
}

#[tokio::test(start_paused = true)]
async fn a_transfer_stops_the_leader_at_most_once_whatever_becomes_of_its_target() {
    // Seconds after the command has begun. The leader stops after 2 or 3.
    let moments = [-0.5, 0.1, 1.0, 2.1, 3.0];
    let ends = [Fate::Leaves, Fate::Crashes].map(|fate| moments.map(|moment| (fate, moment)));
    let cases = ends.into_iter().flatten().chain([(Fate::Fails, -0.5)]);
    in_each_world(1, 3, cases, async |world, (fate, moment): (_, f64)| {
        let admin = world.elector("kim", Kind::Plain);
        let transfer = async {
            sleep(secs(1.0)).await;
            let began = Instant::now();
            (admin.transfer("s0", Some("pod-2"), MINUTE).await, began.elapsed())
        };
        let ((answer, took), ()) = tokio::join!(transfer, async {
            sleep(secs(1.0 + moment)).await;
            match fate {
                Fate::Leaves => drop(join_all(world.take("pod-2").into_iter().map(Pod::leave)).await),
                Fate::Crashes => world.take("pod-2").into_iter().for_each(Pod::crash),
                Fate::Fails => world.fail(|replica, _| (replica == "pod-2").then_some(0.0)),
            }
        });
        world.rest().await;
        let is_spared = fate == Fate::Leaves && moment <= 1.0;
        let stops = world.log().stops;
        assert!(stops <= usize::from(!is_spared), "{stops} stops: {answer:?}");
        assert!(took < secs(8.0), "{took:?}: {answer:?}");
        match answer {
            Ok(leader) => assert!(leader.holder.starts_with("pod-2") && !is_spared),
            Err(error) => assert!(error.to_string().contains("pod-2"), "{error}"),
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transferred_stream_stays_although_the_loads_are_uneven() {
    in_each_world(3, 2, [Some("pod-1"), None], async |world, to| {
        assert_eq!(world.loads(), [2, 1]);
        let (admin, stream) = (world.elector("kim", Kind::Plain), stream_of(world, "pod-2"));
        admin.transfer(&stream, to, MINUTE).await.unwrap();
        world.run(120.0).await;
        assert_eq!(world.leader(&stream).unwrap(), "pod-1");
        // Another stream has moved instead.
        assert_eq!((world.loads(), world.log().stops), (vec![2, 1], 2));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transferred_stream_is_spread_again_after_ten_minutes() {
    let mut world = World::new(2, None);
    world.running(1, Kind::Spreads).await;
    world.join_as("small", Kind::Spreads, [0]);
    world.rest().await;
    let admin = world.elector("kim", Kind::Plain);
    admin.transfer("s0", Some("pod-1"), MINUTE).await.unwrap();
    for (seconds, leader) in [(595.0, "pod-1"), (15.0, "small")] {
        world.run(seconds).await;
        assert_eq!(world.leader("s0").unwrap(), leader);
    }
}

#[tokio::test(start_paused = true)]
async fn repeating_a_transfer_stops_nothing() {
    in_each_world(1, 3, [0.0, 0.5, 2.0], async |world, pause| {
        let admin = world.elector("kim", Kind::Plain);
        let transfer = async |after| {
            sleep(secs(after)).await;
            admin.transfer("s0", Some("pod-2"), MINUTE).await.unwrap().holder
        };
        let (first, during) = tokio::join!(transfer(0.0), transfer(1.0));
        let later = transfer(pause).await;
        world.rest().await;
        assert_eq!((&during, &later, world.log().stops), (&first, &first, 1));
    })
    .await;
}
