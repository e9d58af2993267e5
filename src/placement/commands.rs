//! Transfers, pauses and resumes a stream. A command asks the leader to stop by writing a claim in its own note, and withdraws it at the end.

mod pause;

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
    Backend, FencingToken, Holder, InstanceId, LastError, LockError, LockService, LockState, StreamName,
    backend_of, replica_name,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For how many polls a transfer waits for a holder's token, and for a standby before it warns.
const LOOKS: usize = 8;
/// The maximum number of attempts for a request that gets no answer.
const TRIES: usize = 3;
/// The timeout of each clean-up request.
const CLEAN_UP: Duration = Duration::from_secs(5);

pub(crate) struct Command {
    locks: Arc<dyn LockService>,
    stream: StreamName,
    store: Arc<dyn Backend>,
    board: Board,
    note: Note,
    /// The last leader that was asked to stop, and since when.
    asked: Option<(String, Instant)>,
    /// Whether the lock was seen free after the leader was asked to stop.
    has_stopped: bool,
    /// Whether the stream was seen paused. A command that fails must not end that pause.
    has_met_pause: bool,
    /// The last transient error.
    problem: LastError,
    answered: Instant,
}

impl Command {
    /// Fails if the stream is unknown. `user` names the person or program that gives the command.
    pub(crate) async fn new(
        locks: Arc<dyn LockService>,
        stream: StreamName,
        user: &str,
    ) -> Result<Self, LockError> {
        let command = Self::for_any_stream(locks, stream, user).await?;
        if command.is_known().await? {
            Ok(command)
        } else {
            Err(command.unknown_stream())
        }
    }

    pub(crate) async fn for_any_stream(
        locks: Arc<dyn LockService>,
        stream: StreamName,
        user: &str,
    ) -> Result<Self, LockError> {
        let store = backend_of(&*locks)
            .ok_or_else(|| refusal("this lock service cannot pass messages between replicas".to_owned()))?;
        let note = Note {
            id: InstanceId::unique(user)?.to_string(),
            name: user.to_owned(),
            ..Note::default()
        };
        let mut command = Self {
            locks,
            stream,
            board: Board::new(store.clone()),
            store,
            note,
            asked: None,
            has_stopped: false,
            has_met_pause: false,
            problem: LastError::default(),
            answered: Instant::now(),
        };
        command.read_notes().await?;
        Ok(command)
    }

    /// Whether the store has a trace of the stream, or the note of a replica that spreads lists the stream.
    pub(crate) async fn is_known(&self) -> Result<bool, LockError> {
        Ok(persist(|| self.store.has_stream(&self.stream)).await? || self.standbys().is_some())
    }

    pub(crate) fn unknown_stream(&self) -> LockError {
        refusal(format!(
            "there is no stream {:?}. `leasewarden status` lists the streams. Check the store, the namespace, the name prefix and \
             --exact-name",
            self.stream
        ))
    }

    async fn read_notes(&mut self) -> Result<(), LockError> {
        for _ in 1..TRIES {
            match self.board.read().await {
                Err(LockError::Unknown(_)) => {}
                read => return read,
            }
        }
        self.board.read().await
    }

    pub(crate) fn standbys(&self) -> Option<Vec<String>> {
        View::new(self.board.live()).standbys(self.stream.as_str())
    }

    /// Moves the stream, and returns the new leader. Gives up when `stop` completes. Calls `warn` if no other replica takes over soon.
    /// The command cannot tell in advance that there is no standby, because a standby is listed in a note only if it uses spreading.
    pub(crate) async fn transfer(
        mut self,
        to: Option<&str>,
        stop: impl Future<Output = ()>,
        warn: impl Fn(String),
    ) -> Result<LockState, LockError> {
        let moved = select! {
            biased;
            moved = self.move_to(to, warn) => Some(moved),
            () = stop => None,
        };
        self.withdraw().await;
        if moved.is_none() && self.has_stopped {
            let stream = &self.stream;
            return Err(LockError::Unknown(format!(
                "the leader of {stream} has stopped, but no replica has taken over, so the lock is free. That is normal after a job or a \
                 plain lock. If {stream} is a service, the logs of its replicas say why they wait. If none runs, start one"
            )));
        }
        moved.unwrap_or_else(|| {
            Err(self.gave_up("has not moved. If its leader is already stopping, it will still move"))
        })
    }

    /// Asks the leader to stop only once. If the target does not get the lock, a retry would probably interrupt the work and fail again.
    async fn move_to(&mut self, to: Option<&str>, warn: impl Fn(String)) -> Result<LockState, LockError> {
        let (stream, key) = (self.stream.clone(), key(self.stream.as_str()));
        let leader = self.leader_to_move().await?;
        if to.is_some_and(|to| self.is_named(&leader, to)) {
            return Ok(leader);
        }
        let target = to.map(|to| self.target(to)).transpose()?;
        let mut free_looks = 0;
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
                Some(None) => {
                    self.has_stopped = true;
                    free_looks += 1;
                    if free_looks == LOOKS {
                        warn(format!(
                            "nobody leads {stream} now, and it may have no standby. Waiting for one"
                        ));
                    }
                }
                // If the leader was a job that has finished meanwhile, it keeps the lock for its minimum hold.
                Some(Some(_)) if self.is_minimum_hold(&leader).await? => return Err(self.only_hold_is_left()),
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
        let replica = replica_name(&next.holder);
        match target {
            Some(target) if target.name != replica => Err(refusal(format!(
                "{:?} has not taken over {stream}, so {} leads it now. Look at the target's log before you try again",
                target.name, next.holder
            ))),
            None if replica == replica_name(&leader.holder) => {
                warn(format!(
                    "{stream} is still on {replica}. Unless a second process there has taken over, it has no standby. To move it, start a replica elsewhere"
                ));
                Ok(next)
            }
            _ => Ok(next),
        }
    }

