//! The input and the decisions of a failure hook, and the default hook.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use mongodb::bson::{Document, RawDocument};
use tokio::time::timeout;

use super::{error::HandlerError, event::Event};
use crate::{Leadership, StreamName};

/// The default hook's backoff. The first retry is immediate: most errors are transient, and waiting would cut throughput.
const PAUSES_MS: [u64; 4] = [0, 100, 500, 2000];
/// How often a backoff reports progress. This is enough for any watchdog, because a quiet stream reports it only once a second.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The answer of a failure hook to a [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    /// Retries the event after this delay. A request to stop ends the delay early. The watchdog does not fire during it.
    Retry(Duration),
    /// Moves the checkpoint past the event. It never comes again.
    Skip,
    /// Ends the follower with an error. The next follower gets the same event.
    Stop,
}

/// An event that the server could not send, that could not be decoded, or whose handler or transaction has failed.
#[derive(Debug)]
pub struct Failure {
    pub(super) stream: StreamName,
    pub(super) event: Event,
    pub(super) error: Arc<HandlerError>,
    pub(super) attempt: u32,
}

impl Failure {
    /// The follower's stream.
    pub fn stream(&self) -> &StreamName {
        &self.stream
    }

    /// The error. If your handler has returned it, you can downcast it to its type.
    pub fn error(&self) -> &(dyn StdError + Send + Sync + 'static) {
        &**self.error
    }

    /// How often this event has failed, from 1. Failed batches and transient MongoDB errors do not count. A new leader restarts the count.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// The `documentKey` of the event, if it has one. Invalid text in it is replaced.
    pub fn key(&self) -> Option<Document> {
        self.event.document("documentKey")
    }

    /// The resume token of the event.
    pub fn position(&self) -> Document {
        self.event.position.token().clone()
    }

    /// The event as the server has sent it.
    pub fn event(&self) -> &RawDocument {
        &self.event.raw
    }

    /// False if the server cannot send the event. Then [`event`](Self::event) has only `_id`, `operationType`, `ns`, `documentKey` and
    /// `clusterTime`.
    pub fn is_complete(&self) -> bool {
        self.event.unreadable.is_none()
    }

    /// The default hook.
    pub(super) fn retry_or_stop(&self) -> Decision {
        let pause = PAUSES_MS.get(self.attempt as usize - 1);
        pause.map_or(Decision::Stop, |&ms| Decision::Retry(Duration::from_millis(ms)))
    }
}

/// Sleeps for `time`, or until a stop is requested. Reports progress meanwhile, so that the watchdog does not take the backoff for a hang.
pub(super) async fn pause(leadership: &Leadership, time: Duration) {
    let show_progress = async {
        while !leadership.is_stop_requested() {
            leadership.progress();
            let _ = timeout(PROGRESS_INTERVAL, leadership.stop_requested()).await;
        }
    };
    if !time.is_zero() {
        let _ = timeout(time, show_progress).await;
    }
    leadership.progress();
}
