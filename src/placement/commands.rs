//! Transfers, pauses and resumes a stream. A command claims the stream in a note of its own, and withdraws that when it ends.

use std::{sync::Arc, time::Duration};

use tokio::{
    select,
    time::{Instant, sleep, timeout},
};

use super::{
    board::{Board, CLAIM_CHECK},
    note::{Claim, Note, key},
    state::NOTICE,
    view::View,
};
use crate::lock::{
    FencingToken, InstanceId, LockError, LockService, LockState, StreamName, Ttl, pause_holder, pause_reason,
    replica_name,
};

/// How often to look at the lock.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Outside Kubernetes, a stream has no record between two leaders. So it is unknown only after this many looks.
const LOOKS: usize = 8;
/// How often a single request is tried, if it gets no answer.
const TRIES: usize = 3;
/// The time limit for each request that cleans up.
const CLEAN_UP: Duration = Duration::from_secs(5);

/// One command for one stream.
pub(crate) struct Command {
    locks: Arc<dyn LockService>,
    stream: StreamName,
    board: Board,
    note: Note,
    /// The last leader that was asked to stop, and since when.
    asked: Option<(String, Instant)>,
    /// Whether the lock was seen free since then.
    has_stopped: bool,
    /// The last error that may pass.
    problem: Option<LockError>,
}

