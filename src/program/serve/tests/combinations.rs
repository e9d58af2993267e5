//! Each kind of work, through each event that can ask it to stop, for local and remote clients.
//!
//! The work takes 80 s, with a TTL of 15 s. The event comes after 10 s, and a rival waits for the same lock at another server.

use self::{Event::*, Free::*};
use super::{
    client::{Manner, Manner::*, Work},
    *,
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    Spreading,
    /// With its timeout in seconds.
    Transfer(f64),
    Pause(f64),
    Sigterm,
    Watchdog,
}

/// When the rival or the pause gets the lock.
#[derive(Debug, Clone, Copy)]
enum Free {
    AtEnd,
    /// Only after the time that the first client was promised.
    AtDeadline,
}

/// The last column is what the command reports, or how the server exits.
type Row = (Event, Manner, &'static str, [Free; 2], &'static str);

#[rustfmt::skip]
const SERVICE: &[Row] = &[
    // event         work     the client gets       local       remote       command
    (Spreading,      Obeys,   "stopping, stopped",  [AtEnd,      AtDeadline], "none"),
    (Spreading,      Ignores, "stopping, finished", [AtEnd,      AtDeadline], "none"),
    (Transfer(50.0), Obeys,   "stopping, stopped",  [AtEnd,      AtDeadline], "succeeds"),
    (Transfer(50.0), Ignores, "stopping, finished", [AtEnd,      AtDeadline], "orders has not moved"),
    (Transfer(99.0), Ignores, "stopping, finished", [AtEnd,      AtDeadline], "succeeds"),
    (Pause(50.0),    Obeys,   "stopping, stopped",  [AtEnd,      AtDeadline], "succeeds"),
    (Pause(50.0),    Ignores, "stopping, finished", [AtEnd,      AtDeadline], "orders is not paused"),
    (Pause(99.0),    Ignores, "stopping, finished", [AtEnd,      AtDeadline], "succeeds"),
    (Sigterm,        Obeys,   "stopping, stopped",  [AtEnd,      AtDeadline], "succeeds"),
    (Sigterm,        Ignores, "stopping, finished", [AtEnd,      AtDeadline], "succeeds"),
    (Watchdog,       Obeys,   "ended: stalled",     [AtDeadline, AtDeadline], "none"),
    (Watchdog,       Ignores, "ended: stalled",     [AtDeadline, AtDeadline], "none"),
];

#[rustfmt::skip]
const JOB_OR_LOCK: &[Row] = &[
    (Spreading,      Obeys,   "finished",           [AtEnd,      AtEnd],      "none"),
    (Spreading,      Ignores, "finished",           [AtEnd,      AtEnd],      "none"),
    (Transfer(50.0), Obeys,   "stopping, stopped",  [AtEnd,      AtEnd],      "succeeds"),
    (Transfer(50.0), Ignores, "stopping, finished", [AtEnd,      AtEnd],      "orders has not moved"),
    (Transfer(99.0), Ignores, "stopping, finished", [AtEnd,      AtEnd],      "succeeds"),
    (Pause(50.0),    Obeys,   "stopping, stopped",  [AtEnd,      AtEnd],      "succeeds"),
    (Pause(50.0),    Ignores, "stopping, finished", [AtEnd,      AtEnd],      "orders is not paused"),
    (Pause(99.0),    Ignores, "stopping, finished", [AtEnd,      AtEnd],      "succeeds"),
    (Sigterm,        Obeys,   "stopping, stopped",  [AtEnd,      AtEnd],      "succeeds"),
    (Sigterm,        Ignores, "stopping, finished", [AtEnd,      AtEnd],      "succeeds"),
    (Watchdog,       Obeys,   "ended: stalled",     [AtDeadline, AtDeadline], "none"),
    (Watchdog,       Ignores, "ended: stalled",     [AtDeadline, AtDeadline], "none"),
];

#[tokio::test(start_paused = true)]
async fn a_minimum_hold_does_not_turn_a_service_into_a_job() {
    for row in SERVICE {
        check(Work::ServiceWithHold, true, row).await;
    }
}

