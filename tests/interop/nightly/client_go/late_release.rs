//! A former client-go leader wipes its successor's Lease.
//!
//! This happens if the client-go elector loses its lock while it is paused, and is told to stop when it continues. Its release
//! reads the Lease, but then relies on what it remembers.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use leasewarden_faultproxy::{Fault, FaultProxy, Match};
use leasewarden_harness::{
    LIMIT, Namespace,
    electors::{Ours, Terms},
    eventually,
};

use super::{
    ClientGo, LEASE_DURATION, QUICK, assert_never_two_at_once,
    history::{History, history},
};

/// Whether the Lease is wiped: the spec has no holder, but by the annotation, the holder did not release the lock.
fn is_wiped(lease: &Lease, by_whom: &str) -> bool {
    let spec = lease.spec.clone().unwrap_or_default();
    let term = lease
        .metadata
        .annotations
        .as_ref()
        .and_then(|a| a.get("leasewarden.dev/term"));
    let Some(term) = term else { return false };
    let term: serde_json::Value = serde_json::from_str(term).unwrap();
    spec.holder_identity.unwrap_or_default().is_empty()
        && term["holder"]
            .as_str()
            .is_some_and(|holder| holder.starts_with(by_whom))
        && term["released"] != true
        && term["transitions"] == spec.lease_transitions.unwrap_or_default()
}

/// Three of our instances stand by for a client-go leader. It is paused, and one of ours takes over. Then client-go continues, is
/// told to stop before it learns that it has lost the lock, and wipes the Lease.
struct Wiped {
    log: Terms,
    history: History,
    /// Our instances, each with its proxy.
    ours: Vec<(FaultProxy, Ours)>,
    leader: String,
    at: u64,
}

impl Wiped {
    /// Calls `before` with the leader's proxy, just before the Lease is wiped.
    async fn new(ns: &Namespace, ttl: u64, before: impl Fn(&FaultProxy)) -> Self {
        let proxy = ns.proxy();
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = folder.path().join("kubeconfig");
        proxy.write_kubeconfig(&kubeconfig).unwrap();
        let mut deposed = ClientGo::start(ns, &kubeconfig, "deposed", "orders", QUICK).await;
        deposed.leads().await;
        let history = history(ns, "orders").await;

        let log = Terms::default();
        let mut ours = Vec::new();
        for id in ["ours-1", "ours-2", "ours-3"] {
            let proxy = ns.proxy();
            let contender = Ours::start(ns.locks_behind(&proxy), id, ttl, &["orders"], &log);
            contender.stands_by("deposed").await;
            ours.push((proxy, contender));
        }
        deposed.pause();
        let leader = eventually("one of ours leads", || async {
            log.all().first().map(|term| term.span.who.clone())
        })
        .await;

        let late = proxy.rule(
            Match::get("/leases/orders"),
            Fault::Delay(Duration::from_millis(500)),
        );
        let own = ours.iter().find(|(_, o)| o.id == leader).unwrap();
        before(&own.0);
        deposed.terminate();
        deposed.resume();
        late.wait_fired(1, LIMIT).await.unwrap();
        let at = eventually("the Lease is wiped", || async {
            let history = history.lock().unwrap();
            let wiped = history.iter().find(|(_, lease)| is_wiped(lease, &leader));
            wiped.map(|(at, _)| *at)
        })
        .await;
        deposed.has_ended().await;
        Self {
            log,
            history,
            ours,
            leader,
            at,
        }
    }

    /// Waits until one of our instances is in the Lease again, and works. That is the old leader, if it notices the wipe in time,
    /// or else the next one. This looks at the versions of the Lease, because it may happen before the test's own watch reports
    /// the wipe.
    async fn one_leads_again(&self) {
        eventually("one of ours leads again", || async {
            let history = self.history.lock().unwrap();
            let wiped = history
                .iter()
                .rposition(|(_, lease)| is_wiped(lease, &self.leader))?;
            let (_, last) = history[wiped + 1..].last()?;
            let holder = last.spec.as_ref()?.holder_identity.clone()?;
            let terms = self.log.all();
            let last = terms.last()?;
            holder.starts_with(&last.span.who).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_client_go_leader_wipes_our_lease_and_our_leader_notices() {
    let ns = Namespace::new("wiped").await;
    let wiped = Wiped::new(&ns, LEASE_DURATION, |_| ()).await;
    wiped.one_leads_again().await;
    let terms = wiped.log.all();
    assert_eq!(terms[0].span.who, wiped.leader);
    assert_never_two_at_once(&wiped.log.spans("orders"));
    wiped.log.assert_tokens_rise("orders");
    drop(wiped.ours);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_takes_a_wiped_lease_while_its_leader_does_not_notice() {
    let ns = Namespace::new("unheard").await;
    // The TTL is long, so that our leadership is still valid for seconds when the Lease is wiped. client-go writes a duration of
    // 1 s.
    let wiped = Wiped::new(&ns, 12, FaultProxy::cut_all).await;
    wiped.one_leads_again().await;
    let terms = wiped.log.all();
    assert_eq!(terms[0].span.who, wiped.leader);
    assert!(
        terms[0].span.to > wiped.at,
        "the leadership had ended before the Lease was wiped: {terms:#?}"
    );
    assert_ne!(terms[1].span.who, wiped.leader, "it is cut off: {terms:#?}");
    assert_never_two_at_once(&wiped.log.spans("orders"));
    wiped.log.assert_tokens_rise("orders");
    let valid_on = Duration::from_nanos(terms[0].span.to - wiped.at);
    println!("the leadership was valid for {valid_on:?} after the Lease was wiped");
}
