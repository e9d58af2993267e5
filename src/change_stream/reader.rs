//! Reads the events after a position: whole, in order, and each once.
//!
//! If the server fails on one event, it fails the whole batch, and does not name the event. The reader then continues in *windows*: it runs
//! the user's stream on only the next few events. A window doubles after each success, and shrinks after each failure. An event is blamed
//! only if it fails alone in its window, and a cursor without events works.

use std::time::{Duration, Instant};

use super::{
    cursor::{Batch, Cursor, event},
    error::FollowError,
    event::{Event, Fragments, Joined},
    position::Position,
    source::{Source, Span},
};
use crate::{Leadership, stores::mongodb::error::code};

/// The server does not find the position, or the pipeline changes `_id`.
const CHANGE_STREAM_FATAL_ERROR: i32 = 280;
const LARGEST_WINDOW: u32 = 1 << 14;
/// The cursor is reopened if the position has not moved for this long. Even an idle primary writes to its oplog about every 10 seconds.
const LONGEST_STANDSTILL: Duration = Duration::from_secs(15);

/// How the next cursor finds its start.
#[derive(Clone, Copy, PartialEq)]
enum Resume {
    ByToken,
    /// The event at the position no longer passes the pipeline, or the server fails on it.
    ByTime,
    /// The position is inside a split event, which the checkpoints of commit 4b267a7e allow.
    BeforeFragments,
}

struct Window {
    last: Event,
    size: u32,
}

/// A position at which the stream was quiet.
struct Standstill {
    position: Position,
    since: Instant,
    limit: Duration,
}

