//! The output of `kubectl get csleaders` and the command line while the work goes well, or while nobody should work.

use futures_util::future::join_all;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use leasewarden::crd::{Ended, HELD, WORKING};
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::Output;

use super::*;
use crate::support::Replica;

impl Stage {
    pub(super) async fn kubectl(&self, args: &[&str]) -> Output {
        output(kubectl(self.control_plane, &["-n", self.ns.name()]).args(args)).await
    }

    /// Runs the program with the words of `line` as its arguments.
    pub(super) async fn program(&self, line: &str) -> Output {
        output(&mut self.ns.command(&Vec::from_iter(line.split(' ')))).await
    }

    /// Starts `leasewarden run orders` with these options and this shell script.
    pub(super) fn run(&self, options: &[&str], script: &str) -> Process {
        let args = [&["run", "orders"], options, &["--", "sh", "-c", script]].concat();
        Process::start(&mut self.ns.command(&args))
    }

    /// Waits until kubectl shows `orders` in this state, and with this text in WHY. Returns the cell of each column.
    pub(super) async fn shows(&self, state: &str, why: &str) -> impl Fn(&str) -> String + use<> {
        // kubectl is too slow to poll with.
        self.status("orders", |status| {
            let working = status.condition(WORKING);
            working.is_some_and(|working| working.reason == state && working.message.contains(why))
        })
        .await;
        let table = eventually((state, why), async || {
            let table = self
                .kubectl(&["get", "csleaders", "orders", "-owide"])
                .await
                .success();
            let fits = cell(&table, "STATE") == state && cell(&table, "WHY").contains(why);
            if fits { Ok(table) } else { Err(table) }
        })
        .await;
        move |column| cell(&table, column)
    }

    pub(super) async fn warnings(&self) -> String {
        let args = ["get", "events", "--field-selector=type=Warning", "--no-headers"];
        self.kubectl(&args).await.success()
    }
}

/// The cell in the first row of a table.
pub(super) fn cell(table: &str, column: &str) -> String {
    let (header, rows) = table.split_once('\n').expect(table);
    let start = header.find(&format!(" {column}")).expect(table) + 1;
    let rest: String = rows.lines().next().unwrap().chars().skip(start).collect();
    rest.split("  ").next().unwrap().to_owned()
}

#[tokio::test]
async fn a_stream_that_was_stopped_is_idle_until_somebody_declares_it() {
    let stage = Stage::new("declared").await;
    Replica::new(stage.ns.locks(), "a", 600)
        .leads()
        .await
        .release()
        .await;
    _ = stage.shows("Idle", "The last leader stopped").await;
    stage.write_object("declared", spec("orders")).await;
    stage.says("declared", WORKING, "NoLeader").await;
    stage
        .program("wait orders --for=state=NoLeader")
        .await
        .assert(0, "");
    stage.write_object("never-ran", spec("payments")).await;
    stage.says("never-ran", WORKING, "NoLeader").await;
}

#[tokio::test]
async fn doctor_says_whether_anything_watches_the_work() {
    let stage = Stage::new("watched").await;
    let replica = Replica::new(stage.ns.locks(), "a", 600);
    let leadership = replica.leads().await;
    _ = stage.shows("Leading", "without a watchdog").await;
    let findings = stage.program("doctor orders").await.stdout;
    assert!(
        findings.contains("hint  nothing watches the work of orders"),
        "{findings}"
    );
    assert!(!stage.program("doctor").await.stdout.contains("watches the work"));
    leadership.release().await;

    let elector = replica
        .elector
        .clone()
        .watchdog(Duration::from_secs(600))
        .unwrap();
    let _leadership = elector.lead("orders").await.unwrap();
    _ = stage.shows("Leading", "with a watchdog of 600s").await;
    let findings = stage.program("doctor orders").await.stdout;
    assert!(findings.contains("ok    orders: Leading."), "{findings}");
}