    /// Returns the current leader. Fails if there is none that a claim can stop.
    async fn leader_to_move(&self) -> Result<LockState, LockError> {
        let (stream, mut looks) = (&self.stream, 1..LOOKS);
        loop {
            let leader = self.holder().await?;
            let leader = leader
                .ok_or_else(|| refusal(format!("nobody leads {stream}, so there is nothing to transfer")))?;
            self.refuse_if_paused(&leader.holder)?;
            if persist(|| self.store.minimum_hold(stream)).await?.is_some() {
                return Err(self.only_hold_is_left());
            }
            if leader.token.is_some() {
                return Ok(leader);
            }
            // Poll again, because the holder may still be acquiring the lock, and get its token soon.
            if looks.next().is_none() {
                return Err(refusal(format!(
                    "{} holds {stream} without a fencing token, so it is another tool, which does not stop on request. Stop it yourself",
                    leader.holder
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether `holder` has ended its work, and keeps the lock only for its minimum hold. False if the store does not answer.
    async fn is_minimum_hold(&mut self, holder: &LockState) -> Result<bool, LockError> {
        let hold = self.store.minimum_hold(&self.stream).await;
        Ok(self
            .tolerate(hold)?
            .flatten()
            .is_some_and(|hold| hold.token == holder.token))
    }

    fn only_hold_is_left(&self) -> LockError {
        refusal(format!(
            "the work on {} has ended, and only its minimum hold is left, so there is nothing to transfer",
            self.stream
        ))
    }

    /// Whether `to` is the name or id of the leader. Just after a move, the leader's note may still list it as a standby.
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
                "{to:?} is no standby of {stream}, which has none that can be chosen. Only replicas with spreading switched on can be, and only for a service"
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

    async fn holder(&self) -> Result<Option<LockState>, LockError> {
        persist(|| self.locks.lock_state(&self.stream)).await
    }

    /// Asks `leader` to stop. Call this repeatedly, so that the note does not expire.
    async fn claim(&mut self, leader: &LockState, to: Option<String>) -> Result<(), LockError> {
        self.asked.take_if(|(asked, _)| *asked != leader.holder);
        self.asked
            .get_or_insert_with(|| (leader.holder.clone(), Instant::now()));
        // A claim needs the holder's token. A holder without one is another tool, or has not finished its acquisition.
        let claim = leader.token.map(|token| Claim {
            stream: key(self.stream.as_str()),
            token: token.get(),
            to,
        });
        self.note.claims = Vec::from_iter(claim);
        let written = self.board.write(&self.note).await;
        self.tolerate(written).map(drop)
    }

    /// Withdraws the claim. If the write fails, the note soon expires anyway.
    async fn withdraw(&mut self) {
        self.note.claims.clear();
        let _ = timeout(CLEAN_UP, self.board.write(&self.note)).await;
    }

    /// Turns a transient error into `None`, and records it for the message of a timeout.
    fn tolerate<T>(&mut self, answer: Result<T, LockError>) -> Result<Option<T>, LockError> {
        self.problem
            .record(answer.as_ref().err(), self.answered.elapsed());
        self.answered = Instant::now();
        match answer {
            Err(LockError::Unknown(_)) => Ok(None),
            answer => answer.map(Some),
        }
    }

    fn refuse_if_paused(&self, holder: &str) -> Result<(), LockError> {
        Holder::of(holder)
            .explain_pause(self.stream.as_str())
            .map_or(Ok(()), |text| Err(refusal(text)))
    }

    fn gave_up(&self, result: &str) -> LockError {
        let why = match (self.problem.get(), &self.asked) {
            (Some(problem), _) => problem.to_string(),
            (None, _) if self.answered.elapsed() > CLEAN_UP => "The store does not answer".to_owned(),
            (None, Some((leader, since))) if since.elapsed() > CLAIM_CHECK + NOTICE * 2 => format!(
                "{leader} has not handed over, and keeps the lock until its work ends. Long work needs a longer timeout. If the work hangs \
                 or ignores the request, restart the Pod or process {}. Some leaders never get the request: other tools, programs that \
                 call `lead` without a coordinator, and those whose Role lists Leases by name or lacks `list` and `watch`",
                replica_name(leader)
            ),
            _ => {
                "The request was withdrawn early. A hand-over takes a few seconds, so allow a longer timeout"
                    .to_owned()
            }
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
