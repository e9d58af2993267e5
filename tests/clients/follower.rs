//! What the Python follower needs from the rest of its package. `tests/change_streams` has the cases with MongoDB.

use leasewarden_harness::{Signal, eventually, output};

use crate::{server::Server, work::script};

/// Reports as a follower does that is an hour behind and fails on an event, until SIGUSR1 lets it catch up.
const BEHIND: &str = "
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
with lead('orders', ttl=12) as leadership:
    reports = leadership._campaign.reports
    reports.progress()
    reports.set_lag(3600)
    reports.set_problem('failing-events')
    signal.sigwait([signal.SIGUSR1])
    reports.set_problem(None)
    reports.set_lag(0)
    leadership.lost.wait()
";

#[tokio::test]
async fn the_lag_and_a_lasting_problem_of_a_python_leader_reach_its_lock() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let program = script(&server.url, "python", BEHIND);
    let status = async || output(&mut server.namespace().command(&["status"])).await.stdout;
    eventually("the stream shows as failing", async || {
        status().await.contains("Failing")
    })
    .await;
    let work = server.work("orders").await;
    assert!(work.to_string().contains("fails on its events"), "{work}");
    assert!(work["lag_s"].as_u64() >= Some(3600), "{work}");

    program.signal(Signal::USR1);
    eventually("it has caught up", async || {
        let work = server.work("orders").await;
        work["lag_s"].as_u64().is_some_and(|lag| lag < 60) && !status().await.contains("Failing")
    })
    .await;
}

#[tokio::test]
async fn only_the_follower_needs_pymongo_and_says_how_to_install_it() {
    let code = "
assert 'pymongo' not in sys.modules
sys.modules['pymongo'] = None
import leasewarden.change_stream
";
    script("", "python", code)
        .fails_with("clients/python[mongodb]")
        .await;
}

#[tokio::test]
async fn the_last_skips_of_each_python_leader_add_up() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let code = "
for count in (2, 3):
    with lead('orders', ttl=3600) as leadership:
        for _ in range(count):
            leadership._campaign.reports.count_skip()
";
    let _program = script(&server.url, "python", code);
    eventually("the sum shows", async || {
        let status = output(&mut server.namespace().command(&["status", "orders", "-owide"])).await;
        status.stdout.contains("Skipped 5 events")
    })
    .await;
}
