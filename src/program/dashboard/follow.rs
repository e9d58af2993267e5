//! Keeps the board up to date. After a failure it lists all streams again, because the operator may have seen leaders in the meantime.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;
use tokio::{sync::watch::Sender, time::sleep};

use super::board::Board;
use crate::{
    LockError,
    program::{
        observe::{LeaseReader, ObservedStream, Reader, Selection, explain},
        print::note,
    },
    support::backoff::backoff,
};

/// How often to check that the API server still answers, and to read the standbys.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The pauses after a failure. They are short, because somebody is waiting for the page.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

const DECLARED_INTERVAL: Duration = Duration::from_secs(3);
/// Retry slowly, because the CRD may not be installed, or the user may not read it. The page's notice about the history says so.
const DECLARED_RETRY: Duration = Duration::from_secs(30);
/// The pause is this many times as long as the list took, so that thousands of objects are not listed all the time.
const DECLARED_REST: u32 = 20;
/// The longest pause, so that one slow reply does not hide new declarations for minutes.
const DECLARED_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Returns only if the first read needs a person, for example to grant a permission.
pub(super) async fn follow(streams: &Reader, selection: &Selection, board: &Sender<Board>) -> LockError {
    let mut failures = 0;
    loop {
        let Err(error) = list_and_watch(streams, selection, board).await else {
            continue;
        };
        if matches!(error, LockError::ActionRequired(_)) && board.borrow().read.is_none() {
            return error;
        }
        if board.borrow().problem.is_none() {
            failures = 0;
            note(format!("cannot read the streams, trying again: {error}"));
        }
        board.send_modify(|board| board.problem = Some(error.to_string()));
        failures += 1;
        sleep(backoff(FIRST_PAUSE, LONGEST_PAUSE, failures)).await;
    }
}

/// Lists and then watches the streams, until the first failure.
async fn list_and_watch(
    streams: &Reader,
    selection: &Selection,
    board: &Sender<Board>,
) -> Result<(), LockError> {
    let mut rows = streams.list(selection).await?;
    let now = streams.now().await;
    board.send_modify(|board| board.replace(&rows, now));
    // Read the operator's history after the board has the list, so that the page can already show the leaders meanwhile.
    if let Some(leases) = streams.leases().filter(|_| !rows.is_empty()) {
        let history = leases.add_history(selection.all_namespaces, &mut rows).await;
        board.send_modify(|board| {
            board.update(&rows, now);
            board.notice = history.err();
        });
    }

    let mut checked = None::<Instant>;
    let report = async |changed: Result<Vec<ObservedStream>, LockError>| {
        let changed = changed?;
        // Only a second report proves that the watch works. The first report on Leases comes from a list, even if watching is forbidden.
        let is_watching = checked.is_some();
        if checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL) {
            // Check that the API server answers. If it or etcd hangs, a watch falls silent, and all locks would seem to expire.
            if let Some(leases) = streams.leases() {
                let api = leases.api::<Lease>(selection.all_namespaces);
                let one = ListParams::default().limit(1);
                api.list_metadata(&one).await.map_err(explain)?;
            }
            let standbys = streams.all_standbys(selection.all_namespaces).await;
            board.send_modify(|board| board.set_standbys(&standbys));
            let is_empty = board.borrow().shown().next().is_none();
            if let Some(leases) = streams.leases().filter(|_| is_empty && !selection.all_namespaces) {
                let why_empty = leases.namespace_problem().await;
                board.send_modify(|board| board.why_empty = why_empty);
            }
            checked = Some(Instant::now());
        }
        let now = streams.now().await;
        board.send_modify(|board| board.update(&changed, now));
        if is_watching && board.send_if_modified(|board| board.problem.take().is_some()) {
            note("the store answers again");
        }
        Ok(())
    };
    let watch = streams.watch(selection, rows, report);
    let Some(leases) = streams.leases() else {
        return watch.await;
    };
    tokio::select! {
        result = watch => result,
        never = follow_declared(leases, selection, board) => match never {},
    }
}

/// Reads which streams are declared. Such a stream should have a leader, so the page lists it even before it has a Lease.
async fn follow_declared(leases: &LeaseReader, selection: &Selection, board: &Sender<Board>) -> Infallible {
    loop {
        let begun = Instant::now();
        let pause = match leases.declared(selection.all_namespaces, None).await {
            Ok(declared) => {
                // Add streams without a Lease only if there is no selector, because a selector matches the labels of Leases.
                board.send_modify(|board| board.declare(declared, selection.labels.is_none()));
                (begun.elapsed() * DECLARED_REST).clamp(DECLARED_INTERVAL, DECLARED_INTERVAL_MAX)
            }
            // The declarations have gone with the CRD.
            Err(kube::Error::Api(status)) if status.code == 404 => {
                board.send_modify(|board| board.declare(Vec::new(), false));
                DECLARED_RETRY
            }
            Err(_) => DECLARED_RETRY,
        };
        sleep(pause).await;
    }
}
