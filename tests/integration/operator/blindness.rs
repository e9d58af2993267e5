//! While the operator cannot see changes, its log, its readiness and a metric say so. When it can see again, the statuses are right.

use leasewarden::crd::{Ended, HELD};
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};

use super::{serving::SERVES, *};
use crate::support::STEADY_TTL;

const TTL: Duration = Duration::from_secs(600);

fn forbidden() -> Fault {
    Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden"))
}

impl Stage {
    pub(super) async fn behind_a_proxy(name: &str) -> (Self, FaultProxy) {
        let mut stage = Self::empty(name).await;
        let proxy = stage.ns.proxy();
        stage.start_behind(&proxy, &SERVES);
        (stage, proxy)
    }
}

impl Program {
    /// Waits until the readiness probe fails and gives this reason, or until it succeeds.
    async fn is_unready(&self, reason: Option<&str>) {
        eventually(("unready", reason), || async {
            let (code, text) = self.get("/readyz").await;
            let fits = reason.map_or(code == 200, |reason| code == 503 && text.contains(reason));
            fits.then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn without_permission_to_watch_it_is_not_ready_and_names_the_permission() {
    let (mut stage, proxy) = Stage::behind_a_proxy("watch-forbidden").await;
    let (a, b) = (stage.instance("a"), stage.instance("b"));
    a.acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    let watch = proxy.rule(Match::watch("/leases"), forbidden());
    proxy.cut_connections();

    let says = "missing permission (403): watch leases.coordination.k8s.io in namespace";
    let shown = format!(
        "cannot watch leases.coordination.k8s.io in namespace {}. See the log\n",
        stage.ns.name()
    );
    let operator = stage.operator();
    operator.is_unready(Some(&shown)).await;
    operator.says(says).await;
    let metric = "leasewarden_request_failing{verb=\"watch\",resource=\"leases.coordination.k8s.io\"}";
    assert_eq!(operator.metric(metric).await, Some(1.0));

    a.release("orders").await;
    b.acquire("orders", TTL).await;
    watch.remove();
    let orders = stage.holder_is("orders", Some("b")).await;
    assert_eq!(condition(&orders, READY), is("True", "UpToDate"));
    let operator = stage.operator();
    operator.is_unready(None).await;
    assert_eq!(operator.metric(metric).await, None);
}

#[tokio::test]
async fn a_watch_that_hangs_delays_nothing_else() {
    let (stage, proxy) = Stage::behind_a_proxy("watch-hangs").await;
    let a = stage.instance("a");
    a.acquire("orders", TTL).await;
    stage.holder_is("orders", Some("a")).await;
    let hung = proxy.rule(Match::watch("/leases"), Fault::Hold);
    proxy.cut_connections();
    hung.wait_fired(1, LIMIT).await.unwrap();
    // The other watch, reads and writes still work.
    a.acquire("payments", TTL).await;
    stage.write_object("payments", spec("payments")).await;
    stage.holder_is("payments", Some("a")).await;
    hung.release();
}

#[tokio::test]
async fn a_probe_during_the_first_list_does_not_keep_it_from_writing() {
    let mut stage = Stage::empty("early-probe").await;
    let proxy = stage.ns.proxy();
    let lists = proxy.rule(Match::get("?"), Fault::Hold);
    stage.instance("a").acquire("orders", TTL).await;
    stage.start_behind(&proxy, &SERVES);
    lists.wait_fired(2, LIMIT).await.unwrap();
    assert_eq!(stage.operator().get("/readyz").await.0, 503);
    lists.release();
    stage.holder_is("orders", Some("a")).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_watch_that_has_gone_silent_is_started_again() {
        let (stage, proxy) = Stage::behind_a_proxy("watch-silent").await;
        let a = stage.instance("a");
        a.acquire("orders", TTL).await;
        stage.holder_is("orders", Some("a")).await;
        // The API server accepts the watch, and then sends nothing. No error will ever come.
        let silence = Fault::SlowBody(Duration::from_secs(3600));
        let silent = proxy.rule(Match::watch("/leases").times(1), silence);
        proxy.cut_connections();
        silent.wait_fired(1, LIMIT).await.unwrap();
        a.release("orders").await;
        eventually("it watches again", || async {
            let watches = proxy.count(|seen| seen.path.contains("/leases") && seen.path.contains("watch="));
            (watches > 2).then_some(())
        })
        .await;
        let status = stage.holder_is("orders", None).await;
        assert_eq!(condition(&status, HELD), is("False", "LeaseReleased"));
        assert_eq!(status.history[0].ended, Ended::Released);
    }

    #[tokio::test]
    async fn an_operator_that_cannot_see_renewals_reports_no_expiry() {
        let (mut stage, proxy) = Stage::behind_a_proxy("nothing-read").await;
        let (a, ttl) = (stage.instance("a"), Duration::from_secs(STEADY_TTL));
        a.acquire("orders", TTL).await;
        stage.holder_is("orders", Some("a")).await;
        let renewing = Task(tokio::spawn(async move {
            while a.still_leads("orders", ttl).await {
                tokio::time::sleep(ttl / 10).await;
            }
        }));
        stage
            .status("orders", |s| {
                s.lease_duration_seconds == STEADY_TTL.try_into().ok()
            })
            .await;
        let all = proxy.rule(Match::get("/leases"), forbidden());
        proxy.cut_connections();
        // It reads a Lease before it calls it expired.
        let says = "missing permission (403): get leases.coordination.k8s.io";
        stage.operator().says(says).await;
        all.remove();
        stage.operator().is_unready(None).await;
        let status = stage.holder_is("orders", Some("a")).await;
        assert!(status.history.is_empty(), "{status:#?}");
        drop(renewing);
    }
}
