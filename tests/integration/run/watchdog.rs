//! `--watchdog`, and the progress file. That progress keeps the watchdog from elapsing is tested on paused time, in `run::progress`.

use std::path::Path;

use tempfile::NamedTempFile;

use super::*;

/// For a watchdog that has to elapse. Until then, the command must have started, even if the machine stands still for 4 s.
const WATCHDOG: &str = "--watchdog=6s";

const TOUCH: &str = r#"touch "$LEASEWARDEN_PROGRESS_FILE""#;

/// A script that waits until `run` has noticed new progress. It needs [`observe_progress`].
pub(super) const AWAIT_PROGRESS: &str =
    r#"while [ "$(stat -c %Y "${OUTER:?}")" = 0 ]; do sleep 0.1; done; touch -c -d @0 "$OUTER""#;

/// Gives `run` the progress file of an outer `run`. It touches that file whenever it reports progress to its own watchdog.
pub(super) fn observe_progress(run: &mut Command) -> NamedTempFile {
    let outer = NamedTempFile::new().unwrap();
    outer.as_file().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    run.env("LEASEWARDEN_PROGRESS_FILE", outer.path())
        .env("OUTER", outer.path());
    outer
}

/// A script that ends only if `step` counts as progress, also when it is repeated.
fn shows_progress(step: &str) -> String {
    format!("for _ in 1 2 3; do {step} || exit 9; {AWAIT_PROGRESS}; done")
}

/// The standby notes which processes of the leader are still alive when it starts.
async fn a_standby_replaces_a_frozen_command(place: &Place, options: &[&str]) {
    // With this TTL, the test fails if the lock is left to expire.
    let options = [options, &["--ttl=1h", "--grace-period=200ms", WATCHDOG]].concat();
    let script = format!(
        "trap '' TERM; setsid sleep 600 & echo $$ $! > pids; until [ -e freeze ]; do {TOUCH}; sleep 0.1; done; kill -STOP $$; sleep 600"
    );
    let start = |script: &str| {
        // On the developer's terminal, a stopped command would suspend the whole job.
        let mut run = command("setsid");
        run.arg(built("leasewarden"))
            .args(["run", "orders"])
            .args(&options);
        place.ns.configure(&mut run).env_remove("LEASEWARDEN_NAMESPACE");
        Process::start(run.args(["--", "sh", "-c", script]))
    };
    let mut leader = start(&script);
    place.written("pids", 1).await;
    let mut standby =
        start("for pid in $(cat pids); do [ -e /proc/$pid ] && echo $pid; done > alive; exit 3");
    standby.logs("standing by").await;
    place.write("freeze", "");
    assert_eq!(leader.code().await, Some(124));
    assert_eq!(standby.code().await, Some(3));
    assert_eq!(place.text("alive"), "");
    leader.logs("the command shows no progress").await;
}

#[tokio::test]
async fn a_frozen_command_and_its_children_are_gone_before_a_standby_works() {
    let place = Place::new("run-frozen").await;
    a_standby_replaces_a_frozen_command(&place, &["--namespace", place.ns.name()]).await;
    // The stall, and the standby's exit code.
    assert_eq!(place.work().await["failures"], 2);
}

#[tokio::test]
async fn any_change_of_the_file_counts_as_progress() {
    let check = async |step: &str, temporary: &str| {
        let place = Place::new("run-slow").await;
        let script = format!("cd /; F=$LEASEWARDEN_PROGRESS_FILE; {}", shows_progress(step));
        let mut run = place.command(&["--watchdog=1h", "--", "sh", "-c", &script]);
        let _outer = observe_progress(&mut run);
        output(run.env("TMPDIR", temporary)).await.success();
        let left = std::fs::read_dir(place.ns.folder()).unwrap().count();
        assert_eq!(left, 0, "{step}");
    };
    tokio::join!(
        check("touch $F", "."),
        check("echo alive > $F.new && mv $F.new $F", "."),
        check("rm $F && touch $F", "."),
        // A clock that is far behind, or stands still.
        check("touch -d 2001-01-01 $F", "."),
        // As with a read-only root file system.
        check("touch $F", "/proc"),
    );
}

#[tokio::test]
async fn progress_still_counts_during_a_drain() {
    let place = Place::new("run-slow-drain").await;
    let script = format!(
        "trap 'stop=1' TERM; echo > ready; until [ $stop ]; do sleep 0.1; done; {}",
        shows_progress(TOUCH)
    );
    let mut run = place.command(&["--watchdog=1h", "--", "sh", "-c", &script]);
    let _outer = observe_progress(&mut run);
    let mut run = Process::start(&mut run);
    place.written("ready", 1).await;
    assert_eq!(run.ends_after(Signal::TERM).await.code(), Some(0));
    assert_eq!(place.work().await["outcome"], "stopped");
}

#[tokio::test]
async fn progress_under_a_nested_run_counts_for_the_outer_watchdog() {
    let place = Place::new("run-slow-nested").await;
    let (inner, script) = (built("leasewarden"), shows_progress(TOUCH));
    let inner = [
        inner.to_str().unwrap(),
        "run",
        "payments",
        "--",
        "sh",
        "-c",
        &script,
    ];
    let mut run = place.command(&[&["--watchdog=1h", "--"], &inner[..]].concat());
    let _outer = observe_progress(&mut run);
    output(&mut run).await.success();
}

