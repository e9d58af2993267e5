//! The loop that passes events to a handler, saves the checkpoint, and asks the failure hook. After a transient error of the
//! handler, it tries the event again. After any other transient fault of MongoDB, it starts again from the checkpoint.

use std::{
    marker::PhantomData,
    panic::{AssertUnwindSafe, catch_unwind},
    slice,
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt;
use mongodb::bson::{Bson, Document};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{
    advice::{naming, note_stream},
    checkpoint::{Checkpoint, SAVE_INTERVAL},
    decode::decode,
    error::{FollowError, HandlerError, describe, summarize},
    event::Event,
    failure::{Decision, Failure, pause},
    fault::{Fault, Stage, is_overload},
    follower::Settings,
    handler::Handler,
    position::Position,
    reader::Reader,
    start::{log_source, request_rebuild, start},
    streak::Streak,
};
use crate::{Leadership, lock::WorkProblem, support::telemetry::CHANGE_STREAM};

/// How often a quiet stream saves its position, so that the position does not fall out of the oplog.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// The same, while the source does not exist.
const MISSING_SAVE_INTERVAL: Duration = Duration::from_hours(1);
/// Larger batches gain little, and a transaction must end within a minute.
const LARGEST_BATCH: usize = 1000;
/// This many skips in a row are reported as a problem. A hook that skips every event keeps the stream moving, but no work gets done.
const SKIPS_AS_PROBLEM: u32 = 10;

pub(super) struct Delivery<'a, T, H> {
    settings: Settings,
    leadership: &'a Leadership,
    handler: H,
    documents: PhantomData<fn() -> T>,
    /// The event that has failed last, and how often.
    failing: Option<(Position, u32)>,
    /// Skipped events since the handler last succeeded.
    skips: u32,
    /// The position in the checkpoint under the previous claim.
    last_saved: Option<Bson>,
    streak: Streak,
    /// `None` until the server was asked.
    is_source_missing: Option<bool>,
}

/// How following ends before a stop is requested.
enum End {
    Error(FollowError),
    /// An error that is already recorded in the checkpoint, with its event.
    Recorded(FollowError),
}

impl From<FollowError> for End {
    fn from(error: FollowError) -> Self {
        Self::Error(error)
    }
}

