//! Nothing that the command started outlives the lock.

use leasewarden::{
    Leadership,
    lock::{Clock, SystemClock},
};
use rustix::process::kill_process;

use super::*;

/// A command that ignores SIGTERM, and a grandchild that has left its group and ignores SIGTERM too.
const STUBBORN: &str =
    "trap '' TERM; setsid sh -c 'trap \"\" TERM; echo $$ > grandchild; while :; do sleep 0.1; done' &
    echo $$ > child; while :; do sleep 0.1; done";

impl Place {
    /// Waits until the stubborn command runs, and returns the two process ids.
    async fn stubborn(&self) -> [String; 2] {
        [
            self.written("child", 1).await.remove(0),
            self.written("grandchild", 1).await.remove(0),
        ]
    }

    /// Removes the files of the stubborn command, so that the next one can be waited for.
    fn forget_stubborn(&self) {
        for file in ["child", "grandchild"] {
            std::fs::remove_file(self.ns.folder().join(file)).unwrap();
        }
    }

    /// Makes somebody else the holder.
    async fn is_taken_away(&self) {
        let spec = json!({"holderIdentity": "somebody", "leaseTransitions": 9});
        self.ns.patch("orders", json!({ "spec": spec })).await;
    }

    /// Waits until another instance leads, and checks that nothing of the first one is left by then.
    pub(super) async fn takes_over(&self, old: &[String]) -> Leadership {
        let replica = Replica::new(self.ns.locks(), "next", 3600);
        let (leadership, standstill) = notice_standstill(replica.leads()).await;
        for pid in old {
            // Nobody can kill a process while the machine stands still. Afterwards, the kill and the takeover are both due.
            if is_alive(pid) && standstill.excuses("a process was still alive at the takeover") {
                is_gone(pid).await;
            }
            assert!(!is_alive(pid), "{pid} has outlived the lock");
        }
        leadership
    }
}

/// The second process, which starts the command.
async fn supervisor_of(run: &Process) -> Pid {
    let children = format!("/proc/{0}/task/{0}/children", run.id());
    eventually("the supervisor runs", async || {
        let children = std::fs::read_to_string(&children).ok()?;
        children.split_whitespace().find_map(|pid| {
            let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
            let is_it = arguments
                .split(|&byte| byte == 0)
                .any(|argument| argument == b"supervise");
            is_it.then(|| Pid::from_raw(pid.parse().unwrap()).unwrap())
        })
    })
    .await
}

#[tokio::test]
async fn nothing_outlives_a_lock_that_cannot_be_renewed() {
    let mut place = Place::new("run-lost").await;
    let proxy = place.ns.behind_proxy();
    let mut run = place.script(&[&steady_ttl()], STUBBORN);
    let old = place.stubborn().await;
    let _refused = proxy.rule(Match::put("/leases/"), Fault::Cut);
    place.takes_over(&old).await.release().await;
    assert_eq!(run.code().await, Some(76));
}

#[tokio::test]
async fn nothing_outlives_a_lock_that_somebody_took_away() {
    let place = Place::new("run-taken").await;
    let mut run = place.script(&["--ttl=60s"], STUBBORN);
    let old = place.stubborn().await;
    place.is_taken_away().await;
    assert_eq!(run.code().await, Some(76));
    assert!(old.iter().all(|pid| !is_alive(pid)));
}

#[tokio::test]
async fn nothing_outlives_the_lock_if_the_supervisor_is_killed_or_stopped() {
    let place = Place::new("run-supervisor").await;
    for signal in [Signal::KILL, Signal::STOP] {
        let mut run = place.script(&[&steady_ttl()], STUBBORN);
        let old = place.stubborn().await;
        kill_process(supervisor_of(&run).await, signal).unwrap();
        if signal == Signal::STOP {
            // It cannot end the command, so `run` must.
            place.is_taken_away().await;
        }
        let code = run.code().await;
        assert!(old.iter().all(|pid| !is_alive(pid)));
        assert_eq!(code, Some(if signal == Signal::STOP { 76 } else { 137 }));
        place.forget_stubborn();
        place.ns.delete("orders").await;
    }
}

#[tokio::test]
async fn a_daemon_that_the_command_leaves_behind_ends_before_the_lock_is_released() {
    let place = Place::new("run-daemon").await;
    let script = "setsid sh -c 'echo $$ > daemon; exec sleep 600' > /dev/null 2>&1 &
        while ! [ -s daemon ]; do sleep 0.05; done; exit 5";
    let mut run = place.script(&[], script);
    assert_eq!(run.code().await, Some(5));
    is_gone(&place.written("daemon", 1).await[0]).await;
    assert!(place.ns.is_free("orders").await);
}

fn handles(pid: Pid, signal: Signal) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let handled = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .unwrap();
    u64::from_str_radix(handled.trim(), 16).unwrap() >> (signal.as_raw() - 1) & 1 == 1
}

