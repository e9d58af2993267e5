//! Reads which streams are declared. Such a stream should have a leader, so the page lists it even before it has a Lease.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use tokio::{sync::watch::Sender, time::sleep};

use super::board::Board;
use crate::program::observe::{LeaseReader, Selection};

const INTERVAL: Duration = Duration::from_secs(3);
/// Retry slowly, because the CRD may not be installed, or the user may not read it. The page's notice about the history says so.
const INTERVAL_AFTER_FAILURE: Duration = Duration::from_secs(30);
/// The pause is this many times as long as the list took, so that thousands of objects are not listed all the time.
const REST: u32 = 20;
/// The longest pause, so that one slow reply does not hide new declarations for minutes.
const INTERVAL_MAX: Duration = Duration::from_secs(60);

pub(super) async fn follow(leases: &LeaseReader, selection: &Selection, board: &Sender<Board>) -> Infallible {
    loop {
        let begun = Instant::now();
        let pause = match leases.declared(selection.all_namespaces, None).await {
            Ok(declared) => {
                // Add streams without a Lease only if there is no selector, because a selector matches the labels of Leases.
                board.send_modify(|board| board.declare(declared, selection.labels.is_none()));
                (begun.elapsed() * REST).clamp(INTERVAL, INTERVAL_MAX)
            }
            // The declarations have gone with the CRD.
            Err(kube::Error::Api(status)) if status.code == 404 => {
                board.send_modify(|board| board.declare(Vec::new(), false));
                INTERVAL_AFTER_FAILURE
            }
            Err(_) => INTERVAL_AFTER_FAILURE,
        };
        sleep(pause).await;
    }
}