impl<'a, T: DeserializeOwned + 'static, H: Handler<T, Error = HandlerError>> Delivery<'a, T, H> {
    pub(super) async fn run(
        settings: &Settings,
        leadership: &'a Leadership,
        handler: H,
    ) -> Result<(), FollowError> {
        let mut this = Self {
            settings: settings.clone(),
            leadership,
            handler,
            documents: PhantomData,
            failing: None,
            skips: 0,
            last_saved: None,
            streak: Streak::default(),
            is_source_missing: None,
        };
        let stream = leadership.stream();
        note_stream(stream);
        loop {
            let error = match leadership.run(Box::pin(this.claim_and_follow())).await? {
                Ok(true) => continue,
                Ok(false) => return Ok(()),
                Err(error) => error,
            };
            leadership.set_problem(error.kind().map(WorkProblem::Cause));
            if !error.is_transient() || leadership.is_stop_requested() {
                if let Some(kind) = error.kind().filter(|_| !error.is_transient()) {
                    leadership.suspect_failure(kind);
                }
                let text = summarize(&error);
                if let Some(error) = Some(naming(stream, &text)).filter(|named| *named != text) {
                    tracing::error!(target: CHANGE_STREAM, %stream, %error, "{stream} cannot go on");
                }
                return Err(error);
            }
            tracing::warn!(target: CHANGE_STREAM, %stream, %error, "{stream} starts again from its checkpoint");
            this.streak.timeouts += u32::from(matches!(error, FollowError::Timeout));
            leadership.run(sleep(this.streak.next_backoff())).await?;
        }
    }

    /// Returns true if the checkpoint has changed, so that it must be claimed again.
    async fn claim_and_follow(&mut self) -> Result<bool, FollowError> {
        let (leadership, stream) = (self.leadership, self.leadership.stream());
        let (mut checkpoint, stored) =
            Checkpoint::claim(&self.settings, leadership, self.last_saved.as_ref()).await?;
        // Claim even at a stop, because that restores a deleted checkpoint.
        if leadership.is_stop_requested() && leadership.is_valid() {
            return Ok(false);
        }
        let result = self.follow(&mut checkpoint, &stored).await;
        self.last_saved.clone_from(&checkpoint.saved);
        let error = match result {
            Ok(()) => return Ok(false),
            Err(End::Recorded(error) | End::Error(error @ FollowError::Lost(_))) => return Err(error),
            Err(End::Error(error)) => error,
        };
        checkpoint.abort().await;
        let is_lost = matches!(
            error,
            FollowError::HistoryLost(_) | FollowError::ForeignCheckpoint
        );
        let may_rebuild = self.settings.rebuild_when_lost && self.settings.rebuild.is_some();
        // Rebuild only once in a row. If the new position is lost before its first use, another rebuild would not help.
        if is_lost && may_rebuild && !self.streak.has_requested_rebuild {
            tracing::warn!(target: CHANGE_STREAM, %stream, "{stream} has lost its position, and will be rebuilt");
            request_rebuild(&mut checkpoint, &error).await?;
            self.streak.has_requested_rebuild = true;
            return Ok(true);
        }
        let skip_to = match &error {
            FollowError::Invalidated { resume_token } => Some(resume_token),
            _ => None,
        };
        // If these writes fail too, some events are repeated, but none is lost.
        let saved = match &error {
            FollowError::Fenced => Err(FollowError::Fenced),
            // Do not record these errors. If no server is reachable, that write would keep the lock from a replica that may reach one.
            _ if error.is_transient() || error.is_unreachable() => checkpoint.save().await,
            _ => {
                checkpoint
                    .record(naming(stream, &summarize(&error)), None, skip_to)
                    .await
            }
        };
        if matches!(saved, Err(FollowError::Fenced)) && checkpoint.is_unclaimed().await? {
            tracing::warn!(target: CHANGE_STREAM, %stream, "the checkpoint of {stream} was changed by hand, or deleted and is restored. The stream goes on from it");
            return Ok(true);
        }
        Err(error)
    }

    async fn follow(&mut self, checkpoint: &mut Checkpoint, stored: &Document) -> Result<(), End> {
        self.settings.source.deadline = self.streak.deadline();
        let (settings, leadership) = (&self.settings, self.leadership);
        if self.is_source_missing.is_none() {
            self.is_source_missing = Some(log_source(&settings.source, leadership.stream()).await?);
        }
        let Some(position) = start(settings, leadership, checkpoint, stored).await? else {
            return Ok(());
        };
        let mut reader = Reader::new(settings.source.clone(), leadership, position);
        let size = if H::TAKES_BATCHES { LARGEST_BATCH } else { 1 };
        while !leadership.is_stop_requested() {
            reader.source.deadline = self.streak.deadline();
            let events = tokio::select! {
                biased;
                events = reader.read() => events?,
                () = leadership.stop_requested() => break,
            };
            if events.is_empty() {
                self.got_on();
                leadership.set_lag(Duration::ZERO);
                if checkpoint.since_saved() >= IDLE_SAVE_INTERVAL && !self.may_be_misspelt(checkpoint).await?
                {
                    checkpoint.mark_handled(reader.position());
                }
                checkpoint.save_if_due().await?;
            } else {
                self.is_source_missing = Some(false);
            }
            for batch in events.chunks(size) {
                self.deliver(batch, checkpoint, &mut reader).await?;
            }
        }
        if !leadership.is_valid() {
            return Err(FollowError::from(leadership.lost().await).into());
        }
        checkpoint.save().await?;
        if self.is_source_missing == Some(false) {
            checkpoint.pass_filtered_events(reader.source).await;
        }
        Ok(())
    }

    /// Whether a quiet stream should keep its position, so that a corrected name still gets the events since then.
    async fn may_be_misspelt(&mut self, checkpoint: &Checkpoint) -> Result<bool, FollowError> {
        if self.is_source_missing == Some(true) {
            self.settings.source.deadline = self.streak.deadline();
            self.is_source_missing = Some(self.settings.source.is_missing().await?);
        }
        let is_recent = |saved: Position| saved.age() < MISSING_SAVE_INTERVAL;
        Ok(self.is_source_missing == Some(true) && checkpoint.position().is_some_and(is_recent))
    }

    /// Passes a batch to the handler. Checks for a stop request before each attempt, because nothing else does between buffered events.
    async fn deliver(
        &mut self,
        batch: &[Event],
        checkpoint: &mut Checkpoint,
        reader: &mut Reader<'_>,
    ) -> Result<(), End> {
        let (leadership, stream) = (self.leadership, self.leadership.stream());
        while batch.len() > 1 && !leadership.is_stop_requested() {
            let Err(fault) = self.attempt(batch, checkpoint).await? else {
                return Ok(());
            };
            leadership.progress();
            let (count, error) = (batch.len(), summarize(&*fault.error));
            if !is_overload(&*fault.error) {
                tracing::warn!(target: CHANGE_STREAM, %stream, %error, "{stream} failed on a batch of {count} events, and tries them one by one");
                break;
            }
            // Single events would only add to the load.
            tracing::warn!(target: CHANGE_STREAM, %stream, %error, "{stream} failed on a batch of {count} events, and tries again");
            leadership.set_problem(Some(WorkProblem::FailingEvents));
            pause(leadership, self.streak.next_backoff()).await;
        }
        for event in batch {
            while !leadership.is_stop_requested() {
                let Err(fault) = self.attempt(slice::from_ref(event), checkpoint).await? else {
                    break;
                };
                let is_skipped = self.decide(event, fault, checkpoint).await? == Decision::Skip;
                if is_skipped && event.unreadable.is_some() {
                    reader.skip(event);
                }
                // Leave an unreadable event to the reader, whose next read retries it.
                if is_skipped || event.unreadable.is_some() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Calls the handler once, and moves the checkpoint if it succeeds. An outer error is one that these events have not caused.
    async fn attempt(
        &mut self,
        events: &[Event],
        checkpoint: &mut Checkpoint,
    ) -> Result<Result<(), Fault>, FollowError> {
        let Some((first, last)) = events.first().zip(events.last()) else {
            return Ok(Ok(()));
        };
        self.leadership.set_lag(first.position.age());
        if let Some(error) = &first.unreadable {
            return Ok(Err(Fault::of_server(error)));
        }
        // Catch panics here too, because the user's `Deserialize` can panic on a document.
        let decode_all = || events.iter().map(|event| decode(&event.raw)).collect();
        let decoded = match catch_unwind(AssertUnwindSafe(decode_all)) {
            Ok(Ok(decoded)) => decoded,
            Ok(Err(error)) => return Ok(Err(Fault::new(Stage::Decoding, Box::new(error)))),
            Err(panic) => return Ok(Err(Fault::of_panic(panic))),
        };
        if H::NEEDS_TRANSACTION {
            checkpoint.start_transaction(&last.position).await?;
        }
        let call = AssertUnwindSafe(self.handler.handle(decoded, &mut checkpoint.session));
        let mut result = match call.catch_unwind().await {
            Ok(result) => result.map_err(|error| Fault::new(Stage::Handler, error)),
            Err(panic) => Err(Fault::of_panic(panic)),
        };
        match (H::NEEDS_TRANSACTION, result.is_ok()) {
            (true, true) => result = checkpoint.commit(&last.position).await?.map_err(Fault::of_commit),
            (true, false) => checkpoint.abort().await,
            (false, true) => checkpoint.mark_handled(&last.position),
            (false, false) => {}
        }
        if result.is_ok() {
            if H::TAKES_BATCHES {
                checkpoint.save().await?;
            }
            checkpoint.save_if_due().await?;
            self.skips = 0;
            self.got_on();
        }
        Ok(result)
    }

    /// Asks the failure hook, unless the fault is transient, and carries out the decision: waits for a retry, skips the event, or fails.
    async fn decide(
        &mut self,
        event: &Event,
        fault: Fault,
        checkpoint: &mut Checkpoint,
    ) -> Result<Decision, End> {
        let (leadership, stream) = (self.leadership, self.leadership.stream());
        let earlier = self
            .failing
            .take()
            .filter(|(position, _)| *position == event.position);
        let used = earlier.map_or(0, |(_, attempts)| attempts);
        let (attempt, is_transient) = (used.saturating_add(1), fault.is_transient());
        self.failing = Some((event.position.clone(), if is_transient { used } else { attempt }));
        leadership.set_problem(Some(WorkProblem::FailingEvents));
        // Report progress, so that the watchdog limits each call and not all attempts together. A new leader would restart the count.
        leadership.progress();

        let (name, error, cause) = (event.name(), summarize(&*fault.error), Arc::new(fault.error));
        let failure = Failure {
            stream: stream.clone(),
            event: event.clone(),
            error: cause.clone(),
            attempt,
        };
        let decision = match &self.settings.on_failure {
            // Do not ask the hook after a stop request. The stop may have caused the failure, and the hook might skip a good event.
            _ if leadership.is_stop_requested() => Ok(Decision::Retry(Duration::ZERO)),
            _ if is_transient => Ok(Decision::Retry(self.streak.next_backoff())),
            Some(hook) => match hook.call(failure).await {
                Err(error) if is_overload(&*error) => Ok(Decision::Retry(self.streak.next_backoff())),
                decision => decision,
            },
            None => Ok({ failure }.retry_or_stop()),
        };
        leadership.progress();
        let skip_to = Some(event.position.token());
        let end = match decision {
            Ok(Decision::Retry(mut left)) => {
                tracing::warn!(target: CHANGE_STREAM, %stream, %error, attempt, "{stream} failed on the {name}, and tries again");
                // Each of these writes also notices if the command line has skipped the event.
                while (attempt > 1 || left >= SAVE_INTERVAL) && !leadership.is_stop_requested() {
                    checkpoint.record(error.clone(), Some(event), skip_to).await?;
                    let Some(rest) = left.checked_sub(IDLE_SAVE_INTERVAL) else {
                        break;
                    };
                    pause(leadership, IDLE_SAVE_INTERVAL).await;
                    left = rest;
                }
                pause(leadership, left).await;
                return Ok(Decision::Retry(left));
            }
            Ok(Decision::Skip) => {
                tracing::error!(target: CHANGE_STREAM, %stream, %error, attempt, "{stream} failed on the {name}, and skips it");
                // Count the skip before the save, which may move the checkpoint even if its reply is lost.
                leadership.add_skips(1);
                checkpoint.record(error, Some(event), None).await?;
                checkpoint.save_at(&event.position).await?;
                self.skips = self.skips.saturating_add(1);
                self.got_on();
                return Ok(Decision::Skip);
            }
            Ok(Decision::Stop) => None,
            Err(error) => Some(FollowError::Hook(error)),
        };
        tracing::error!(target: CHANGE_STREAM, %stream, %error, attempt, "{stream} failed on the {name}, and stops");
        let message = end
            .as_ref()
            .map_or(error, |error| naming(stream, &summarize(error)));
        // Ignore other errors of this write, because they would hide the event's error.
        if let Err(fenced @ FollowError::Fenced) = checkpoint.record(message, Some(event), skip_to).await {
            return Err(fenced.into());
        }
        // If the hook has kept its `Failure`, the error is still shared, so only its text can be returned.
        let error = Arc::try_unwrap(cause).unwrap_or_else(|error| describe(&**error).into());
        let fault = Fault::new(fault.stage, error);
        Err(End::Recorded(end.unwrap_or_else(|| fault.into_error(name))))
    }

    fn got_on(&mut self) {
        self.leadership.progress();
        self.leadership
            .set_problem((self.skips >= SKIPS_AS_PROBLEM).then_some(WorkProblem::SkippingEvents));
        self.streak = Streak::default();
    }
}