#[tokio::test]
async fn a_command_that_would_have_to_stop_at_once_waits_for_a_renewal() {
    let folder = tempfile::tempdir().unwrap();
    // With a grace period of an hour, the command has to stop an hour before the lock expires.
    let hour = Duration::from_secs(3600);
    let table = [
        (&[Duration::from_secs(1)][..], None, 76),
        (&[hour / 2], Some(Signal::TERM), 143),
        (&[hour / 2, hour * 2], None, 0),
    ];
    for (expiries, signal, code) in table {
        let line = [
            "supervise",
            "--lock=0",
            "--grace-period=1h",
            "--",
            "touch",
            "started",
        ];
        let mut supervisor = leasewarden_harness::leasewarden(&line);
        let mut supervisor = Process::start(supervisor.current_dir(folder.path()).stdin(Stdio::piped()));
        for expiry in expiries {
            let nanos = (SystemClock.now() + *expiry).since_origin().as_nanos();
            supervisor.write(u64::try_from(nanos).unwrap().to_be_bytes());
        }
        if let Some(signal) = signal {
            eventually("it handles signals", async || handles(supervisor.pid(), signal)).await;
            supervisor.signal(signal);
        }
        assert_eq!(supervisor.code().await, Some(code));
        assert_eq!(folder.path().join("started").exists(), code == 0);
    }
}

/// Here, the grace period is longer than the test waits.
#[tokio::test]
async fn with_crash_takeover_the_command_is_killed_at_once_if_run_dies() {
    let place = Place::new("run-crash").await;
    let run = place.script(&["--crash-takeover", "--ttl=1h"], STUBBORN);
    let old = place.stubborn().await;
    run.signal(Signal::KILL);
    for pid in &old {
        is_gone(pid).await;
    }
}

#[tokio::test]
async fn with_crash_takeover_a_grace_period_ends_when_run_dies() {
    let place = Place::new("run-crash-late").await;
    let script = "trap 'echo term >> log' TERM; echo $$ > child; while :; do sleep 0.1; done";
    let line = [
        "supervise",
        "--lock=0",
        "--grace-period=1h",
        "--crash-takeover",
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut supervisor = Process::start(place.ns.command(&line).stdin(Stdio::piped()));
    let valid_for = |minutes: u64| {
        let end = SystemClock.now() + Duration::from_secs(minutes * 60);
        u64::try_from(end.since_origin().as_nanos())
            .unwrap()
            .to_be_bytes()
    };
    supervisor.write(valid_for(120));
    let child = place.written("child", 1).await.remove(0);
    supervisor.write(valid_for(30));
    place.shows("log", "term").await;
    supervisor.close_stdin();
    assert_eq!(supervisor.code().await, Some(76));
    assert!(!is_alive(child));
}

#[tokio::test]
async fn if_run_dies_and_standbys_must_wait_the_command_gets_its_grace_period() {
    let script =
        "trap 'sleep 1; echo finished >> log; exit' TERM; echo $$ > child; while :; do sleep 0.1; done";
    for options in [
        &["--ttl=1h"][..],
        &["--ttl=1h", "--crash-takeover", "--min-hold=1h"],
    ] {
        let place = Place::new("run-grace").await;
        let run = place.script(options, script);
        let child = place.written("child", 1).await.remove(0);
        run.signal(Signal::KILL);
        place.shows("log", "finished").await;
        is_gone(&child).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn nothing_outlives_the_lock_if_leasewarden_itself_is_killed_or_stopped() {
        let place = Place::new("run-killed").await;
        for signal in [Signal::KILL, Signal::STOP] {
            let mut run = place.script(&[&steady_ttl()], STUBBORN);
            let old = place.stubborn().await;
            run.signal(signal);
            place.takes_over(&old).await.release().await;
            if signal == Signal::STOP {
                run.signal(Signal::CONT);
                assert_eq!(run.code().await, Some(76));
            } else {
                assert_eq!(run.ends().await.signal(), Some(9));
            }
            place.forget_stubborn();
        }
    }

    #[tokio::test]
    async fn nothing_outlives_the_lock_if_leasewarden_is_killed_while_it_kills_the_command() {
        for has_killed_the_supervisor in [true, false] {
            let place = Place::new("run-killed-late").await;
            let source = concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/integration/run/dies_after_kill.c"
            );
            let library = place.ns.folder().join("dies_after_kill.so");
            output(
                command("cc")
                    .args(["-shared", "-fPIC", source, "-o"])
                    .arg(&library),
            )
            .await
            .success();
            let mut run = place.command(&["--ttl=60s", "--grace-period=1s", "--", "sh", "-c", STUBBORN]);
            let mut run = Process::start(run.env("LD_PRELOAD", library));
            let old = place.stubborn().await;
            let supervisor = supervisor_of(&run).await.to_string();
            let last = if has_killed_the_supervisor {
                &supervisor
            } else {
                &old[0]
            };
            place.write("last-kill", &format!("{} {last}", run.id()));
            place.is_taken_away().await;
            assert_eq!(run.ends().await.signal(), Some(9));
            for pid in &old {
                is_gone(pid).await;
            }
        }
    }
}
