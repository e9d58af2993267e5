//! The processes that are left when the command has ended.

use super::{recorder::Recorder, *};

/// Sends SIGTERM to a shell, which ends at once and leaves the recorder behind.
async fn stop_shell<'a>(place: &'a Place, options: &[&str]) -> (Process, Recorder<'a>) {
    let recorder = Recorder::compile(place).await;
    let run = place.script(options, "./recorder; echo end");
    recorder.pids().await;
    run.signal(Signal::TERM);
    recorder.has_got("parent", &[15]).await;
    run.logs("left behind").await;
    (run, recorder)
}

#[tokio::test]
async fn after_a_requested_stop_a_worker_gets_one_sigterm_and_all_the_time_it_needs() {
    let check = async |option, child: &[i32]| {
        let place = Place::new("run-drain").await;
        let (mut run, recorder) = stop_shell(&place, &[&steady_ttl(), "--grace-period=1ms", option]).await;
        let pids = recorder.pids().await;
        let renewed = async || place.ns.lease("orders").await["spec"]["renewTime"].clone();
        let before = renewed().await;
        eventually("it renews", async || renewed().await != before).await;
        assert!(pids.iter().all(is_alive) && !place.ns.is_free("orders").await);
        run.signal(Signal::INT);
        recorder.has_got("parent", &[15, 2]).await;
        recorder.has_got("child", child).await;
        place.write("end", "");
        assert_eq!(run.code().await, Some(143));
        recorder.has_got("parent", &[15, 2]).await;
        recorder.has_got("child", child).await;
        assert!(place.ns.is_free("orders").await);
    };
    tokio::join!(check("--restart", &[]), check("--signal-group", &[15, 2]));
}

#[tokio::test]
async fn without_a_requested_stop_what_is_left_is_killed_and_the_log_says_so() {
    let place = Place::new("run-leftovers").await;
    // The code of SIGINT, but nobody has sent one.
    let script = "trap '' TERM; sleep 600 & echo $! > pid; exit 130";
    for (option, logs) in [("--log-format=json", true), ("--log=off", false)] {
        let mut run = place.start(&["--grace-period=50ms", option, "--", "sh", "-c", script]);
        assert_eq!(run.code().await, Some(130));
        assert!(!is_alive(place.text("pid")));
        let log = run.stderr();
        assert_eq!(log.contains("killing"), logs, "{log}");
        assert!(log.lines().all(|line| line.starts_with('{')), "{log}");
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_worker_that_takes_its_time_does_not_outlive_the_lock() {
        let place = Place::new("run-drain-lost").await;
        let (mut run, recorder) = stop_shell(&place, &[&steady_ttl()]).await;
        // Now nobody renews, and only the supervisor can end the worker.
        run.signal(Signal::STOP);
        let _next = place.takes_over(&recorder.pids().await).await;
        run.signal(Signal::CONT);
        assert_eq!(run.code().await, Some(76));
    }

    #[tokio::test]
    async fn after_sigterm_a_release_that_is_denied_is_not_repeated_for_the_whole_ttl() {
        for (code, reason) in [
            (StatusCode::UNAUTHORIZED, "Unauthorized"),
            (StatusCode::FORBIDDEN, "Forbidden"),
        ] {
            let mut place = Place::new("run-denied").await;
            let proxy = place.ns.behind_proxy();
            let mut run = place.script(&["--ttl=1h"], "echo $$ > pid; exec sleep 600");
            place.written("pid", 1).await;
            proxy.rule(
                Match::put(place.ns.path("orders")),
                Fault::Respond(Canned::status(code, reason)),
            );
            run.ends_after(Signal::TERM).await;
            run.logs("could not release the lock").await;
            assert!(place.ns.is_held("orders").await);
        }
    }
}
