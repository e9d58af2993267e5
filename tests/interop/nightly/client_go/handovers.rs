//! The lock goes back and forth between our elector and client-go's, after a release, a crash, a pause and a cut connection.

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{
    Namespace,
    electors::{Ours, Span, Terms},
    eventually,
};

use super::{ClientGo, LEASE_DURATION, QUICK, assert_never_two_at_once, history::history};

/// Each round has two hand-overs.
const ROUNDS: usize = 7;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leasewarden_and_client_go_take_turns_on_one_lease_and_never_lead_at_once() {
    let ns = Namespace::new("interop").await;
    let kubeconfig = ControlPlane::shared().await.kubeconfig_path();
    let (proxy, log) = (ns.proxy(), Terms::default());
    let ours = Ours::start(ns.locks_behind(&proxy), "ours", LEASE_DURATION, &["orders"], &log);
    let mut client_go_led = Vec::new();
    ours.leads("orders").await;
    let history = history(&ns, "orders").await;
    // The holders that the Lease must name. Only a release leaves it free between two of them.
    let mut expected = vec!["ours".to_owned()];
    for round in 0..ROUNDS {
        let id = format!("client-go-{round}");
        let mut other = ClientGo::start(&ns, kubeconfig, &id, "orders", QUICK).await;
        other.stands_by("ours").await;
        if round == 2 {
            // It is cut off while it leads. It may act until its lock expires, and not longer.
            proxy.cut_all();
            other.leads().await;
            proxy.restore();
        } else {
            ours.coordinator.stop("orders").await.unwrap();
            other.leads().await;
            ours.coordinator.start_all().unwrap();
            expected.push(String::new());
        }
        expected.push(id);
        ours.stands_by(&other.id).await;
        let before = log.led("ours");
        match round {
            3 => other.kill(),
            5 => other.pause(),
            _ => {
                other.terminate();
                other.has_ended().await;
                expected.push(String::new());
            }
        }
        expected.push("ours".to_owned());
        ours.leads("orders").await;
        // The status changes just before the work runs.
        eventually("a new term begins", async || log.led("ours") > before).await;
        assert_eq!(log.led("ours"), before + 1, "one new term");
        other.kill();
        client_go_led.extend(other.spans());
    }
    ours.shut_down().await;
    expected.push(String::new());
    eventually(("the watch brings", &expected), async || {
        let mut holders = vec!["ours".to_owned()];
        for (_, lease) in history.lock().unwrap().iter() {
            let holder = lease.spec.clone().unwrap().holder_identity.unwrap_or_default();
            holders.extend(holder.split('_').next().map(str::to_owned));
        }
        holders.dedup();
        (holders == expected).then_some(()).ok_or(holders)
    })
    .await;

    let ours_led = log.spans("orders");
    assert_eq!(ours_led.len(), ROUNDS + 1, "{ours_led:#?}");
    assert_eq!(client_go_led.len(), ROUNDS, "{client_go_led:#?}");
    // Each leader must have worked.
    let worked = |span: &&Span| span.to > span.from;
    assert_eq!(client_go_led.iter().filter(worked).count(), ROUNDS);
    assert_eq!(ours_led.iter().filter(worked).count(), ours_led.len());
    log.assert_tokens_rise("orders");
    assert_never_two_at_once(&[ours_led, client_go_led].concat());
}