async fn check(work: Work, is_local: bool, &(event, manner, heard, [local, remote], reported): &Row) {
    let cell = format!("{work:?} {manner:?} {event:?}, local: {is_local}");
    let locks = seeded_locks();
    let [first, second] = [(); 2].map(|()| Server::for_clients(locks.clone(), is_local));
    let mut load = Vec::new();
    if event == Spreading {
        first.app.elector.spread(false);
        second.app.elector.spread(false);
        load.push(first.hold("another", Work::Service).await);
    }
    let options = json!({"watchdog_ms": (event == Watchdog).then_some(10_000)});
    let holder = first.try_hold("orders", work, options).await.unwrap();
    // A job would not wait.
    let rival = if work.is_job() { Work::Lock } else { work };
    let (run, (_rival, rival_began), (report, reported_at)) = tokio::join!(
        holder.work(80.0, manner),
        async { (second.hold("orders", rival).await, Instant::now()) },
        async { (cause(event, &first, locks).await, Instant::now()) },
    );

    assert_eq!(run.heard, heard, "{cell}");
    assert!(report.starts_with(reported), "{cell}: {report}");
    let restart = format!("restart the Pod or process {}.", first.app.elector.settings.name);
    assert_eq!(
        report.contains(&restart),
        reported.starts_with("orders"),
        "{cell}: {report}"
    );
    let mut free = match if is_local { local } else { remote } {
        AtEnd => run.ended,
        AtDeadline => run.promised,
    };
    let follows = |time: Instant, cause: Instant| (cause..cause + secs(0.5)).contains(&time);
    if report == "succeeds" {
        assert!(follows(reported_at, free), "{cell}: {reported_at:?} {run:?}");
        if matches!(event, Pause(_)) {
            free += PAUSE;
        }
    }
    assert!(follows(rival_began, free), "{cell}: {rival_began:?} {run:?}");
}

const PAUSE: std::time::Duration = std::time::Duration::from_secs(60);

async fn cause(event: Event, server: &Server, locks: InMemoryLockService) -> String {
    sleep(secs(10.0)).await;
    let user = LeaderElector::new(locks);
    let began = Instant::now();
    let result = match event {
        Spreading | Watchdog => return "none".to_owned(),
        Transfer(limit) => user.transfer("orders", None, secs(limit)).await.map(drop),
        Pause(limit) => user.pause("orders", "why", Some(PAUSE), secs(limit)).await,
        Sigterm => match server.terminate(0.0).await {
            (_, true) => Ok(()),
            (exit, false) => return format!("leaves a lock after {:.0?}", exit - began),
        },
    };
    result.map_or_else(|error| error.to_string(), |()| "succeeds".to_owned())
}

#[tokio::test(start_paused = true)]
async fn jobs_and_plain_locks_beside_a_service_are_no_reason_to_move_it() {
    let locks = seeded_locks();
    let [first, second] = [(); 2].map(|()| Server::new(locks.clone()));
    first.app.elector.spread(false);
    second.app.elector.spread(false);
    let _beside = (
        first.hold("report", Work::Job).await,
        first.hold("schema", Work::Lock).await,
    );
    let service = first.hold("orders", Work::Service).await;
    let _standby = second.ask("orders", Work::Service, json!({})).await;
    assert_eq!(service.work(300.0, Obeys).await.heard, "finished");
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_an_outer_lock_waits_for_the_inner_one_and_leaves_it_alone() {
    let locks = seeded_locks();
    let server = Server::new(locks.clone());
    let outer = server.hold("orders", Work::Lock).await;
    let paused = pause(locks);
    let nested = async {
        sleep(secs(30.0)).await;
        let inner = server.hold("inner", Work::Lock).await;
        assert_eq!(inner.work(30.0, Obeys).await.heard, "finished");
    };
    let run = outer.work_until(nested, Ignores).await;
    assert_eq!(run.heard, "stopping, finished");
    assert!(paused.await.unwrap() >= run.ended);
}

#[tokio::test(start_paused = true)]
async fn jobs_and_plain_locks_in_rust_keep_their_locks_too() {
    use crate::{DeploymentMode::SingleLeader, LeaderElectionCoordinator, Leadership};
    let locks = seeded_locks();
    let elector = LeaderElector::new(locks.clone());
    let coordinator = LeaderElectionCoordinator::new(elector.clone()).spread();
    let service = |leadership: Leadership| async move { leadership.stop_requested().await };
    coordinator.register("another", SingleLeader, service).unwrap();
    coordinator.start_all().unwrap();
    let rival = Server::new(locks.clone());
    rival.app.elector.spread(false);
    for work in [Work::Job, Work::Lock] {
        let leadership = if work.is_job() {
            elector.try_lead("orders").await
        } else {
            elector.lead("orders").await
        };
        let _standby = rival.ask("orders", Work::Service, json!({})).await;
        for event in [Transfer(99.0), Pause(99.0)] {
            let report = cause(event, &rival, locks.clone()).await;
            assert!(report.contains("has not handed over"), "{report}");
        }
        assert!(leadership.unwrap().is_valid());
    }
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_kind_of_work_keeps_its_lock_as_the_table_says() {
        for (work, rows) in [
            (Work::Service, SERVICE),
            (Work::Job, JOB_OR_LOCK),
            (Work::Lock, JOB_OR_LOCK),
            (Work::Nested, JOB_OR_LOCK),
            (Work::JobWithoutKind, JOB_OR_LOCK),
        ] {
            for row in rows {
                check(work, true, row).await;
                check(work, false, row).await;
            }
        }
    }
}
