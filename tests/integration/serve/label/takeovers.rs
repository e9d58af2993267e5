//! Several Pods under `serve` and `run`: only the leader keeps the label.

use kube::api::{ListParams, Patch, PatchParams};
use leasewarden_faultproxy::{Canned, Fault, FaultProxy, Match};
use leasewarden_harness::notice_standstill;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::*;

const HOUR_MS: u64 = 3_600_000;

async fn with_pods(namespace: &str, pods: &[&str]) -> Namespace {
    let ns = Namespace::new(namespace).await;
    for name in pods {
        ns.create_pod(json!({"name": name})).await;
    }
    ns
}

async fn edit(ns: &Namespace, pod: &str, metadata: Value) {
    let patch = Patch::Merge(json!({"metadata": metadata}));
    ns.api::<Pod>()
        .patch(pod, &PatchParams::default(), &patch)
        .await
        .unwrap();
}

/// Marks the Pod as the leader of `stream` with this token would.
async fn mark(ns: &Namespace, pod: &str, stream: &str, token: i64) {
    let label = format!("leasewarden.dev/leads.{stream}");
    let term = format!("{token} {}/{stream}", ns.name());
    edit(
        ns,
        pod,
        json!({"labels": {&label: "true"}, "annotations": {&label: term}}),
    )
    .await;
}

async fn labelled(ns: &Namespace, label: &str) -> Vec<String> {
    let pods = ns.api::<Pod>().list(&ListParams::default().labels(label)).await;
    pods.unwrap().iter().map(Pod::name_any).collect()
}

async fn only(ns: &Namespace, label: &str, pods: &[&str]) {
    eventually((label, "is only on", pods), async || {
        let found = labelled(ns, label).await;
        (found == pods).then_some(()).ok_or(found)
    })
    .await;
}

async fn serve(ns: &Namespace, pod: &str) -> Server {
    let mut command = Server::command(ns, &["--label-leader"]);
    Server::run(command.env("POD_NAME", pod).env("POD_NAMESPACE", ns.name())).await
}

fn run(ns: &Namespace, pod: &str, args: &[&str]) -> Process {
    let mut command = ns.command(&["run", "--ttl=1h", "--label-leader"]);
    command.args(args).args(["--", "/bin/sleep", "3600"]);
    Process::start(command.env("POD_NAME", pod).env("POD_NAMESPACE", ns.name()))
}

fn lists(proxy: &FaultProxy) -> usize {
    proxy.count(|seen| seen.method == "GET" && seen.path.contains("/pods"))
}

/// A round has ended when the next one begins.
async fn whole_round(proxy: &FaultProxy) {
    let before = lists(proxy);
    eventually("two more lists", async || lists(proxy) >= before + 2).await;
}

#[tokio::test]
async fn other_applications_streams_and_releases_keep_their_labels() {
    let mut ns = with_pods("label-others", &["a", "blog", "former", "released"]).await;
    edit(&ns, "released", json!({"labels": {LABEL: "true"}})).await;
    let others = [
        run(&ns, "blog", &["orders", "--name-prefix=blog"]),
        run(&ns, "a", &["payments"]),
    ];
    only(&ns, LABEL, &["blog", "released"]).await;
    only(&ns, STALE, &["a"]).await;
    // Otherwise, they would restore a label that was removed by mistake.
    others.iter().for_each(|other| other.signal(Signal::STOP));
    mark(&ns, "former", "orders", 0).await;

    let proxy = ns.behind_proxy();
    let _leader = run(&ns, "a", &["orders"]);
    whole_round(&proxy).await;
    only(&ns, LABEL, &["a", "blog", "released"]).await;
    assert_eq!(labelled(&ns, STALE).await, ["a"]);
}

#[tokio::test]
async fn a_late_removal_spares_a_pod_that_leads_again() {
    let mut ns = with_pods("label-late", &["a", "again"]).await;
    mark(&ns, "again", "orders", 0).await;
    let proxy = ns.behind_proxy();
    let removal = proxy.rule(Match::any().path("/pods/again"), Fault::Hold);
    let _leader = run(&ns, "a", &["orders"]);
    removal.wait_fired(1, LIMIT).await.unwrap();
    mark(&ns, "again", "orders", i64::MAX).await;
    removal.release();
    whole_round(&proxy).await;
    only(&ns, LABEL, &["a", "again"]).await;
}

#[tokio::test]
async fn without_the_permission_to_list_a_leader_labels_itself_and_warns_once() {
    let mut ns = with_pods("label-no-list", &["a"]).await;
    let proxy = ns.behind_proxy();
    let refusal = Canned::status(http::StatusCode::FORBIDDEN, "Forbidden");
    let _rule = proxy.rule(Match::get("/pods"), Fault::Respond(refusal));
    let server = serve(&ns, "a").await;
    let advice = "allows `patch` and `list` on pods";
    for _ in 0..2 {
        let caller = server.lead("orders", HOUR_MS).await;
        only(&ns, LABEL, &["a"]).await;
        server.process.logs(advice).await;
        drop(caller);
        only(&ns, LABEL, &[]).await;
    }
    assert_eq!(server.process.stderr().matches(advice).count(), 1);
}

