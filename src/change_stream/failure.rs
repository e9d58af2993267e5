//! The input and the decisions of a failure hook, and the default hook.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use mongodb::bson::{Document, RawDocument};
use tokio::time::timeout;

use super::{error::HandlerError, event::Event};
use crate::{Leadership, StreamName};

/// The default's pauses between attempts. Most faults pass at once, and a pause at each of them would cost most of the rate.
const PAUSES_MS: [u64; 4] = [0, 100, 500, 2000];
/// How often a pause shows progress. A watchdog must allow more anyway, because a quiet stream shows it once a second.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The answer of a failure hook to a [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    /// Tries the event again after this pause. A request to stop ends the pause, and a watchdog does not.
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

    /// How often this event has failed alone, from 1. Transient errors of MongoDB do not count. A new leader counts again.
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

/// Waits for the next attempt, or for a request to stop. Nothing hangs meanwhile, so the watchdog must not end the leadership.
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