#[tokio::test]
async fn the_progress_file_comes_back_after_a_cleaning_and_is_gone_after_a_crash() {
    let place = Place::new("run-progress-file").await;
    let script = r#"rm -r tmp/*; until touch "$LEASEWARDEN_PROGRESS_FILE"; do sleep 0.1; done
        echo "$LEASEWARDEN_PROGRESS_FILE" > file; exec sleep 600"#;
    let temporary = place.ns.folder().join("tmp");
    std::fs::create_dir(&temporary).unwrap();
    let mut run = place.command(&["--watchdog=1h", "--", "sh", "-c", script]);
    let mut run = Process::start(run.env("TMPDIR", &temporary));
    assert!(Path::new(&place.written("file", 1).await[0]).starts_with(&temporary));
    run.kill();
    eventually("it is removed", async || {
        temporary.read_dir().unwrap().count() == 0
    })
    .await;
}

/// Starts a command that shows progress until it is asked to stop, and then hangs. Then pauses the stream.
async fn ignores_a_pause(place: &Place, options: &[&str]) -> (Process, Process) {
    let script = format!(
        "trap 'trap \"\" TERM; exec sleep 600' TERM; echo > ready; while {TOUCH}; do sleep 0.1; done"
    );
    let run = place.script(options, &script);
    place.written("ready", 1).await;
    (
        run,
        Process::start(&mut place.ns.command(&["pause", "orders", "--reason=test"])),
    )
}

#[tokio::test]
async fn bad_input_is_refused_before_any_lock_is_touched() {
    let place = Place::new("run-watchdog-usage").await;
    let table: [(&[&str], &str); 7] = [
        (&["--watchdog=0"], "leave it out to have no watchdog"),
        (&["--watchdog=5ms"], "Use at least 100ms"),
        (&["--watchdog=30"], "with its unit"),
        (&["--watchdog=-1s"], "must not be negative"),
        (&["--probe=http://me:secret@localhost:1/"], "needs --watchdog"),
        (&[WATCHDOG, "--probe=/healthz"], "must be a URL"),
        (
            &[WATCHDOG, "--probe=me:secret@localhost:1/healthz"],
            "must be a URL",
        ),
    ];
    for (options, says) in table {
        let said = output(&mut place.command(&[options, &["--", "true"]].concat())).await;
        assert!(!said.stderr.contains("secret"), "{said}");
        said.assert(64, says);
    }
    assert_eq!(place.ns.lease_if_any("orders").await, None);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_watchdog_also_works_with_a_lock_in_a_file() {
        let place = Place::new("run-frozen-local").await;
        a_standby_replaces_a_frozen_command(&place, &["--store=local:locks.db"]).await;
    }

    #[tokio::test]
    async fn without_any_progress_it_limits_the_time_of_a_job_which_may_clean_up() {
        let place = Place::new("run-limit").await;
        let script =
            "trap 'echo > cleaned; exit 0' TERM; echo $LEASEWARDEN_PROGRESS_FILE > file; sleep 600 & wait";
        let mut run = place.command(&["--ttl=1h", "--crash-takeover", "--", "sh", "-c", script]);
        let said = output(run.env("LEASEWARDEN_WATCHDOG", "6s")).await;
        assert_eq!(said.code(), Some(124), "{said}");
        assert!(!said.stderr.contains("could not renew"), "{said}");
        assert_eq!(place.text("cleaned"), "\n");
        assert!(place.ns.is_free("orders").await);
        let work = place.work().await;
        assert!(work["outcome"] == "stalled" && work["failures"] == 1, "{work}");
        assert_eq!(work["failure"], "stalled: no progress for 6s");
    }

    #[tokio::test]
    async fn a_supervisor_that_is_frozen_with_the_command_is_ended_too() {
        let place = Place::new("run-frozen-both").await;
        let options = ["--ttl=1h", "--grace-period=200ms", WATCHDOG];
        let mut run = place.script(&options, "echo $$ > pid; kill -STOP $PPID; exec sleep 600");
        assert_eq!(run.code().await, Some(124));
        assert!(!is_alive(place.text("pid")));
        assert!(place.ns.is_free("orders").await);
    }

    #[tokio::test]
    async fn with_restart_a_stalled_instance_leads_again_after_the_others_and_has_lost_no_lock() {
        let place = Place::new("run-stall-restart").await;
        let script = format!(
            "echo first >> log; until [ -e hang ]; do {TOUCH}; sleep 0.1; done; rm hang; exec sleep 600"
        );
        let run = place.script(&[&["--restart", WATCHDOG], &METRICS[..]].concat(), &script);
        place.written("log", 1).await;
        let standby = place.script(&[], "echo standby >> log");
        standby.logs("standing by").await;
        place.write("hang", "");
        assert_eq!(place.written("log", 3).await, ["first", "standby", "first"]);
        run.logs("again after standbys have had their turn").await;
        for (metric, value) in [
            ("command_stalls_total", 1),
            ("command_failures_total", 0),
            ("leadership_lost_total", 0),
            ("stream_leader", 1),
        ] {
            counts(&run, metric, value).await;
        }
    }

    #[tokio::test]
    async fn a_command_that_blocks_a_move_is_reported_and_keeps_its_lock() {
        let place = Place::new("run-blocks").await;
        let (mut run, _pause) = ignores_a_pause(&place, &[&steady_ttl()]).await;
        let work = place.reports(|work| work["problem"].is_string()).await;
        assert!(
            work["problem"]
                .to_string()
                .contains("neither ends nor shows progress")
        );
        run.logs("It keeps the lock until the work ends").await;
        assert!(run.is_running());
    }

    #[tokio::test]
    async fn a_watchdog_ends_a_command_that_blocks_a_move() {
        let place = Place::new("run-blocks-watchdog").await;
        let (mut run, mut pause) = ignores_a_pause(&place, &["--grace-period=200ms", WATCHDOG]).await;
        assert_eq!(run.code().await, Some(124));
        pause.output().await.success();
        assert_eq!(place.work().await["failure"], "stalled: no progress for 6s");
    }
}
