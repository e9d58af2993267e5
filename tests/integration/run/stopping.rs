//! The processes that are left when the command has ended.

use super::*;

/// Sends SIGTERM to a shell, which ends at once and leaves the recorder behind.
async fn stop_shell(place: &Place, options: &[&str]) -> (Process, Vec<String>) {
    place.compile_recorder().await;
    let run = place.script(options, "./recorder; echo end");
    let pids = place.recorder().await;
    run.signal(Signal::TERM);
    place.written("parent", 2).await;
    run.logs("left behind").await;
    (run, pids)
}

#[tokio::test]
async fn after_a_requested_stop_a_worker_gets_one_sigterm_and_all_the_time_it_needs() {
    let check = async |option, child: &[i32]| {
        let place = Place::new("run-drain").await;
        let (mut run, pids) = stop_shell(&place, &["--grace-period=1ms", option]).await;
        let renewed = async || place.ns.lease("orders").await["spec"]["renewTime"].clone();
        let before = renewed().await;
        eventually("it renews", async || renewed().await != before).await;
        assert!(pids.iter().all(is_alive) && !place.ns.is_free("orders").await);
        run.signal(Signal::INT);
        place.written("parent", 3).await;
        place.written("child", 1 + child.len()).await;
        place.write("end", "");
        assert_eq!(run.code().await, Some(143));
        assert_eq!(place.recorded("parent"), [15, 2]);
        assert_eq!(place.recorded("child"), child);
        assert!(place.ns.is_free("orders").await);
    };
    tokio::join!(check("--restart", &[]), check("--signal-group", &[15, 2]));
}

#[tokio::test]
async fn a_worker_that_takes_its_time_does_not_outlive_the_lock() {
    let place = Place::new("run-drain-lost").await;
    let (mut run, pids) = stop_shell(&place, &["--ttl=8s"]).await;
    // Now nobody renews, and only the supervisor can end the worker.
    run.signal(Signal::STOP);
    let _next = Replica::new(place.ns.locks(), "next", 15).leads().await;
    assert!(pids.iter().all(|pid| !is_alive(pid)));
    run.signal(Signal::CONT);
    assert_eq!(run.code().await, Some(76));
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
