//! The outcome of the command, as the lock records it.

use super::*;

#[tokio::test]
async fn each_failed_run_counts_until_one_succeeds() {
    let place = Place::new("run-outcome").await;
    for failures in 1..=3 {
        assert_eq!(place.script(&[], "exit 3 # secret").code().await, Some(3));
        let expected = json!({"outcome": "failed", "failures": failures, "failure": "exit code 3"});
        assert_eq!(place.work().await, expected);
    }
    assert!(!place.ns.lease("orders").await.to_string().contains("secret"));
    assert_eq!(place.script(&[], "true").code().await, Some(0));
    let work = place.work().await;
    assert_eq!(
        work,
        json!({"outcome": "finished", "finished": 1, "finished_at": work["finished_at"]})
    );
}

#[tokio::test]
async fn a_kill_is_told_from_an_exit_code_and_from_a_command_that_does_not_start() {
    let place = Place::new("run-outcome-causes").await;
    place.write("no-program", "");
    let table: [(&[&str], i32, &str); 6] = [
        // As the kernel ends a process that is out of memory.
        (&["sh", "-c", "kill -KILL $$"], 137, "killed by SIGKILL"),
        (&["sh", "-c", "kill -TERM $$"], 143, "killed by SIGTERM"),
        (&["sh", "-c", "exit 137"], 137, "exit code 137"),
        (&["sh", "-c", "exit 76"], 76, "exit code 76"),
        (&["there-is-no-such-program"], 127, "the command was not found"),
        (&["./no-program"], 126, "the command cannot be run"),
    ];
    for (command, code, failure) in table {
        let line = [&["--"], command].concat();
        assert_eq!(place.start(&line).code().await, Some(code), "{command:?}");
        let work = place.work().await;
        assert!(
            work["outcome"] == "failed" && work["failure"] == failure,
            "{work}"
        );
    }
}

#[tokio::test]
async fn after_a_request_to_stop_no_exit_code_is_a_failure_or_a_finished_run() {
    for (signal, trap, code) in [
        (Signal::TERM, "trap 'exit 3' TERM", 3),
        (Signal::TERM, "trap 'exit 0' TERM", 0),
        (Signal::HUP, "true", 129),
    ] {
        let place = Place::new("run-outcome-stop").await;
        // The child says that it is ready, because it would lose a SIGTERM while it still has the shell's trap.
        let script = format!("{trap}; (echo > ready; exec sleep 600) & wait");
        let mut run = place.script(&[], &script);
        place.written("ready", 1).await;
        assert_eq!(run.ends_after(signal).await.code(), Some(code));
        assert_eq!(place.work().await, json!({"outcome": "stopped"}), "{trap}");
    }
}

#[tokio::test]
async fn a_minimum_hold_carries_the_failure_of_its_job() {
    let place = Place::new("run-outcome-hold").await;
    let mut run = place.script(&["--no-wait", "--min-hold=10m"], "exit 3");
    assert_eq!(run.code().await, Some(3));
    assert!(place.ns.is_held("orders").await);
    assert_eq!(place.work().await["failure"], "exit code 3");
}

#[tokio::test]
async fn a_job_that_a_shutdown_interrupts_has_failed_even_if_it_exits_with_0() {
    let place = Place::new("run-stopped-job").await;
    let script = "trap 'exit 0' TERM; (echo > began; exec sleep 600) & wait";
    let mut run = place.script(&["--no-wait", "--min-hold=10m", "--log=off"], script);
    place.written("began", 1).await;
    assert_eq!(run.ends_after(Signal::TERM).await.code(), Some(143));
    run.logs("the job orders was interrupted").await;
    assert!(place.ns.is_held("orders").await);
    let shown = output(&mut place.ns.command(&["status", "-owide"]))
        .await
        .success();
    assert!(
        shown.contains("Failing") && shown.contains("interrupted by a shutdown"),
        "{shown}"
    );
}

#[tokio::test]
async fn a_job_that_a_pause_interrupts_has_not_failed() {
    let place = Place::new("run-paused-job").await;
    let mut run = place.script(&["--no-wait", "--min-hold=10m"], "echo > began; exec sleep 600");
    place.written("began", 1).await;
    let pause = ["pause", "orders", "--reason=why", "--timeout=10m"];
    output(&mut place.ns.command(&pause)).await.success();
    assert_eq!(run.code().await, Some(76));
    assert_eq!(place.work().await, json!({"outcome": "stopped"}));
}

#[tokio::test]
async fn a_script_that_leaves_work_in_the_background_has_not_finished() {
    let place = Place::new("run-background").await;
    let upload = "(sleep 600; echo > uploaded) &";
    let mut run = place.script(&["--no-wait", "--grace-period=1ms", "--log=off"], upload);
    assert_eq!(run.code().await, Some(71));
    run.logs(r#"its background processes ["sh"] still ran"#).await;
    assert_eq!(place.work().await["failure"], "left work in the background");

    // The grace period is longer than a test waits, so these also show that nothing waits for it.
    let daemon = "setsid sh -c 'echo > daemon; exec sleep 600' > /dev/null 2>&1 & until [ -e daemon ]; do sleep 0.05; done";
    let heartbeat = "(while :; do sleep 600; done) & sleep 0.5; kill $!";
    for script in ["(sleep 0.5; echo > uploaded) &", daemon, heartbeat] {
        assert_eq!(
            place.script(&["--no-wait", "--ttl=1h"], script).code().await,
            Some(0)
        );
        assert_eq!(place.work().await["outcome"], "finished", "{script}");
    }
    assert_eq!(place.text("uploaded"), "\n");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn with_restart_the_failures_show_in_the_lock_and_in_the_metrics() {
        let place = Place::new("run-outcome-restart").await;
        let script = "echo >> starts; [ $(wc -l < starts) -le 2 ] && exit 3; exec sleep 600";
        let run = place.script(&[&["--restart"], &METRICS[..]].concat(), script);
        place.written("starts", 3).await;
        assert_eq!(
            place.work().await,
            json!({"failures": 2, "failure": "exit code 3"})
        );
        let status = output(&mut place.ns.command(&["status", "-o=wide"]))
            .await
            .success();
        assert!(
            status.contains("Failing") && status.contains("exit code 3"),
            "{status}"
        );
        counts(&run, "command_failures_total", 2).await;
        counts(&run, "leadership_lost_total", 0).await;
    }

    #[tokio::test]
    async fn a_worker_that_exits_with_0_at_each_start_finishes_no_run_unless_it_has_a_minimum_hold() {
        for (hold, finished) in [("--min-hold=0s", None), ("--min-hold=1s", Some(1))] {
            let place = Place::new("run-outcome-exits").await;
            let script = "echo >> starts; [ $(wc -l < starts) = 1 ] || exec sleep 600";
            let _run = place.script(&["--restart", hold], script);
            place.written("starts", 2).await;
            assert_eq!(place.work().await["finished"].as_u64(), finished);
        }
    }
}