impl Command {
    /// Fails if the stream is unknown. `user` is who gives the command.
    pub(crate) async fn new(
        locks: Arc<dyn LockService>,
        stream: StreamName,
        user: &str,
    ) -> Result<Self, LockError> {
        let store = locks
            .notes()
            .ok_or_else(|| refusal("this lock service cannot pass messages between replicas".to_owned()))?;
        let mut board = Board::new(store.clone());
        for look in 1.. {
            let is_known = persist(|| store.0.has_stream(&stream)).await?;
            match board.read().await {
                Err(LockError::Unknown(_)) if look < TRIES => continue,
                read => read?,
            }
            if is_known || View::new(board.live()).standbys(stream.as_str()).is_some() {
                break;
            }
            if look == LOOKS {
                return Err(refusal(format!(
                    "there is no stream {stream:?}. `leasewarden status` lists the streams. Check the store, the namespace and the name prefix"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        let note = Note {
            id: InstanceId::unique(user)?.to_string(),
            name: user.to_owned(),
            ..Note::default()
        };
        Ok(Self {
            locks,
            stream,
            board,
            note,
            asked: None,
            has_stopped: false,
            problem: None,
        })
    }

    pub(crate) fn standbys(&self) -> Option<Vec<String>> {
        View::new(self.board.live()).standbys(self.stream.as_str())
    }

    /// Returns the new leader. Gives up when `stop` completes.
    pub(crate) async fn transfer(
        mut self,
        to: Option<&str>,
        stop: impl Future<Output = ()>,
    ) -> Result<LockState, LockError> {
        let moved = select! {
            biased;
            moved = self.move_to(to) => Some(moved),
            () = stop => None,
        };
        self.withdraw().await;
        if moved.is_none() && self.has_stopped {
            let stream = &self.stream;
            return Err(LockError::Unknown(format!(
                "the leader of {stream} has stopped, but no replica has taken over. Start one"
            )));
        }
        moved.unwrap_or_else(|| {
            Err(self.gave_up("has not moved. If its leader is already stopping, it will still move"))
        })
    }

    /// Stops one leadership at most. If the target does not get the lock then, another try would most likely stop healthy work in vain.
    async fn move_to(&mut self, to: Option<&str>) -> Result<LockState, LockError> {
        let (stream, key) = (self.stream.clone(), key(self.stream.as_str()));
        let leader = self.leader_to_move().await?;
        if to.is_some_and(|to| self.is_named(&leader, to)) {
            return Ok(leader);
        }
        let target = to.map(|to| self.target(to)).transpose()?;
        let next = loop {
            self.claim(&leader, target.as_ref().map(|target| target.id.clone()))
                .await?;
            sleep(POLL_INTERVAL).await;
            let read = self.board.read().await;
            let has_read = self.tolerate(read)?.is_some();
            let state = self.locks.lock_state(&stream).await;
            match self.tolerate(state)? {
                Some(Some(next)) if (&next.holder, next.token) != (&leader.holder, leader.token) => {
                    break next;
                }
                Some(None) => self.has_stopped = true,
                _ => {}
            }
            if let Some(target) = target.as_ref().filter(|_| has_read)
                && !self
                    .board
                    .live()
                    .iter()
                    .any(|note| note.id == target.id && note.has(key))
            {
                return Err(refusal(format!(
                    "{:?} no longer stands by for {stream}, so the transfer is withdrawn. Its log may say why. If {} has already begun to \
                     stop, any replica may lead next",
                    target.name, leader.holder
                )));
            }
        };
        self.refuse_if_paused(&next.holder)?;
        match target {
            Some(target) if target.name != replica_name(&next.holder) => Err(refusal(format!(
                "{:?} has not taken over {stream}, so {} leads it now. Look at the target's log before you try again",
                target.name, next.holder
            ))),
            _ => Ok(next),
        }
    }

    /// The present leader, if a claim can name it.
    async fn leader_to_move(&self) -> Result<LockState, LockError> {
        let (stream, mut looks) = (&self.stream, 1..LOOKS);
        loop {
            let leader = self.holder().await?;
            let leader = leader
                .ok_or_else(|| refusal(format!("nobody leads {stream}, so there is nothing to transfer")))?;
            self.refuse_if_paused(&leader.holder)?;
            if leader.token.is_some() {
                return Ok(leader);
            }
            // It may not have finished its acquisition.
            if looks.next().is_none() {
                return Err(refusal(format!(
                    "{} holds {stream} without a fencing token, so it is another tool, which does not stop on request. Stop it yourself",
                    leader.holder
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether `to` means the leader. For a moment after a move, its note may still say that it stands by.
    fn is_named(&self, leader: &LockState, to: &str) -> bool {
        let (view, key) = (View::new(self.board.live()), key(self.stream.as_str()));
        let name = replica_name(&leader.holder);
        let is_leading = |note: &Note| note.leads.get(&key).copied() == leader.token.map(FencingToken::get);
        let may_lead = |note: &Note| {
            note.name == name
                && note.has(key)
                && (is_leading(note) || !view.notes().iter().any(|other| is_leading(other)))
        };
        [&leader.holder, name].contains(&to) || view.note(to).is_some_and(may_lead)
    }

    /// The one standby with this name or id.
    fn target(&self, to: &str) -> Result<Arc<Note>, LockError> {
        let (stream, mut standbys) = (&self.stream, self.board.live());
        let key = key(stream.as_str());
        standbys.retain(|note| note.stands_by.contains(&key));
        let named: Vec<_> = standbys
            .iter()
            .filter(|note| note.name == to || note.id == to)
            .collect();
        Err(refusal(match named[..] {
            [target] => return Ok(Arc::clone(target)),
            [] if standbys.is_empty() => format!(
                "{to:?} is no standby of {stream}, which has none that can be chosen. Only replicas with spreading switched on can be"
            ),
            [] => format!(
                "{to:?} is no standby of {stream}. Choose one of {}",
                list(standbys.iter().map(|note| &note.name))
            ),
            _ => format!(
                "several standbys of {stream} are named {to:?}. Choose one of {}",
                list(named.iter().map(|note| &note.id))
            ),
        }))
    }

    /// Succeeds when nobody can lead any more. Gives up when `stop` completes, and then leaves no pause behind.
    pub(crate) async fn pause(
        mut self,
        reason: &str,
        length: Ttl,
        stop: impl Future<Output = ()>,
    ) -> Result<(), LockError> {
        let holder = pause_holder(reason, &self.note.name)?;
        let before = self.holder().await?;
        let was_paused = before.is_some_and(|before| before.holder == holder.as_str());
        let paused = select! {
            biased;
            paused = self.hold(&holder, length) => Some(paused),
            () = stop => None,
        };
        self.withdraw().await;
        if !matches!(paused, Some(Ok(()))) && !was_paused {
            // A request without a reply may have been applied.
            let released = timeout(CLEAN_UP, self.locks.release(&self.stream, &holder)).await;
            if paused.is_none() && !matches!(released, Ok(Ok(()))) {
                return Err(self.gave_up("may be paused or not. `leasewarden status` shows which"));
            }
        }
        paused.unwrap_or_else(|| {
            Err(self.gave_up(if was_paused {
                "is still paused"
            } else {
                "is not paused"
            }))
        })
    }

    async fn hold(&mut self, holder: &InstanceId, length: Ttl) -> Result<(), LockError> {
        let stream = self.stream.clone();
        loop {
            let leader = match self.locks.try_acquire(&stream, holder, length).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_definite() => self.locks.lock_state(&stream).await,
                Err(error) => Err(error),
            };
            match self.tolerate(leader)?.flatten() {
                Some(leader) => {
                    self.refuse_if_paused(&leader.holder)?;
                    self.claim(&leader, Some(self.note.id.clone())).await?;
                    let _ = timeout(POLL_INTERVAL * 4, self.locks.changed(&stream, holder, false)).await;
                }
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Ends a pause, but never a leadership. Returns whether the stream was paused.
    pub(crate) async fn resume(self) -> Result<bool, LockError> {
        let state = self.holder().await?;
        let Some(pause) = state.filter(|state| pause_reason(&state.holder).is_some()) else {
            return Ok(false);
        };
        let holder = InstanceId::new(pause.holder)?;
        persist(|| self.locks.release(&self.stream, &holder)).await?;
        Ok(true)
    }

    async fn holder(&self) -> Result<Option<LockState>, LockError> {
        persist(|| self.locks.lock_state(&self.stream)).await
    }

    /// Asks `leader` to stop. Call it again and again, so that the note keeps counting.
    async fn claim(&mut self, leader: &LockState, to: Option<String>) -> Result<(), LockError> {
        self.asked.take_if(|(asked, _)| *asked != leader.holder);
        self.asked
            .get_or_insert_with(|| (leader.holder.clone(), Instant::now()));
        // A holder without a token is another tool, or has not finished its acquisition.
        let claim = leader.token.map(|token| Claim {
            stream: key(self.stream.as_str()),
            token: token.get(),
            to,
        });
        self.note.claims = Vec::from_iter(claim);
        let written = self.board.write(&self.note).await;
        self.tolerate(written).map(drop)
    }

    /// If this fails, the note soon stops counting by itself.
    async fn withdraw(&mut self) {
        self.note.claims.clear();
        let _ = timeout(CLEAN_UP, self.board.write(&self.note)).await;
    }

    /// Returns `None` for an error that may pass.
    fn tolerate<T>(&mut self, answer: Result<T, LockError>) -> Result<Option<T>, LockError> {
        self.problem = answer.as_ref().err().cloned();
        match answer {
            Err(LockError::Unknown(_)) => Ok(None),
            answer => answer.map(Some),
        }
    }

    fn refuse_if_paused(&self, holder: &str) -> Result<(), LockError> {
        pause_reason(holder).map_or(Ok(()), |reason| {
            Err(refusal(format!(
                "{} is paused: {reason}. Resume it first",
                self.stream
            )))
        })
    }

    fn gave_up(&self, result: &str) -> LockError {
        let why = match (&self.problem, &self.asked) {
            (Some(problem), _) => problem.to_string(),
            (None, Some((leader, since))) if since.elapsed() > CLAIM_CHECK + NOTICE * 2 => format!(
                "{leader} has not handed over. It may still be finishing its work. Or it does not listen, like earlier releases, other \
                 tools, and programs that call `lead` without a coordinator"
            ),
            _ => "The request was withdrawn early. A hand-over takes a few seconds".to_owned(),
        };
        LockError::Unknown(format!("{} {result}. {why}", self.stream))
    }
}

async fn persist<T, F: Future<Output = Result<T, LockError>>>(
    request: impl Fn() -> F,
) -> Result<T, LockError> {
    for _ in 1..TRIES {
        match request().await {
            Err(LockError::Unknown(_)) => sleep(POLL_INTERVAL).await,
            answer => return answer,
        }
    }
    request().await
}

fn list<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names
        .map(|name| format!("{name:?}"))
        .collect::<Vec<_>>()
        .join(", ")
}

fn refusal(text: String) -> LockError {
    LockError::ActionRequired(text)
}