#[tokio::test]
async fn errors_that_alternate_are_logged_once() {
    let mut ns = with_pods("label-alternate", &["a", "former"]).await;
    mark(&ns, "former", "orders", 0).await;
    let proxy = ns.behind_proxy();
    let rules = [http::StatusCode::BAD_REQUEST, http::StatusCode::NOT_FOUND].map(|status| {
        let refusal = Fault::Respond(Canned::status(status, "Refused"));
        proxy.rule(Match::get("/pods?").times(1), refusal)
    });
    let leader = run(&ns, "a", &["orders"]);
    leader.logs("removed the label from former").await;
    assert!(rules.iter().all(|rule| rule.fired() == 1));
    assert_eq!(leader.stderr().matches("cannot remove the label").count(), 1);
}

#[tokio::test]
async fn an_outage_is_not_blamed_on_a_permission() {
    let mut ns = with_pods("label-outage", &["a"]).await;
    let proxy = ns.behind_proxy();
    let outage = proxy.rule(Match::any().path("/pods"), Fault::Cut);
    let leader = run(&ns, "a", &["orders"]);
    leader.logs("cannot update the labels of the Pod a").await;
    assert!(!leader.stderr().contains("select the leader"));
    outage.remove();
    leader.logs(&format!("select the leader with {LABEL}=true")).await;
    only(&ns, LABEL, &["a"]).await;
    let log = leader.stderr();
    assert!(!log.contains("Role") && !log.contains("permission"), "{log}");
}

#[tokio::test]
async fn jobs_and_plain_locks_list_no_pods_and_without_the_flag_nothing_asks_for_one() {
    let mut ns = with_pods("label-quiet", &["a", "b"]).await;
    let proxy = ns.behind_proxy();
    output(
        ns.command(&["run", "orders", "--ttl=1h", "--", "/bin/true"])
            .env("POD_NAME", "a"),
    )
    .await
    .success();
    assert_eq!(proxy.count(|seen| seen.path.contains("/pods")), 0);

    let server = serve(&ns, "a").await;
    let _job = run(&ns, "b", &["payments", "--min-hold=1h"]);
    only(&ns, STALE, &["b"]).await;
    for kind in ["job", "lock"] {
        let request = server.request("POST", "/v1/streams/orders/lead");
        let caller = Caller::new(request.header("Leasewarden-Kind", kind), HOUR_MS).await;
        only(&ns, LABEL, &["a"]).await;
        drop(caller);
        only(&ns, LABEL, &[]).await;
    }
    assert_eq!(lists(&proxy), 0);
}

#[tokio::test]
async fn the_label_waits_for_the_probe_but_a_former_leader_does_not() {
    let ns = with_pods("label-probe", &["a", "former"]).await;
    mark(&ns, "former", "orders", 0).await;
    let program = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let probe = format!("--probe=http://{}/", program.local_addr().unwrap());
    let _leader = run(&ns, "a", &["orders", "--watchdog=1h", &probe]);
    for status in [503, 503, 204] {
        let (socket, _) = within("a probe", program.accept()).await.unwrap();
        let mut request = BufReader::new(socket).lines();
        while !request.next_line().await.unwrap().unwrap().is_empty() {}
        only(&ns, LABEL, &[]).await;
        let reply = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
        request.get_mut().write_all(reply.as_bytes()).await.unwrap();
    }
    only(&ns, LABEL, &["a"]).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_frozen_leader_loses_its_label_and_leaves_that_of_its_successor() {
        let ns = with_pods("label-frozen", &["a", "b"]).await;
        let mut frozen = serve(&ns, "a").await;
        let caller = frozen.lead("orders", STEADY_TTL * 1000).await;
        only(&ns, LABEL, &["a"]).await;
        frozen.process.signal(Signal::STOP);
        let mut next = run(&ns, "b", &["orders"]);
        only(&ns, LABEL, &["b"]).await;

        frozen.process.signal(Signal::CONT);
        drop(caller);
        frozen.process.ends_after(Signal::TERM).await;
        assert_eq!(labelled(&ns, LABEL).await, ["b"]);
        let (_, standstill) = notice_standstill(next.ends_after(Signal::TERM)).await;
        // An exit waits only 3 s for the removal of the label.
        let is_excused = next.stderr().contains("could not update the labels")
            && !labelled(&ns, LABEL).await.is_empty()
            && standstill.excuses("the label was not removed");
        if !is_excused {
            only(&ns, LABEL, &[]).await;
        }
    }

    #[tokio::test]
    async fn later_changes_are_undone_for_each_stream_of_a_server() {
        let ns = with_pods("label-resync", &["a", "late"]).await;
        let server = serve(&ns, "a").await;
        let _callers = [
            server.lead("orders", HOUR_MS).await,
            server.lead("payments", HOUR_MS).await,
        ];
        for (stream, label) in [("orders", LABEL), ("payments", STALE)] {
            only(&ns, label, &["a"]).await;
            mark(&ns, "late", stream, 0).await;
            edit(&ns, "a", json!({"labels": {label: null}})).await;
            only(&ns, label, &["a"]).await;
        }
    }
}
