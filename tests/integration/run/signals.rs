//! Signals to `leasewarden run`, and what is left after them.

use super::*;

#[tokio::test]
async fn on_request_signals_reach_the_whole_group_of_the_command() {
    let place = Place::new("run-signals").await;
    for (signal, name) in [
        (Signal::TERM, "TERM"),
        (Signal::INT, "INT"),
        (Signal::HUP, "HUP"),
        (Signal::QUIT, "QUIT"),
        (Signal::USR1, "USR1"),
    ] {
        // The outer shell runs its trap when the inner one has ended.
        let script = format!(
            "trap 'exit 7' {name}
             sh -c \"trap 'echo {name} >> grandchild-{name}; exit 0' {name}; echo >> ready-{name}; while :; do sleep 0.05; done\"; exit 1"
        );
        let mut run = place.script(&["--signal-group"], &script);
        place.written(&format!("ready-{name}"), 1).await;
        run.signal(signal);
        assert_eq!(run.code().await, Some(7), "{name}");
        place.written(&format!("grandchild-{name}"), 1).await;
        assert!(place.ns.is_free("orders").await);
    }
}

#[tokio::test]
async fn a_signal_while_it_waits_ends_it_at_once_and_leaves_no_lock() {
    let place = Place::new("run-waiting").await;
    let locks = place.ns.locks();
    let _held = granted(&locks, "orders", "other", secs(600)).await;
    for (signal, code) in [
        (Signal::TERM, 143),
        (Signal::INT, 130),
        (Signal::HUP, 129),
        (Signal::QUIT, 131),
    ] {
        let mut run = place.start(&["--", "touch", "ran"]);
        run.logs("standing by").await;
        run.signal(signal);
        assert_eq!(run.code().await, Some(code));
    }
    release(&locks, "orders", "other").await;
    // If one of them had left something behind, the lock would not stay free.
    assert!(place.ns.is_free("orders").await);
    assert!(!place.ns.folder().join("ran").exists());
}

/// The signals that ask a program to end, with their exit codes.
const ENDS: [(Signal, i32); 4] = [
    (Signal::TERM, 143),
    (Signal::INT, 130),
    (Signal::HUP, 129),
    (Signal::QUIT, 131),
];

#[tokio::test]
async fn a_second_signal_reaches_a_command_that_is_ending() {
    let place = Place::new("run-second-signal").await;
    for (signal, code) in ENDS {
        let script = format!(
            "trap 'echo > ending-{code}; while :; do sleep 0.05; done' USR1; trap 'exit 9' TERM INT HUP QUIT
             echo > ready-{code}; while :; do sleep 0.05; done"
        );
        let mut run = place.script(&["--ttl=1h"], &script);
        place.written(&format!("ready-{code}"), 1).await;
        run.signal(Signal::USR1);
        place.written(&format!("ending-{code}"), 1).await;
        run.signal(signal);
        assert_eq!(run.code().await, Some(9));
        assert!(place.ns.is_free("orders").await);
    }
}

#[tokio::test]
async fn a_command_may_close_its_files_or_stop_itself() {
    let place = Place::new("run-odd").await;
    let mut run = place.script(&[], "exec <&- >&- 2>&-; sleep 0.2; exit 3");
    assert_eq!(run.code().await, Some(3));
    // It stops again if `run` passes a SIGCONT on to it.
    let mut run = place.script(&[], "echo $$ > pid; while :; do kill -STOP $$; done");
    let pid = place.written("pid", 1).await.remove(0);
    eventually("it has stopped itself", async || is_stopped(&pid)).await;
    run.signal(Signal::TERM);
    assert_eq!(run.code().await, Some(143));
    assert!(place.ns.is_free("orders").await);
}

#[tokio::test]
async fn a_clean_exit_soon_after_sigquit_or_sighup_ends_a_service_and_interrupts_a_job() {
    for (option, signal, code, outcome) in [
        ("--restart", Signal::QUIT, 0, "stopped"),
        ("--no-wait", Signal::QUIT, 143, "failed"),
        ("--no-wait", Signal::HUP, 143, "failed"),
    ] {
        let place = Place::new("run-quit").await;
        let script = "trap 'exit 0' QUIT HUP; echo > began; while :; do sleep 0.05; done";
        let script = match signal {
            Signal::QUIT => format!("(sleep 600; :) & {script}"),
            _ => script.to_owned(),
        };
        let mut run = place.script(&[option], &script);
        place.written("began", 1).await;
        assert_eq!(run.ends_after(signal).await.code(), Some(code));
        assert_eq!(place.work().await["outcome"], outcome);
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_signal_at_any_moment_leaves_neither_a_process_nor_a_lock() {
        let mut place = Place::new("run-any-moment").await;
        for (moment, (signal, code)) in (0..24).zip(ENDS.into_iter().cycle()) {
            let mut run = place.script(&["--ttl=1h"], "echo $$ >> pids; exec sleep 600");
            tokio::time::sleep(Duration::from_millis(moment * 15)).await;
            let (status, standstill) = notice_standstill(run.ends_after(signal)).await;
            // Before it handles signals, it ends as any program does.
            assert!(
                status.signal() == Some(code - 128) || status.code() == Some(code),
                "{status}"
            );
            for pid in place.text("pids").lines() {
                assert!(!is_alive(pid), "{pid}");
            }
            // A standby waits only 2 s for the release of a lock that it was just acquiring. Then it leaves that lock to expire.
            let is_held = place.ns.is_held("orders").await;
            assert!(
                !is_held || standstill.excuses("the lock was not released"),
                "after {moment}"
            );
            if standstill.has_happened() {
                // Even if the lock is free now, an abandoned acquisition may still arrive, and would fail the next round.
                place = Place::new("run-any-moment").await;
            }
        }
    }

    #[tokio::test]
    async fn a_sigquit_that_the_command_survives_changes_nothing() {
        let place = Place::new("run-thread-dump").await;
        let script = "trap 'echo >> dumps' QUIT; echo $$ >> starts; while :; do sleep 0.05; done";
        let mut run = place.script(&["--restart"], script);
        let dump = async |count: usize| {
            let pid = place.written("starts", count).await.remove(count - 1);
            run.signal(Signal::QUIT);
            place.written("dumps", count).await;
            pid
        };
        let crashes = dump(1).await;
        output(Command::new("sh").args(["-c", "kill -KILL $0", &crashes]))
            .await
            .success();
        dump(2).await;
        let pause = ["pause", "orders", "--reason=why", "--timeout=10m"];
        output(&mut place.ns.command(&pause)).await.success();
        assert!(run.is_running());
    }
}
