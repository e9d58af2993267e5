//! client-go's elector, which many controllers use, beside ours.
//!
//! The tests look for two leaders at once. Each elector reports when it leads, and all use the same clock. client-go's elector
//! does not look at the clock while it works. So it leads from `OnStartedLeading` until its work has ended, or its process was
//! stopped. Our elector leads while its `Leadership` is valid.

mod handovers;
mod history;
mod late_release;
mod slow;
mod state;

use std::path::Path;

use leasewarden_controlplane::locate;
use leasewarden_harness::{
    Namespace,
    electors::{Elector, Event, Span, What, overlaps},
    eventually,
};

fn assert_never_two_at_once(spans: &[Span]) {
    let found = overlaps(spans);
    assert!(found.is_empty(), "two led at once: {found:#?}");
}

/// `LeaseDuration` of the quick electors, and the TTL of ours beside them. Contenders of both kinds wait for it.
const LEASE_DURATION: u64 = 9;

/// Quicker than client-go's defaults. Between `RenewDeadline` and `LeaseDuration`, an elector on a loaded machine has 4 s to
/// notice that it does not lead any more.
const QUICK: &[&str] = &[
    "--lease-duration=9s",
    "--renew-deadline=5s",
    "--retry-period=250ms",
    "--effect-every=2ms",
];

/// An elector's process that contends for one Lease.
struct ClientGo {
    id: String,
    lease: String,
    elector: Elector,
    /// When it was paused or killed. It has done nothing since then.
    gone: Option<u64>,
}

impl ClientGo {
    /// Without `options` it has client-go's default durations.
    async fn start(ns: &Namespace, kubeconfig: &Path, id: &str, lease: &str, options: &[&str]) -> Self {
        let kubeconfig = kubeconfig.to_str().unwrap();
        let whose = [
            "--kubeconfig",
            kubeconfig,
            "--namespace",
            ns.name(),
            "--lease",
            lease,
            "--id",
            id,
        ];
        let arguments = [&whose, options].concat();
        // The first time on a machine it is built.
        let program = tokio::task::spawn_blocking(|| locate("clientgo-elector"))
            .await
            .unwrap()
            .unwrap();
        Self {
            id: id.to_owned(),
            lease: lease.to_owned(),
            // Only its log says why a renewal or a release has failed.
            elector: Elector::start(&program, &arguments, true),
            gone: None,
        }
    }

    async fn tells(&self, what: &str, such: impl Fn(&Event) -> bool) {
        eventually((&self.id, what), async || self.elector.events().iter().any(&such)).await;
    }

    async fn leads(&self) {
        self.tells("leads", |event| event.event == What::Elected).await;
    }

    /// Waits until it knows that this one leads. Our ids are a name and a random part.
    async fn stands_by(&self, leader: &str) {
        self.tells("knows the leader", |event| {
            event.event == What::Leader && event.leader.starts_with(leader)
        })
        .await;
    }

    /// Sends SIGTERM. A paused process gets it when it continues.
    fn terminate(&self) {
        self.elector.terminate();
    }

    async fn has_ended(&mut self) {
        eventually((&self.id, "ends"), async || self.elector.has_ended()).await;
        self.elector.wait_ended_well();
    }

    fn kill(&mut self) {
        let killed = self.elector.kill();
        self.gone.get_or_insert(killed);
    }

    fn pause(&mut self) {
        self.gone = Some(self.elector.pause());
    }

    fn resume(&mut self) {
        self.elector.resume();
        self.gone = None;
    }

    /// Whether it leads, and has never stopped.
    fn has_led_once(&self) -> bool {
        self.elector.leads(&self.lease) && self.spans().len() == 1
    }

    /// When it led. If it was resumed, this includes its pause.
    fn spans(&self) -> Vec<Span> {
        Span::of(&self.elector.events(), &self.lease, self.gone)
    }
}
