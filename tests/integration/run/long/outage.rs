//! Outages of the API server. Their limits are tested on paused time, in `election::schedule`.

use leasewarden_harness::free_port;

use crate::run::*;

#[tokio::test]
async fn the_lock_is_renewed_earlier_by_the_grace_period_and_the_command_outlives_a_503() {
    let mut place = Place::new("run-outage").await;
    let proxy = place.ns.behind_proxy();
    let unavailable = Canned::status(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable");
    let renewal = Match::put(place.ns.path("orders")).nth(2);
    let outage = proxy.rule(renewal, Fault::Respond(unavailable));
    let _run = place.script(&["--ttl", "210s"], "echo $$ > pid; exec sleep 600");
    // It is due after about 22 s. Without a grace period, it would not be due within the limit.
    const { assert!(LIMIT.as_secs() < 63) };
    outage.wait_fired(1, LIMIT).await.unwrap();
    eventually("a write succeeds after the refused one", || async {
        let written = proxy.count(|seen| seen.method == "PUT" && seen.status() == Some(StatusCode::OK));
        (written >= 2).then_some(())
    })
    .await;
    assert!(is_alive(&place.written("pid", 1).await[0]));
}

#[tokio::test]
async fn the_metrics_show_a_loss_even_while_standard_error_is_full() {
    for script in ["exec sleep 600", "exec cat /dev/zero >&2"] {
        let mut place = Place::new("run-loss").await;
        let proxy = place.ns.behind_proxy();
        let address = format!("127.0.0.1:{}", free_port());
        let script = format!("echo $$ > pid; {script}");
        let line = [
            "--restart",
            "--ttl=12s",
            "--metrics-bind-address",
            &address,
            "--",
            "sh",
            "-c",
            &script,
        ];
        // Nobody reads this pipe.
        let mut run = Process::start_uncaptured(place.command(&line).stderr(Stdio::piped()));
        let pid = place.written("pid", 1).await.remove(0);
        let shows = async |name: &str, fits: fn(u64) -> bool| {
            eventually((&script, name), async || {
                let page = get(&format!("http://{address}/metrics")).await.body;
                let series = page
                    .lines()
                    .find(|line| line.starts_with(&format!("leasewarden_{name}{{")));
                let value = series.and_then(|line| line.rsplit(' ').next()?.parse().ok());
                value.is_some_and(fits).then_some(()).ok_or(page)
            })
            .await;
        };
        shows("stream_leader", |value| value == 1).await;
        let _outage = proxy.rule(Match::put("/leases/"), Fault::Cut);
        is_gone(&pid).await;
        shows("stream_leader", |value| value == 0).await;
        shows("leadership_lost_total", |value| value > 0).await;
        shows("lock_request_errors_total", |value| value > 0).await;
        assert!(run.is_running());
    }
}
