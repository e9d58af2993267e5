//! Which alert each situation of a stream raises, and how soon. No other alert may fire meanwhile.

use leasewarden_harness::{Release, command};
use serde_json::json;

use crate::{
    operator::{Operator, Scrape},
    queries::{on, rules},
    replay::{Alert, FAILING},
    situations::{
        Holding::{Expired, Held, Overdue, Paused, Released},
        Lock,
        Step::{self, Finish, Lead, Then},
        Stories,
    },
};

const FOREVER: usize = 3600;
const NO_LEADER: &str = "LeasewardenNoLeader";
const FLAPPING: &str = "LeasewardenLeaderFlapping";
const LAGGING: &str = "LeasewardenLagging";

const LEADING: Lock = Lock(Held, "{}", "Leading");
const OVERDUE: Lock = Lock(Overdue, "{}", "Overdue");
const EXPIRED: Lock = Lock(Expired, "{}", "NoLeader");
const LOST: &str = r#"{"failures": 1, "failure": "worker-0 did not renew the lock in time"}"#;
const LOST_CAUSE: &str = "Cause: worker-0 did not renew the lock in time";
const AFTER_LOSS: Lock = Lock(Held, LOST, "Leading");
const FAILED: Lock = Lock(
    Released,
    r#"{"outcome": "failed", "failures": 4, "failure": "panicked"}"#,
    "Failing",
);
const RETRYING: Lock = Lock(Held, r#"{"failures": 4, "failure": "panicked"}"#, "Failing");
const STALLED: Lock = Lock(
    Held,
    r#"{"outcome": "stalled", "failures": 1, "failure": "stalled: no progress for 15s"}"#,
    "Failing",
);
const AFTER_STALL: Lock = Lock(
    Held,
    r#"{"failures": 1, "failure": "stalled: no progress for 15s"}"#,
    "Leading",
);
const RUNNING_JOB: Lock = Lock(Held, r#"{"finished": 1}"#, "Leading");
const FINISHED: &str = r#"{"outcome": "finished", "finished": 1}"#;
const IDLE: Lock = Lock(Released, FINISHED, "Idle");
const BEHIND: Lock = Lock(Held, r#"{"lag_s": 600}"#, "Leading");

#[tokio::test]
async fn a_healthy_worker_a_rollout_and_a_lost_node_raise_no_alert() {
    let mut stories = Stories::new().await;
    stories.declared = Some(json!({}));
    let watched = Lock(Held, r#"{"watchdog_ms": 15000, "lag_s": 0}"#, "Leading");
    let stopped = Lock(Released, r#"{"outcome": "stopped"}"#, "NoLeader");
    stories.add("no watchdog", &[Lead(LEADING, FOREVER)], None).await;
    stories.add("a watchdog", &[Lead(watched, FOREVER)], None).await;
    let rollout = [
        Lead(LEADING, 60),
        Then(stopped, 20),
        Lead(LEADING, 20),
        Lead(LEADING, 20),
        Lead(LEADING, 600),
    ];
    stories.add("rollouts", &rollout, None).await;
    for ttl in [15, 90, 120] {
        let lost = [
            Lead(LEADING, 300),
            Then(OVERDUE, ttl / 3),
            Then(EXPIRED, ttl / 10),
            Lead(AFTER_LOSS, 60 + ttl / 3),
            Then(LEADING, FOREVER),
        ];
        stories
            .add(&format!("a lost node, TTL {ttl} s"), &lost, None)
            .await;
    }
    stories.replay.check();
}

#[tokio::test]
async fn a_lock_that_nobody_takes_over_and_a_leader_that_flaps_still_alert() {
    let mut stories = Stories::new().await;
    let alone = [Lead(LEADING, 60), Then(EXPIRED, FOREVER)];
    stories
        .add("no standby", &alone, Some(&Alert::new(NO_LEADER, 7)))
        .await;
    stories
        .add("moves", &[Lead(LEADING, 60)], Some(&Alert::new(FLAPPING, 7)))
        .await;
    let job = [Lead(RUNNING_JOB, 20), Lead(RUNNING_JOB, 20), Finish(IDLE, 20)];
    stories
        .add("every other run is stopped", &job, Some(&Alert::new(FLAPPING, 8)))
        .await;
    stories.replay.check();
}

#[tokio::test]
async fn work_that_fails_again_and_again_raises_one_alert() {
    let mut stories = Stories::new().await;
    let alert = Alert::failing(10, "Failures in a row: 4. Cause: panicked");
    for (works, waits) in [(0, 2), (0, 300), (20, 0), (20, 300)] {
        let steps = [Lead(RETRYING, works), Then(FAILED, waits)];
        stories
            .add(
                &format!("works for {works} s, waits for {waits} s"),
                &steps,
                Some(&alert),
            )
            .await;
    }
    for period in [90, 120] {
        let steps = [Lead(RETRYING, 60), Then(LEADING, period - 60)];
        let alert = Alert::failing(15, "Failures in a row: 4. Cause: panicked");
        stories
            .add(&format!("fails every {period} s"), &steps, Some(&alert))
            .await;
    }
    let other = Lock(
        Held,
        r#"{"failures": 5, "failure": "a\"} {{ .Value }} %s <b>ü"}"#,
        "Failing",
    );
    let alert = Alert::failing(10, r#"Failures in a row: 5. Cause: a"} {{ .Value }} %s <b>ü"#);
    let changing = [Lead(RETRYING, 60), Lead(AFTER_LOSS, 60), Lead(other, 80)];
    let changing = [&changing[..], &changing, &changing, &[Lead(other, FOREVER)]].concat();
    stories.add("the message changes", &changing, Some(&alert)).await;
    stories.replay.check();
}

/// A worker that dies at the end of so many minutes. The next one has recovered after 80 seconds.
fn dies_after(minutes: usize) -> [Step; 3] {
    [
        Then(LEADING, minutes * 60 - 90),
        Then(OVERDUE, 10),
        Lead(AFTER_LOSS, 80),
    ]
}

#[tokio::test]
async fn work_that_recovers_before_each_failure_raises_one_steady_alert() {
    let mut stories = Stories::new().await;
    let labels = json!({"team": "shop"});
    stories.declared = Some(labels.clone());
    stories.replay.minutes = 80;
    let job = [Then(LEADING, 220), Then(FAILED, 20), Lead(RETRYING, 60)];
    let alert = Alert::failing(15, "Cause: panicked").labelled(&labels);
    stories
        .add("a job fails after 280 s of each 300", &job, Some(&alert))
        .await;
    for (minutes, alert) in [
        // This is about 5 of 15 minutes too, so the text may count the failures in a row.
        (4, Alert::new(FAILING, 12)),
        (10, Alert::failing(30, LOST_CAUSE)),
        (15, Alert::failing(45, LOST_CAUSE)),
    ] {
        let alert = alert.labelled(&labels);
        let name = format!("a worker dies every {minutes} minutes");
        stories.add(&name, &dies_after(minutes), Some(&alert)).await;
    }
    stories.replay.check();
}

#[tokio::test]
async fn the_alert_for_three_failures_names_the_last_and_ends_with_the_hour_or_a_pause() {
    let mut stories = Stories::new().await;
    stories.replay.minutes = 75;
    let three = [
        &[Then(LEADING, 520), Lead(RETRYING, 80)][..],
        &dies_after(10),
        &[Then(LEADING, 520), Lead(AFTER_STALL, 80), Then(LEADING, 600)],
    ]
    .concat();
    let alert = Alert::failing(30, "Cause: stalled: no progress for 15s");
    let paused = Lock(Paused, r#"{"outcome": "stopped"}"#, "Paused");
    // The operator's leader changes in the 50th minute.
    let writers = |scrape| match scrape {
        0..100 => &["a"][..],
        100..102 => &[],
        _ => &["b"],
    };
    for (name, then, last) in [("repaired", LEADING, 68), ("paused", paused, 40)] {
        let steps = [&three[..], &[Then(then, FOREVER)]].concat();
        let scrapes = stories.scrapes(&steps, 0).await;
        let alert = alert.clone().ending_between(last, last + 2);
        stories
            .replay
            .case_of_replicas(name, &scrapes, writers, Some(&alert));
    }
    stories.replay.check();
}

#[tokio::test]
async fn two_lost_nodes_or_stalls_in_an_hour_raise_no_alert_even_with_gaps_in_the_metrics() {
    let mut stories = Stories::new().await;
    stories.replay.minutes = 80;
    stories
        .add("a lost node every 35 minutes", &dies_after(35), None)
        .await;
    // Each stall is in the metrics for 4 minutes. The first has two missed scrapes, and the second 90 seconds without an operator.
    let stall = [Then(LEADING, 960), Then(STALLED, 140), Lead(AFTER_STALL, 100)];
    let steps = [&stall[..], &stall, &[Then(LEADING, FOREVER)]].concat();
    let writers = |scrape| match scrape {
        0..34 | 35..37 | 38..74 => &["a"][..],
        34 | 37 | 74..77 => &[],
        _ => &["b"],
    };
    let scrapes = stories.scrapes(&steps, 0).await;
    stories
        .replay
        .case_of_replicas("two stalls", &scrapes, writers, None);
    stories.replay.check();
}

#[tokio::test]
async fn oom_kills_without_crash_takeover_raise_one_alert() {
    let mut stories = Stories::new().await;
    let (overdue, expired) = (Lock(Overdue, LOST, "Overdue"), Lock(Expired, LOST, "Failing"));
    let alert = Alert::failing(
        15,
        "Failures in a row: 1. Cause: worker-0 did not renew the lock in time",
    );
    for (ttl, restart) in [(15, 15), (15, 300), (120, 120), (120, 300)] {
        let again = [
            Lead(AFTER_LOSS, 20 + ttl * 2 / 3),
            Then(overdue, ttl / 3),
            Then(expired, restart - ttl),
        ];
        // Only the next leader counts a kill.
        let mut steps = vec![Lead(LEADING, 20 + ttl * 2 / 3), Then(OVERDUE, ttl / 3)];
        steps.extend(again.repeat(60));
        stories
            .add(
                &format!("TTL {ttl} s, a restart after {restart} s"),
                &steps,
                Some(&alert),
            )
            .await;
    }
    stories.replay.check();
}

#[tokio::test]
async fn a_job_that_succeeds_is_not_flapping_however_often_it_runs() {
    let mut stories = Stories::new().await;
    let (hold, after_hold) = (Lock(Held, FINISHED, "Idle"), Lock(Expired, FINISHED, "Idle"));
    for period in [3, 60, 600] {
        let plain = [Lead(RUNNING_JOB, period / 3), Finish(IDLE, period * 2 / 3)];
        stories.add(&format!("each {period} s"), &plain, None).await;
        let with_hold = [
            Lead(RUNNING_JOB, period / 3),
            Finish(hold, period / 3),
            Then(after_hold, period / 3),
        ];
        stories
            .add(&format!("each {period} s, with a minimum hold"), &with_hold, None)
            .await;
    }
    stories.replay.check();
}

#[tokio::test]
async fn a_stall_alerts_only_if_no_standby_recovers() {
    let mut stories = Stories::new().await;
    for ttl in [15, 120] {
        let once = [
            Lead(LEADING, 300),
            Then(STALLED, ttl * 11 / 10),
            Lead(AFTER_STALL, 60 + ttl / 3),
            Then(LEADING, FOREVER),
        ];
        stories.add(&format!("one stall, TTL {ttl} s"), &once, None).await;
        let alert = Alert::failing(10, "Failures in a row: 1. Cause: stalled: no progress for 15s");
        stories
            .add(
                &format!("each leader stalls, TTL {ttl} s"),
                &[Lead(AFTER_STALL, 15), Then(STALLED, ttl)],
                Some(&alert),
            )
            .await;
    }
    stories.replay.check();
}

#[tokio::test]
async fn work_that_blocks_a_move_alerts() {
    let mut stories = Stories::new().await;
    let blocking = Lock(
        Held,
        r#"{"problem": "neither ends nor shows progress"}"#,
        "Failing",
    );
    let alert = Alert::failing(10, "Cause: neither ends nor shows progress");
    stories
        .add(
            "a move waits",
            &[Lead(LEADING, 60), Then(blocking, FOREVER)],
            Some(&alert),
        )
        .await;
    stories.replay.check();
}

#[tokio::test]
async fn failures_before_a_pause_raise_no_alert_during_or_after_it() {
    let mut stories = Stories::new().await;
    let paused = Lock(
        Paused,
        r#"{"outcome": "stopped", "failures": 4, "failure": "panicked"}"#,
        "Paused",
    );
    let steps = [
        Lead(FAILED, 120),
        Lead(paused, 1200),
        Lead(RETRYING, 65),
        Then(LEADING, FOREVER),
    ];
    stories.add("a repair", &steps, None).await;
    stories.replay.check();
}

#[tokio::test]
async fn a_lag_above_the_limit_of_the_chart_alerts() {
    let mut stories = Stories::new().await;
    let alert = Alert::new(LAGGING, 11).saying(
        "The stream orders is behind",
        "The leader of the stream orders (ChangeStreamLeader shop/orders) is 10m 0s behind its input. For 10 minutes, its lag has been \
         above 300 seconds.",
    );
    stories
        .add("stays behind", &[Lead(BEHIND, FOREVER)], Some(&alert))
        .await;
    stories
        .add("catches up", &[Lead(BEHIND, 480), Then(LEADING, FOREVER)], None)
        .await;
    let failing = Lock(Held, r#"{"lag_s": 600, "problem": "cannot resume"}"#, "Failing");
    stories
        .add(
            "fails too",
            &[Lead(failing, FOREVER)],
            Some(&Alert::new(FAILING, 10)),
        )
        .await;
    std::mem::take(&mut stories.replay).check();

    let mut values = on();
    values["metrics"]["prometheusRule"]["maxLagSeconds"] = 1_000_000.into();
    stories
        .add("a higher limit", &[Lead(BEHIND, FOREVER)], None)
        .await;
    stories.replay.check_with(&values);
}

/// The alerts that need no report of the work.
async fn add_alerts_of_the_lock(stories: &mut Stories, leading: Lock, expired: Lock) {
    let (crashes, flaps) = (Alert::new(NO_LEADER, 6), Alert::new(FLAPPING, 7));
    stories
        .add("crashes", &[Then(expired, FOREVER)], Some(&crashes))
        .await;
    stories.add("flaps", &[Lead(leading, 60)], Some(&flaps)).await;
}

#[tokio::test]
async fn leaders_that_report_nothing_alert_only_by_their_lock() {
    let mut stories = Stories::new().await;
    let (silent, expired) = (Lock(Held, "null", "Leading"), Lock(Expired, "null", "NoLeader"));
    let turns = [Lead(silent, 200), Then(expired, 30), Lead(LEADING, 200)];
    stories
        .add("takes turns with one that reports", &turns, None)
        .await;
    add_alerts_of_the_lock(&mut stories, silent, expired).await;
    stories.replay.check();
}

#[tokio::test]
async fn a_change_of_the_operators_leader_neither_raises_nor_ends_an_alert() {
    let mut stories = Stories::new().await;
    let labels = json!({"team": "shop"});
    stories.declared = Some(labels.clone());
    // A minute without metrics, before and while the alert fires. Later, two minutes with those of both replicas.
    let writers = |scrape| match scrape {
        0..6 | 32..44 => &["a"][..],
        6..8 | 30..32 => &[],
        44..48 => &["a", "b"],
        _ => &["b"],
    };
    let alert = Alert::failing(10, "Failures in a row: 4. Cause: panicked").labelled(&labels);
    for (name, steps, alert) in [
        ("failing", [Lead(RETRYING, 20), Then(FAILED, 20)], Some(&alert)),
        ("a job", [Lead(RUNNING_JOB, 20), Finish(IDLE, 40)], None),
    ] {
        let scrapes = stories.scrapes(&steps, 0).await;
        stories.replay.case_of_replicas(name, &scrapes, writers, alert);
    }
    // An operator with one replica may need minutes.
    let writers = |scrape| match scrape {
        0..20 => &["a"][..],
        20..26 => &[],
        _ => &["b"],
    };
    let scrapes = stories.scrapes(&[Then(EXPIRED, FOREVER)], 0).await;
    let alert = Alert::new(NO_LEADER, 6).labelled(&labels);
    stories
        .replay
        .case_of_replicas("no leader", &scrapes, writers, Some(&alert));
    let once = [Then(LEADING, 480), Lead(AFTER_LOSS, 120), Then(LEADING, FOREVER)];
    let once = stories.scrapes(&once, 0).await;
    stories
        .replay
        .case_of_replicas("one failure before the gap", &once, writers, None);
    let deleted = [&scrapes[..9], &[Scrape::default()]].concat();
    stories.replay.case("deleted after 4 minutes", &deleted, None);
    stories.replay.check();
}

/// vmalert sees a record only in its next round (<https://github.com/VictoriaMetrics/VictoriaMetrics/issues/860>). Labels on records broke a
/// join in <https://github.com/VictoriaMetrics/helm-charts/issues/2616>.
#[tokio::test]
async fn alerts_work_if_the_records_arrive_late_and_with_external_labels() {
    let mut stories = Stories::new().await;
    let writers = |scrape| match scrape {
        0..30 => &["a"][..],
        30..32 => &[],
        _ => &["b"],
    };
    for (name, step) in [
        (FAILING, Lead(FAILED, 30)),
        (NO_LEADER, Then(EXPIRED, FOREVER)),
        (FLAPPING, Lead(LEADING, 60)),
    ] {
        let scrapes = stories.scrapes(&[step], 0).await;
        let alert = Alert::new(name, 8).labelled(&json!({"ruler": "central"}));
        stories
            .replay
            .case_of_replicas(name, &scrapes, writers, Some(&alert));
    }
    let mut rules = rules(&on());
    let group = rules["groups"][0]["rules"].as_array_mut().unwrap();
    group.reverse();
    for rule in group {
        rule["labels"]["ruler"] = "central".into();
    }
    stories.replay.check_rules(&[rules]);
}

#[tokio::test]
async fn the_labels_of_a_stream_take_precedence_over_those_of_the_chart() {
    let mut values = on();
    let defaults = json!({"team": "platform", "site": "eu", "severity": "critical"});
    values["metrics"]["prometheusRule"]["alertLabels"] = defaults.clone();
    for own in [json!({}), json!({"team": "{{ .Value }}", "priority": "high"})] {
        let mut stories = Stories::new().await;
        stories.declared = Some(own.clone());
        for (name, step) in [
            (FAILING, Then(FAILED, FOREVER)),
            (LAGGING, Then(BEHIND, FOREVER)),
            (NO_LEADER, Then(EXPIRED, FOREVER)),
            (FLAPPING, Lead(LEADING, 60)),
        ] {
            let alert = Alert::new(name, 11).labelled(&defaults).labelled(&own);
            stories.add(name, &[step], Some(&alert)).await;
        }
        stories.replay.check_with(&values);
    }
}

#[tokio::test]
async fn without_the_alert_for_failing_work_a_restart_loop_is_flapping() {
    let mut stories = Stories::new().await;
    let mut values = on();
    values["metrics"]["prometheusRule"]["disabled"] = json!([FAILING]);
    stories
        .add("restarts", &[Lead(FAILED, 30)], Some(&Alert::new(FLAPPING, 5)))
        .await;
    stories.replay.check_with(&values);
}

mod previous_release {
    use super::*;

    #[tokio::test]
    async fn the_rules_work_with_the_operator_of_the_previous_release() {
        let mut stories = Stories::of(Operator::of(command(Release::previous().program())).await);
        stories.add("leads", &[Lead(LEADING, FOREVER)], None).await;
        add_alerts_of_the_lock(&mut stories, LEADING, EXPIRED).await;
        for rests in [40, 600] {
            let job = [
                Lead(RUNNING_JOB, 20),
                Finish(Lock(Expired, FINISHED, "Idle"), rests),
            ];
            stories
                .add(&format!("a job rests for {rests} s"), &job, None)
                .await;
        }
        let alert = Alert::failing(10, "Failures in a row: 4. Cause: panicked");
        stories.add("fails", &[Then(FAILED, FOREVER)], Some(&alert)).await;
        stories.replay.check();
    }
}