/// All readers think that 392 s have passed. So a leader with a TTL of 10 minutes is overdue from 8 s after a renewal, for 200 s.
async fn stage_in_the_future(name: &str) -> (Stage, FaultProxy) {
    let mut stage = Stage::empty(name).await;
    let proxy = stage.ns.behind_proxy();
    proxy.rule(Match::any(), Fault::ShiftDate(392));
    stage.start_behind(&proxy, &[]);
    (stage, proxy)
}

#[tokio::test]
async fn a_lag_is_shown_but_not_written_with_each_renewal() {
    let mut stage = Stage::empty("lag").await;
    stage.start(&serving::SERVES);
    stage
        .instance("a")
        .acquire("orders", Duration::from_secs(600))
        .await;
    let lease = stage.ns.lease("orders").await;
    let term = lease["metadata"]["annotations"]["leasewarden.dev/term"]
        .as_str()
        .unwrap();
    let renew = async |ttl: u64, lag: u64| {
        let mut term: Value = serde_json::from_str(term).unwrap();
        term["work"] = json!({"lag_s": lag});
        let annotations = json!({"leasewarden.dev/term": term.to_string(), "leasewarden.dev/ttl-ms": (ttl * 1000).to_string()});
        let spec =
            json!({"renewTime": format!("{:.6}", jiff::Timestamp::now()), "leaseDurationSeconds": ttl});
        stage
            .patch_lease(
                "orders",
                json!({"metadata": {"annotations": annotations}, "spec": spec}),
            )
            .await;
    };
    let lag = |status: &ChangeStreamLeaderStatus| status.work.as_ref()?.lag_seconds;
    renew(600, 600).await;
    let first = stage.status("orders", |status| lag(status).is_some()).await;
    assert_eq!(stage.shows("Leading", "").await("LAG"), "600");
    assert_eq!(cell(&stage.program("status").await.success(), "LAG"), "10m");

    for lag in 601..640 {
        renew(600, lag).await;
    }
    // The operator has seen those renewals once it shows a later change.
    stage.instance("a").acquire("later", HOUR).await;
    stage.holder_is("later", Some("a")).await;
    assert_eq!(stage.status("orders", |_| true).await, first);

    // With this TTL, there is no expirationTime whose refresh would bring the lag along.
    for behind in [700, 30] {
        eventually(("the lag is", behind), async || {
            renew(2, behind).await;
            lag(&stage.status("orders", |_| true).await) == Some(behind as i64)
        })
        .await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_worker_leads_again_after_a_rolling_update_and_after_a_lost_node() {
        let stage = Stage::new("worker").await;
        let start = |ttl| stage.run(&["--ttl", ttl], "echo working >&2; exec sleep 600");
        let mut old = start("10m");
        _ = stage.shows("Leading", "The work runs").await;
        let mut new = start("9s");
        new.logs("standing by").await;
        old.ends_after(Signal::TERM).await;
        new.logs("working\n").await;
        let status = stage.status("orders", |s| s.lease_transitions == Some(2)).await;
        assert_eq!(condition(&status, WORKING), is("True", "Leading"));
        assert_eq!(status.history[0].outcome.as_deref(), Some("Stopped"));
        assert_eq!(stage.warnings().await, "");

        let mut next = start("10m");
        next.logs("standing by").await;
        new.kill();
        _ = stage
            .shows(
                "Leading",
                "did not renew the lock in time). The work has started again.",
            )
            .await;
        let wait = [
            "wait",
            "csleaders/orders",
            "--for=condition=Working",
            "--timeout=0s",
        ];
        stage.kubectl(&wait).await.success();
        let waited = stage.program("wait orders --for=working --timeout=0s").await;
        waited.assert(0, "Leading. Failed once");
        let status = stage.says("orders", WORKING, "Leading").await;
        let lost = &status.history[0];
        assert_eq!(
            (lost.ended, lost.outcome.as_deref()),
            (Ended::Expired, Some("Failed"))
        );
        let findings = stage.program("doctor orders").await.stdout;
        assert!(
            findings.contains("hint  orders: Leading. Failed once"),
            "{findings}"
        );
        // A minute of work would end the failure too.
        next.ends_after(Signal::TERM).await;
        assert_eq!(stage.run(&[], "true").code().await, Some(0));
        let _last = start("10m");
        _ = stage.shows("Leading", "The work runs").await;
    }

    #[tokio::test]
    async fn a_job_is_idle_between_its_runs_and_during_its_minimum_hold() {
        let stage = Stage::new("idle-job").await;
        // A declared job is idle too.
        stage.write_object("orders", spec("orders")).await;
        for _ in 0..3 {
            assert_eq!(stage.run(&["--no-wait"], "true").code().await, Some(0));
        }
        _ = stage.shows("Idle", "The last run finished.").await;

        assert_eq!(stage.run(&["--min-hold=3s"], "true").code().await, Some(0));
        let has_ended = |status: &ChangeStreamLeaderStatus| {
            status.lease_transitions == Some(4) && status.holder_identity.is_none()
        };
        let status = stage.status("orders", has_ended).await;
        assert_eq!(condition(&status, HELD), is("False", "LeaseReleased"));
        assert_eq!(condition(&status, WORKING), is("False", "Idle"));
        let history = stage.program("history orders").await.success();
        assert_eq!(
            [cell(&history, "ENDED"), cell(&history, "OUTCOME")],
            ["Released", "Finished"]
        );

        assert_eq!(stage.run(&["--min-hold=1h"], "true").code().await, Some(0));
        let cell = stage.shows("Idle", "stays held for its minimum hold").await;
        assert_eq!(cell("HELD"), "True");
        let status = stage.says("orders", WORKING, "Idle").await;
        assert_eq!(status.work.unwrap().finished_runs, 5);
        stage
            .program("wait orders --for=state=idle --timeout=0s")
            .await
            .success();
        assert_eq!(stage.warnings().await, "");
        let events = stage.kubectl(&["get", "events"]).await.success();
        assert!(!events.contains("missed"), "{events}");
    }

    #[tokio::test]
    async fn many_leaders_turn_overdue_ten_in_a_second_although_the_operator_has_missed_the_moment() {
        let (stage, _proxy) = stage_in_the_future("late").await;
        let a = stage.instance("a");
        let streams = Vec::from_iter((0..60).map(|n| format!("s-{n}")));
        for stream in &streams {
            a.acquire(stream, Duration::from_secs(3600)).await;
        }
        for stream in &streams {
            stage.says(stream, WORKING, "Leading").await;
        }
        let begun = std::time::Instant::now();
        // With this TTL, each has been overdue for 12 s when the operator hears of it.
        let ttl = Duration::from_secs(570);
        join_all(streams.iter().map(|stream| a.renew(stream, ttl))).await;
        eventually("all are overdue", async || {
            let objects = stage.objects().list(&ListParams::default()).await.unwrap();
            let statuses = objects.iter().filter_map(|object| object.status.as_ref());
            let overdue = statuses.filter(|status| condition(status, WORKING).1 == "Overdue");
            let (overdue, took) = (overdue.count(), begun.elapsed());
            assert!(
                overdue as u64 <= 10 * (took.as_secs() + 1),
                "{overdue} in {took:?}"
            );
            overdue == streams.len()
        })
        .await;
    }

    #[tokio::test]
    async fn a_pause_shows_its_reason_and_is_not_working() {
        let stage = Stage::new("pause").await;
        assert_eq!(stage.run(&[], "true").code().await, Some(0));
        stage
            .program("pause orders --reason=migration --timeout=1m")
            .await
            .success();
        let cell = stage.shows("Paused", "The stream is paused: migration").await;
        assert_eq!(cell("EXPIRES"), "never");
        let wait = ["wait", "csleaders/orders", "--for=condition=Working"];
        stage
            .kubectl(&[&wait[..], &["--timeout=1s"]].concat())
            .await
            .assert(1, "timed out");
        stage
            .program("wait orders --for=working --timeout=0s")
            .await
            .assert(1, "Paused.");

        stage.program("resume orders").await.success();
        stage
            .program("pause orders --reason=backup --for=1h --timeout=1m")
            .await
            .success();
        let cell = stage.shows("Paused", "backup").await;
        assert!(cell("EXPIRES").ends_with('Z'));

        let _worker = stage.run(&["--ttl=10m"], "exec sleep 600");
        let mut waits = Process::start(
            kubectl(stage.control_plane, &["-n", stage.ns.name()])
                .args(wait)
                .arg("--timeout=1m"),
        );
        stage.program("resume orders").await.success();
        assert_eq!(waits.code().await, Some(0));
        stage.program("wait orders --for=working").await.success();
    }

    #[tokio::test]
    async fn a_leader_that_was_killed_is_overdue_before_its_lock_expires() {
        let (stage, _proxy) = stage_in_the_future("killed").await;
        let mut leader = stage.run(&["--ttl=10m"], "echo working >&2; exec sleep 600");
        leader.logs("working\n").await;
        leader.kill();
        let cell = stage.shows("Overdue", "has missed its renewals").await;
        assert_eq!(cell("HELD"), "True");
        // Each program knows the server's time only to a second, so these may be behind the operator.
        eventually("status shows it", async || {
            let table = stage.program("status").await;
            let fits =
                table.stdout.contains("Overdue") && table.stderr.contains("orders: The leader has missed");
            fits.then_some(()).ok_or(table)
        })
        .await;
        eventually("doctor shows it", async || {
            let findings = stage.program("doctor").await.stdout;
            let fits = findings.contains("orders: Overdue.") && findings.contains("still runs");
            fits.then_some(()).ok_or(findings)
        })
        .await;
    }

    #[tokio::test]
    async fn a_renewal_ends_the_state_overdue_and_silence_brings_it_back() {
        let (stage, _proxy) = stage_in_the_future("overdue").await;
        let (a, ttl) = (stage.instance("a"), Duration::from_secs(600));
        a.acquire("orders", ttl).await;
        stage.says("orders", WORKING, "Overdue").await;
        let watch = Process::start(&mut stage.ns.command(&["status", "--watch"]));
        let last_line_has = |state: &str| watch.stdout().trim_end().ends_with(state);
        eventually("both show that it leads", async || {
            a.renew("orders", ttl).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            let status = stage.objects().get("orders").await.unwrap().status.unwrap();
            condition(&status, WORKING) == is("True", "Leading") && last_line_has("Leading")
        })
        .await;
        stage.says("orders", WORKING, "Overdue").await;
        eventually("the watch shows it", async || last_line_has("Overdue")).await;
    }
}

#[tokio::test]
async fn the_time_of_the_last_finished_run_outlasts_later_runs_the_lease_and_the_operator() {
    let mut stage = Stage::new("last-finished").await;
    stage.write_object("orders", spec("orders")).await;
    let before = Timestamp::now().as_second();
    assert_eq!(stage.run(&[], "true").code().await, Some(0));
    let finished = stage.says("orders", WORKING, "Idle").await.last_finished_time;
    let seconds = finished.as_ref().unwrap().0.as_second();
    assert!((before..=Timestamp::now().as_second()).contains(&seconds));
    assert!(stage.shows("Idle", "finished").await("FINISHED").ends_with('s'));

    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(stage.run(&[], "exit 3").code().await, Some(3));
    assert_eq!(
        stage.says("orders", WORKING, "Failing").await.last_finished_time,
        finished
    );
    stage.kubectl(&["delete", "lease", "orders"]).await.success();
    assert_eq!(
        stage
            .says("orders", HELD, "LeaseNotFound")
            .await
            .last_finished_time,
        finished
    );

    stage.start(&super::serving::SERVES);
    let labels = format!(
        "namespace=\"{}\",name=\"orders\",stream=\"orders\"",
        stage.ns.name()
    );
    let series = format!("leasewarden_stream_last_finished_timestamp_seconds{{{labels}}}");
    let operator = stage.operator();
    let shown = eventually("the next operator has the time", async || {
        operator.metric(&series).await
    })
    .await;
    assert_eq!(shown as i64, seconds);
}
