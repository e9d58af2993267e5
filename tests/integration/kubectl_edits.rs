//! People label, annotate, edit, wipe, rewrite and delete held Leases with kubectl, while several coordinators compete for four
//! streams.
//!
//! Two leaders at once are allowed only in one case: somebody deleted or rewrote a held Lease, and its leader did not see that.
//! So the test fails for any other overlap. It looks for such an edit of the Lease up to a TTL before the overlap. Tokens must
//! always rise.

use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use leasewarden::{LockError, lock::NotHeld};
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{
    electors::{Ours, Terms, overlaps},
    kubectl, now, output,
};

use crate::{
    clock::JumpingClock,
    support::{Namespace, Replica, eventually, within},
};

const STREAMS: [&str; 4] = ["orders", "payments", "refunds", "stock"];
const TTL: u64 = 3;
/// How often each edit is made to each stream's Lease.
const TIMES: usize = 3;

/// An edit of a Lease by a person.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Edit {
    Label,
    Unlabel,
    Annotate,
    ChangeDuration,
    Wipe,
    Rewrite,
    Delete,
}

const EDITS: [Edit; 7] = [
    Edit::Label,
    Edit::Wipe,
    Edit::Unlabel,
    Edit::ChangeDuration,
    Edit::Delete,
    Edit::Annotate,
    Edit::Rewrite,
];

impl Edit {
    /// Whether there may be two leaders after this edit. That is never allowed after other edits, such as wiping the holder.
    fn may_cause_two_leaders(self) -> bool {
        matches!(self, Self::Rewrite | Self::Delete)
    }

    fn command(self, plane: &ControlPlane, namespace: &str, lease: &str, nth: usize) -> Command {
        let mut kubectl = kubectl(plane, &["--namespace", namespace]);
        let label = format!("visit={nth}");
        match self {
            Self::Label => kubectl.args(["label", "--overwrite", "lease", lease, &label]),
            Self::Unlabel => kubectl.args([
                "label",
                "lease",
                lease,
                "app.kubernetes.io/managed-by-",
                "app.kubernetes.io/component-",
            ]),
            Self::Annotate => kubectl.args(["annotate", "--overwrite", "lease", lease, &label]),
            // The editor is a command, which is quicker than a person. To validate, kubectl would download the schema of the API.
            Self::ChangeDuration => kubectl.args(["edit", "--validate=false", "lease", lease]).env(
                "KUBE_EDITOR",
                "sed -i 's/leaseDurationSeconds: .*/leaseDurationSeconds: 2/'",
            ),
            Self::Rewrite => kubectl.args(["edit", "--validate=false", "lease", lease]).env(
                "KUBE_EDITOR",
                "sed -i 's/holderIdentity: .*/holderIdentity: somebody/'",
            ),
            Self::Wipe => kubectl.args([
                "patch",
                "lease",
                lease,
                "--type=merge",
                r#"--patch={"spec":{"holderIdentity":""}}"#,
            ]),
            Self::Delete => kubectl.args(["delete", "--wait=false", "--ignore-not-found", "lease", lease]),
        };
        kubectl
    }
}

/// An edit that was made, and the times just before and after it.
#[derive(Debug, Clone, Copy)]
struct Done {
    edit: Edit,
    stream: &'static str,
    from: u64,
    to: u64,
}

/// Makes all edits to one stream's Lease. Each time, it waits until one of our instances holds the Lease again.
async fn person(ns: &Namespace, stream: &'static str) -> Vec<Done> {
    let mut all = Vec::new();
    for nth in 0..EDITS.len() * TIMES {
        let edit = EDITS[nth % EDITS.len()];
        let done = eventually((edit, "is made to", stream), || async {
            let lease = ns.lease_if_any(stream).await?;
            let holder = lease["spec"]["holderIdentity"].as_str()?.to_owned();
            if !holder.starts_with("ours") {
                return None;
            }
            let mut kubectl = edit.command(ControlPlane::shared().await, ns.name(), stream, nth);
            let from = now();
            let output = output(&mut kubectl).await;
            let to = now();
            let said = &output.stdout;
            // Try again if the edit came too late, or found nothing to change.
            let changed = !said.contains("cancelled") && !said.contains("not labeled");
            (output.status.success() && changed).then_some(Done {
                edit,
                stream,
                from,
                to,
            })
        })
        .await;
        all.push(done);
    }
    all
}