pub(super) struct Reader<'a> {
    pub(super) source: Source,
    /// Each step of a search is reported as progress. If the watchdog ended the search, the next leader would have to start it again.
    leadership: &'a Leadership,
    /// All events up to here have been returned.
    position: Position,
    /// The position at which the last cursor was opened.
    opened_at: Position,
    resume: Resume,
    cursor: Option<Cursor>,
    fragments: Fragments,
    window: Option<Window>,
    standstill: Option<Standstill>,
    /// The position after a drop or a rename. Once this is set, the next read fails with `Invalidated`.
    invalidated: Option<Position>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(source: Source, leadership: &'a Leadership, position: Position) -> Self {
        Self {
            source,
            leadership,
            opened_at: position.clone(),
            position,
            resume: Resume::ByToken,
            cursor: None,
            fragments: Fragments::default(),
            window: None,
            standstill: None,
            invalidated: None,
        }
    }

    pub(super) fn position(&self) -> &Position {
        &self.position
    }

    /// The events that have arrived. Empty if none came for a second or so. An [unreadable](Event::unreadable) event comes alone, and
    /// comes again until you [skip](Self::skip) it.
    pub(super) async fn read(&mut self) -> Result<Vec<Event>, FollowError> {
        loop {
            if let Some(position) = &self.invalidated {
                let resume_token = position.token().clone();
                return Err(FollowError::Invalidated { resume_token });
            }
            if let Some(window) = self
                .window
                .take_if(|window| !window.last.position.is_after(&self.position))
            {
                self.cursor = None;
                self.leadership.progress();
                if window.size < LARGEST_WINDOW {
                    self.window = self.next_window(window.size * 2).await?;
                }
            }
            if self.cursor.is_none() && self.window.is_some() {
                // Open the cursor here, so that an error bypasses `recover`. No event can make the opening fail, so none may be blamed.
                self.cursor = Some(self.open().await?);
            }
            let events = match self.next_batch().await {
                Ok(batch) => self.take(&batch)?,
                Err(error) => self.recover(error).await?.map(|event| vec![event]),
            };
            if let Some(events) = events {
                if events.is_empty() {
                    self.leave_a_stale_server();
                }
                return Ok(events);
            }
        }
    }

    /// Drops the cursor if the position is stuck. A cursor stays on its server, even if that has stepped down and no longer replicates. A
    /// new cursor follows the read preference.
    fn leave_a_stale_server(&mut self) {
        match &mut self.standstill {
            Some(standstill) if standstill.position == self.position => {
                if standstill.since.elapsed() >= standstill.limit {
                    // Double the limit, so that a long search can finish. The position also stands still while a shard searches its oplog.
                    (standstill.since, standstill.limit) = (Instant::now(), standstill.limit * 2);
                    self.cursor = None;
                }
            }
            other => {
                *other = Some(Standstill {
                    position: self.position.clone(),
                    since: Instant::now(),
                    limit: LONGEST_STANDSTILL,
                });
            }
        }
    }

    pub(super) fn skip(&mut self, unreadable: &Event) {
        self.position = unreadable.position.clone();
        self.window = None;
    }

    async fn open(&mut self) -> Result<Cursor, FollowError> {
        (self.fragments, self.opened_at) = (Fragments::default(), self.position.clone());
        let last = self.window.as_ref().map(|window| &window.last.position);
        let span = match self.resume {
            Resume::ByToken => Span::After(&self.position),
            Resume::ByTime => Span::Between(&self.position, last),
            Resume::BeforeFragments => Span::From(self.position.time()),
        };
        self.source.events(span).await
    }

    async fn next_batch(&mut self) -> Result<Batch, FollowError> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => self.open().await?,
        };
        let batch = cursor.next(self.source.deadline).await?;
        self.cursor = (!batch.is_last()).then_some(cursor);
        Ok(batch)
    }

    /// Moves past a batch, and returns its new events, which are empty if the stream is quiet. `None` tells the caller to read on.
    fn take(&mut self, batch: &Batch) -> Result<Option<Vec<Event>>, FollowError> {
        let (mut events, raws) = (Vec::new(), batch.events()?);
        for raw in &raws {
            match self.fragments.add(raw).map_err(mongodb::error::Error::from)? {
                Joined::Whole(raw) => events.push(event(raw)?),
                Joined::Incomplete => {}
                Joined::Orphan => {
                    (self.resume, self.cursor) = (Resume::BeforeFragments, None);
                    return Ok(None);
                }
            }
        }
        events.retain(|event| event.position.is_after(&self.position));
        let invalidation = events.pop_if(|event| batch.is_last() && event.operation() == Some("invalidate"));
        if let Some(last) = events.last() {
            self.position = last.position.clone();
        }
        let end = invalidation.map_or_else(|| batch.end(), |event| Ok(event.position))?;
        let last = self.window.as_ref().map(|window| &window.last.position);
        match last.filter(|last| end.is_after(last)) {
            // Stop at the end of the window. The server has searched further, but has filtered out the events there.
            Some(last) => self.advance(last.clone()),
            None if batch.is_last() => self.invalidated = Some(end),
            None => self.advance(end),
        }
        let is_quiet = raws.is_empty() && !batch.is_first() && !batch.is_last() && self.window.is_none();
        Ok((is_quiet || !events.is_empty()).then_some(events))
    }

    fn advance(&mut self, position: Position) {
        if self.fragments.is_empty() && position.is_after(&self.position) {
            self.position = position;
        }
    }

    /// Switches to resuming by time, or to a smaller window. Returns the event on which the server fails, once that is known.
    async fn recover(&mut self, error: FollowError) -> Result<Option<Event>, FollowError> {
        let (code, cause) = match &error {
            FollowError::Mongo(cause) if !error.is_transient() => (code(cause), cause),
            _ => return Err(error),
        };
        self.leadership.progress();
        match (code, &self.window) {
            // The server refuses a token only at the next event that passes the pipeline. A quiet stream has a later position by then.
            (Some(CHANGE_STREAM_FATAL_ERROR), _) if self.position != self.opened_at => return Ok(None),
            (Some(CHANGE_STREAM_FATAL_ERROR), _)
                if self.resume == Resume::ByToken && self.position.is_event() =>
            {
                // Before resuming by time, check that this oplog has an event at that time. Otherwise the position is from another cluster.
                if !self.source.has_event_at(self.position.time()).await? {
                    return Err(FollowError::ForeignCheckpoint);
                }
            }
            (None | Some(CHANGE_STREAM_FATAL_ERROR), _) => return Err(error),
            // First resume by time, because the server may have failed on the event at the position, which is already handled.
            _ if self.resume != Resume::ByTime => {}
            (_, Some(Window { last, size: 1 })) => {
                self.source.probe().await?;
                let unreadable = Some(cause.clone());
                return Ok(Some(Event {
                    unreadable,
                    ..last.clone()
                }));
            }
            (_, window) => {
                let size = window.as_ref().map_or(1, |window| window.size.div_ceil(4));
                self.window = Some(self.next_window(size).await?.ok_or(error)?);
            }
        }
        self.resume = Resume::ByTime;
        Ok(None)
    }

    async fn next_window(&mut self, size: u32) -> Result<Option<Window>, FollowError> {
        let span = Span::Between(&self.position, None);
        let mut stubs = self.source.stubs(span, size).await?;
        let size = stubs.len().try_into().unwrap_or(size);
        Ok(stubs.pop().map(|last| Window { last, size }))
    }
}
