//! The output of `kubectl get csleaders`, the Events and the command line while the work fails or hangs.

use std::future::pending;

use leasewarden::crd::{Ended, WORKING};

use super::{states::cell, *};
use crate::support::{Replica, STEADY_TTL};

fn failures(status: &ChangeStreamLeaderStatus) -> i64 {
    status.work.as_ref().map_or(0, |work| work.failures)
}

#[tokio::test]
async fn failures_that_the_operator_has_missed_have_an_event_and_an_outcome() {
    let mut stage = Stage::new("missed-failures").await;
    let replica = Replica::new(stage.ns.locks(), "a", 600);
    let mut leadership = replica.leads().await;
    stage.says("orders", WORKING, "Leading").await;
    stage.operator().kill();
    for _ in 0..3 {
        leadership.fail("no disk \u{1b}[2J");
        leadership.release().await;
        leadership = replica.leads().await;
    }
    stage.start(&[]);
    stage
        .reports(
            "orders",
            "Warning",
            "WorkFailed",
            r"Failed 3 times in a row (no disk \u001b[2J).",
        )
        .await;
    let missed = &stage.says("orders", WORKING, "Failing").await.history[0];
    assert_eq!(
        (missed.ended, missed.outcome.as_deref()),
        (Ended::Unknown, Some("Failed"))
    );
}

#[tokio::test]
async fn a_job_is_failing_until_a_run_succeeds() {
    let stage = Stage::new("failed-job").await;
    assert_eq!(
        stage.run(&["--no-wait", "--min-hold=1h"], "exit 3").code().await,
        Some(3)
    );
    stage.expire_soon("orders").await;
    let status = stage.status("orders", |status| !status.history.is_empty()).await;
    assert_eq!(status.history[0].ended, Ended::Released);
    assert_eq!(status.history[0].outcome.as_deref(), Some("Failed"));
    _ = stage.shows("Failing", "Failed once").await;

    assert_eq!(stage.run(&[], "true").code().await, Some(0));
    _ = stage.shows("Idle", "The last run finished.").await;
    stage.reports("orders", "Normal", "WorkRecovered", "").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_command_that_fails_at_each_start_is_failing_with_its_code_and_the_count() {
        let stage = Stage::new("crash-loop").await;
        for count in ["once", "2 times in a row"] {
            assert_eq!(stage.run(&["--ttl=1h"], "exit 3").code().await, Some(3));
            let why = stage.shows("Failing", &format!("Failed {count}")).await("WHY");
            assert!(why.contains("code 3"), "{why}");
            stage.reports("orders", "Warning", "WorkFailed", count).await;
        }
        let table = stage.program("status").await;
        assert_eq!(cell(&table.stdout, "STATE"), "Failing");
        assert_eq!(cell(&table.stdout, "REASON"), "Failed");
        assert!(
            table.stderr.contains("orders: Failed 2 times in a row"),
            "{table}"
        );
        let history = stage.program("history orders").await.success();
        assert!(
            cell(&history, "OUTCOME").starts_with("Failed (") && history.contains("code 3"),
            "{history}"
        );
        let findings = stage.program("doctor").await;
        assert!(
            findings.stdout.contains("fix   orders: Failing. Failed 2 times"),
            "{findings}"
        );
        assert_eq!(findings.code(), Some(1));

        let _replicas = [(); 2].map(|()| stage.run(&["--restart"], "exit 3"));
        let status = stage.status("orders", |status| failures(status) >= 5).await;
        assert_eq!(condition(&status, WORKING), is("False", "Failing"));
        stage
            .program("wait orders --for=working --timeout=1s")
            .await
            .assert(1, "code 3");
        let events = stage.kubectl(&["get", "events"]).await.success();
        assert!(!events.contains("LeaderReleased"), "{events}");
    }

    #[tokio::test]
    async fn the_history_names_a_stall_whether_the_work_could_be_stopped_or_not() {
        let stage = Stage::new("stall").await;
        let watched = |name, ttl| {
            let replica = Replica::new(stage.ns.locks(), name, ttl);
            replica.elector.watchdog(Duration::from_secs(1)).unwrap()
        };
        let leadership = watched("async", 3600).lead("orders").await.unwrap();
        assert!(leadership.run(pending::<()>()).await.unwrap_err().is_stall());
        leadership.release().await;
        _ = stage
            .shows("Failing", "Failed once (stalled: no progress for 1s)")
            .await;
        stage
            .reports("orders", "Warning", "WorkStalled", "Failed once")
            .await;

        // A blocked thread keeps its leadership.
        let _blocked = watched("blocked", STEADY_TTL).lead("orders").await.unwrap();
        let standby = Replica::new(stage.ns.locks(), "standby", 600).competes();
        stage
            .reports("orders", "Warning", "WorkStalled", "Failed 2 times in a row")
            .await;
        let _working = standby.leads().await;
        let status = stage
            .status("orders", |status| status.lease_transitions == Some(3))
            .await;
        assert_eq!(failures(&status), 2);
        let ends: Vec<_> = status
            .history
            .iter()
            .map(|past| (past.ended, past.outcome.as_deref()))
            .collect();
        assert_eq!(
            ends,
            [
                (Ended::Expired, Some("Stalled")),
                (Ended::Released, Some("Stalled"))
            ]
        );
        let history = stage.program("history orders").await.success();
        assert_eq!(history.matches("Stalled (").count(), 2, "{history}");
    }

    #[tokio::test]
    async fn a_command_that_keeps_a_move_waiting_is_failing() {
        let stage = Stage::new("blocked-move").await;
        // The leader reports the problem with a renewal, once the move has waited for a TTL.
        let ttl = format!("--ttl={STEADY_TTL}s");
        let deaf = stage.run(&[&ttl], "trap '' TERM; echo working >&2; exec sleep 600");
        deaf.logs("working\n").await;
        let pause = ["pause", "orders", "--reason=migration", "--timeout=1h"];
        let _pause = Process::start(&mut stage.ns.command(&pause));
        let cell = stage.shows("Failing", "neither ends nor shows progress").await;
        assert_eq!(cell("HELD"), "True");
        stage
            .reports("orders", "Warning", "WorkProblem", "neither ends")
            .await;
        // While a renewal is late, the state is Overdue, which hides Failing.
        let findings = eventually("the leader is not overdue", async || {
            let findings = stage.program("doctor orders").await.stdout;
            (!findings.contains("orders: Overdue.")).then_some(findings)
        })
        .await;
        assert!(
            findings.contains("fix   orders: Failing.") && findings.contains("restart it"),
            "{findings}"
        );
    }
}