/// Makes an edit, and checks what the table in `docs/interop.md` says about it.
///
/// The TTL is longer than the test, which moves the clock instead of waiting. With a short TTL, a leader rightly gives up if the API
/// server stalls for some seconds, whatever the edit was.
async fn edit_a_held_lease(ns: &Namespace, edit: Edit) {
    const TTL: u64 = 3600;
    let until_the_next_renewal = Duration::from_secs(TTL) * 11 / 30;
    let name = format!("{edit:?}").to_lowercase();
    let clock = JumpingClock::default();
    let replica = Replica::of(&name, clock.locks(ns), "ours", TTL);
    let leadership = replica.leads().await;
    let mut kubectl = edit.command(ControlPlane::shared().await, ns.name(), &name, 7);
    // kubectl gives up on a server that stalls. A second try changes nothing more.
    eventually((edit, "is made"), async || {
        let output = output(&mut kubectl).await;
        output.status.success().then_some(()).ok_or(output)
    })
    .await;
    // This edit must cause a renewal by itself.
    if edit != Edit::ChangeDuration {
        clock.sleep(until_the_next_renewal);
    }
    if matches!(edit, Edit::Rewrite | Edit::Delete) {
        match within((edit, "ends the leadership"), leadership.lost())
            .await
            .reason
        {
            LockError::Held { holder, .. } => assert_eq!((edit, &*holder), (Edit::Rewrite, "somebody")),
            reason => assert_eq!(
                (edit, reason),
                (Edit::Delete, LockError::NotHeld(NotHeld::Deleted))
            ),
        }
        let standby = replica.stands_by().await;
        clock.sleep(Duration::from_secs(TTL));
        drop(standby.succeeds(&leadership).await);
        return;
    }
    eventually(("it is restored after", edit), || async {
        let lease = ns.lease(&name).await;
        let (meta, spec) = (&lease["metadata"], &lease["spec"]);
        let ours = spec["holderIdentity"] == leadership.instance() && spec["leaseDurationSeconds"] == TTL;
        (ours && meta["labels"]["app.kubernetes.io/managed-by"] == "leasewarden").then_some(())
    })
    .await;
    tokio::join!(biased; replica.renews(1), async { clock.sleep(until_the_next_renewal) });
    let lease = ns.lease(&name).await;
    let visits = [
        &lease["metadata"]["labels"]["visit"],
        &lease["metadata"]["annotations"]["visit"],
    ];
    let visited = visits.into_iter().any(|visit| visit == "7");
    assert_eq!(
        visited,
        matches!(edit, Edit::Label | Edit::Annotate),
        "labels and annotations of others are kept"
    );
    assert!(leadership.is_valid(), "{edit:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_deletion_or_another_holder_ends_a_leadership() {
    let ns = Namespace::new("edits").await;
    futures_util::future::join_all(EDITS.map(|edit| edit_a_held_lease(&ns, edit))).await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn one_replica_leads_at_a_time_while_kubectl_edits_and_deletes_leases() {
        let ns = Namespace::new("kubectl").await;
        let log = Terms::default();
        let ours: Vec<_> = ["ours-1", "ours-2", "ours-3"]
            .map(|id| Ours::start(ns.locks(), id, TTL, &STREAMS, &log))
            .into();
        for stream in STREAMS {
            eventually((stream, "is led"), async || !log.spans(stream).is_empty()).await;
        }

        let mut given_up = 0;
        let finished = AtomicBool::new(false);
        let (done, ()) = tokio::join!(
            async {
                let done = futures_util::future::join_all(STREAMS.map(|stream| person(&ns, stream))).await;
                finished.store(true, Ordering::SeqCst);
                done.concat()
            },
            // At the same time, the leaders keep handing over, one stream after the other.
            async {
                for stream in STREAMS.iter().cycle() {
                    if finished.load(Ordering::SeqCst) {
                        break;
                    }
                    if let Some(leader) = ours.iter().find(|ours| ours.is_leader(stream)) {
                        leader.coordinator.restart(stream).await.unwrap();
                        given_up += 1;
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            },
        );

        // After all edits, each stream must have a leader again, and each Lease its labels.
        for stream in STREAMS {
            eventually((stream, "is led and labelled again"), || async {
                let lease = ns.lease_if_any(stream).await?;
                let from = now();
                let label = &lease["metadata"]["labels"]["app.kubernetes.io/managed-by"];
                tokio::time::sleep(Duration::from_millis(20)).await;
                let led = log.spans(stream).iter().any(|span| span.to > from);
                (led && label == "leasewarden").then_some(())
            })
            .await;
        }
        for instance in &ours {
            instance.shut_down().await;
        }

        let ttl = Duration::from_secs(TTL).as_nanos() as u64;
        let (mut terms, mut excused) = (0, 0);
        for stream in STREAMS {
            let spans = log.spans(stream);
            terms += spans.len();
            log.assert_tokens_rise(stream);
            for overlap in overlaps(&spans) {
                let begun = overlap.second.from;
                let excuse = done.iter().find(|d| {
                    d.stream == stream
                        && d.edit.may_cause_two_leaders()
                        && d.from <= begun
                        && begun <= d.to + ttl
                });
                assert!(excuse.is_some(), "two led {stream} at once: {overlap:#?}");
                println!("allowed: {overlap:?} after {excuse:?}");
                excused += 1;
            }
        }
        assert!(given_up > 10, "the leaders gave up only {given_up} times");
        println!(
            "{} edits, {given_up} times given up, {terms} terms, {excused} overlaps that are allowed",
            done.len()
        );
    }
}
