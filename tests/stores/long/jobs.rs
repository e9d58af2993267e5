//! A job with a minimum hold runs once, although its store is silent when it is due, and again when it ends.

use std::{fs, process::Command, time::Duration};

use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::{Namespace, Process, leasewarden, output};
use tokio::time::sleep;

use crate::{LIMIT, Mongo, Redis, eventually, network::Network};

/// `silence` begins an outage, and returns the function that ends it.
async fn runs_once<End: FnOnce()>(program: impl Fn(&[&str]) -> Command, silence: impl Fn() -> End) {
    let folder = tempfile::tempdir().unwrap();
    // With --wait, a silent store gets as little time as from `serve`.
    let options = [
        "run",
        "report",
        "--wait=0s",
        "--min-hold=30m",
        "-E9",
        "--",
        "sh",
        "-c",
    ];
    let script = "echo >> runs; until [ -e end ]; do sleep 0.1; done";
    let job = || Process::start(program(&options).arg(script).current_dir(&folder));
    let runs = || {
        fs::read_to_string(folder.path().join("runs"))
            .unwrap_or_default()
            .len()
    };

    let answer_again = silence();
    let mut replicas = [job(), job()];
    sleep(Duration::from_secs(8)).await;
    answer_again();
    eventually("the job has begun", async || runs() > 0).await;
    let began = std::time::Instant::now();
    while replicas[0].is_running() {
        assert!(began.elapsed() < LIMIT, "one replica skips the job");
        replicas.reverse();
        sleep(Duration::from_millis(50)).await;
    }
    let [skips, works] = &mut replicas;
    assert_eq!(skips.code().await, Some(9));

    let answer_again = silence();
    fs::write(folder.path().join("end"), "").unwrap();
    // Then the lock has expired, also for the store.
    sleep(Duration::from_secs(18)).await;
    answer_again();
    assert_eq!(works.code().await, Some(0));
    assert_eq!((job().code().await, runs()), (Some(9), 1));
    let status = output(&mut program(&["status", "-owide"])).await;
    assert!(status.stdout.contains("The last run finished"), "{status}");
}

async fn runs_once_behind(port: u16, url: fn(u16) -> String) {
    let network = &Network::to(port).await;
    let program = |line: &[&str]| {
        let mut program = leasewarden(line);
        program.env("LEASEWARDEN_STORE", url(network.port));
        program
    };
    runs_once(program, || {
        network.cut_off(true);
        || network.cut_off(false)
    })
    .await;
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn a_job_runs_once() {
        let mongo = Mongo::replica_set().await;
        let url = |port| format!("mongodb://127.0.0.1:{port}/shop?directConnection=true");
        runs_once_behind(mongo.members[0].port, url).await;
    }
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn a_job_runs_once_on_leases() {
        let mut ns = Namespace::new("job-outage").await;
        let proxy = ns.behind_proxy();
        let silence = || {
            let outage = proxy.rule(Match::any(), Fault::Hold);
            move || {
                outage.release();
            }
        };
        runs_once(|line| ns.command(line), silence).await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn a_job_runs_once_on_redis() {
        let server = Redis::start("").await;
        runs_once_behind(server.port, |port| format!("redis://127.0.0.1:{port}")).await;
    }

    #[tokio::test]
    async fn on_redis_another_replica_skips_the_job_while_its_hold_is_only_on_record() {
        let (server, folder) = (Redis::start("").await, tempfile::tempdir().unwrap());
        let network = Network::to(server.port).await;
        let job = |port: u16, wait: &str| {
            let store = format!("--store=redis://127.0.0.1:{port}");
            let mut run = leasewarden(&["run", "report", &store, wait, "--min-hold=30m", "--log=off", "--"]);
            let script = "echo began; until [ -e end ]; do sleep 0.1; done";
            Process::start(run.args(["sh", "-c", script]).current_dir(&folder))
        };
        let mut first = job(network.port, "--no-wait");
        first.prints("began").await;
        network.cut_off(true);
        fs::write(folder.path().join("end"), "").unwrap();
        // This outlasts the TTL.
        assert_eq!(job(server.port, "--wait=20s").code().await, Some(75));
        network.cut_off(false);
        assert_eq!(first.code().await, Some(0));
    }
}
