//! The task of a replica: it reads the notes, stops the streams that others claim, and writes its own note.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    select,
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{board::Board, note::STREAMS_MAX, state::ReplicaState, view::View};
use crate::{
    lock::{Backend, LockError, NOTE_LIFE},
    support::{backoff::backoff, last_logged::LastLogged, log::log, mutex::lock, telemetry::ELECTION},
};

/// The interval at which a replica reads the notes, if it needs them. It writes its own note at most this often.
const TICK: Duration = Duration::from_secs(1);
/// The delay before the first note, so that the note lists all streams that start together. Also the minimum time between two reads.
const GATHER: Duration = Duration::from_millis(50);
/// The time between two moves. Simultaneous hand-overs would queue up in the store, and leave their streams without a leader meanwhile.
const PACE: Duration = Duration::from_millis(25);
const WARN_AGAIN: Duration = Duration::from_secs(3600);

/// Shared by a replica and its task.
pub(super) struct Exchange {
    pub(super) store: Arc<dyn Backend>,
    pub(super) state: Mutex<ReplicaState>,
    /// Notifies of each new view. Never send while `state` is locked.
    pub(super) views: watch::Sender<()>,
    pub(super) left: CancellationToken,
}

impl Exchange {
    pub(super) fn new(store: Arc<dyn Backend>, state: ReplicaState) -> Self {
        Self {
            store,
            state: Mutex::new(state),
            views: watch::Sender::default(),
            left: CancellationToken::new(),
        }
    }

    /// Runs until the replica has left, and its note says so.
    pub(super) async fn run(&self) {
        let mut board = Board::new(self.store.clone());
        self.left.run_until_cancelled(self.exchange(&mut board)).await;
        let final_note = lock(&self.state).identity.clone();
        // If this write fails, the note soon expires anyway.
        if board.is_shown() && board.write(&final_note).await.is_ok() {
            // Wait until the others have read our note. Otherwise, replicas that leave together all pick the same standby.
            sleep(GATHER * 2).await;
        }
    }

    async fn exchange(&self, board: &mut Board) {
        let mut changes = self.store.note_changes();
        let (mut next_tick, mut next_move) = (Instant::now(), Instant::now());
        let (mut failures, mut logged) = (0, LastLogged::default());
        // Look for a crashed predecessor until this time. If it crashed just before we started, its note has expired by then.
        let mut inherit_until = Some(Instant::now() + NOTE_LIFE * 2);
        loop {
            sleep(GATHER).await;
            let mut result = self.read(board).await;
            self.show(board);
            self.obey_claims(&mut next_move);
            let is_tick = Instant::now() >= next_tick;
            if is_tick {
                next_tick = Instant::now() + TICK - GATHER;
                if result.is_ok() {
                    result = self.write_note(board, &mut inherit_until).await;
                }
            }
            if is_tick && result.is_ok() {
                failures = 0;
            }
            if let Err(error) = result {
                failures += 1;
                let is_refused = matches!(error, LockError::ActionRequired(_));
                next_tick = Instant::now() + backoff(TICK, TICK * if is_refused { 60 } else { 4 }, failures);
                // Only a leader logs the store's refusal at once. A standby's election probably has the same error, and explains it better.
                let is_news = failures >= 3
                    || board.is_full()
                    || (is_refused && !lock(&self.state).full_note().leads.is_empty());
                if is_news && logged.is_due((), WARN_AGAIN) {
                    self.log(&error);
                }
            }
            select! {
                biased;
                () = sleep_until(next_tick) => {}
                Ok(()) = changes.changed() => {}
            }
        }
    }

    async fn read(&self, board: &mut Board) -> Result<(), LockError> {
        if board.is_shown() {
            return board.read().await;
        }
        let (own, spreads) = {
            let state = lock(&self.state);
            (state.full_note(), state.settled_at.is_some())
        };
        board.read_if_needed(&own, spreads).await
    }

    fn show(&self, board: &Board) {
        let live = board.live();
        if lock(&self.state).view.notes() != live {
            let view = Arc::new(View::new(live));
            lock(&self.state).view = view;
            self.views.send_replace(());
        }
    }

    fn obey_claims(&self, next_move: &mut Instant) {
        let now = Instant::now();
        for (stream, stop) in lock(&self.state).due_to_move(now) {
            let due = now.max(*next_move);
            *next_move = due + PACE;
            tokio::spawn(async move {
                sleep_until(due).await;
                log!(info, target: ELECTION, %stream, "stopping {stream}, because it is being moved or paused");
                stop();
            });
        }
    }

    async fn write_note(
        &self,
        board: &mut Board,
        inherit_until: &mut Option<Instant>,
    ) -> Result<(), LockError> {
        let note = {
            let (state, now) = (&mut *lock(&self.state), Instant::now());
            let Some(settled_at) = state.settled_at else {
                return Ok(());
            };
            let mut note = state.note();
            if note.leads.len() + note.stands_by.len() > STREAMS_MAX {
                return Err(LockError::ActionRequired(format!(
                    "a replica can spread at most {STREAMS_MAX} streams"
                )));
            }
            if let Some(stream) = state.stream_of_namesake(now) {
                let name = &note.name;
                log!(
                    warn, target: ELECTION, %stream,
                    "another process named {name:?} competes for {stream}. Both count as one replica, so no streams are spread between \
                     them. If they run on different machines, give each machine its own host name or POD_NAME"
                );
            }
            // Back off after a predecessor's crash, so that a replica in a crash loop does not claim its share at each restart.
            if inherit_until.is_some_and(|until| now < until)
                && let Some(predecessor) = board.crashed_predecessor(&note)
            {
                *inherit_until = None;
                state.claims.fail(predecessor.failures, now);
            }
            state
                .claims
                .update(&state.view, &mut note, now >= settled_at, now);
            note
        };
        board.write(&note).await
    }

    fn log(&self, error: &LockError) {
        if lock(&self.state).settled_at.is_some() {
            log!(warn, target: ELECTION, %error, "cannot spread streams. Leader election goes on without that");
        } else {
            // This is not a warning, because a Role that lists its Leases by name forbids reading the notes on purpose.
            log!(info, target: ELECTION, %error, "`pause` and `transfer` cannot stop this replica, because it cannot read their requests");
        }
    }
}
