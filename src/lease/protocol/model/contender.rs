//! One call of `lead`, from its first request to its release.
//!
//! The request loop mirrors `LeaseLockService::run_steps`, one step at a time, and calls the same production code for each step.
//! `docs/dev/proof.md` lists the branches that it lacks. After an answer, a contender acts as `election::Instance` does.

use super::{
    bounds::{Bounds, Candidate},
    rules::Rule,
    search::Part,
    server::{Reply, Request},
    world::{NO_REVIVAL, PROOF, Stop, World, new_known, ttl},
};
use crate::{
    lease::protocol::{instance::InstanceState, known::Step, time::micro_time, wire::Lease, write},
    lock::{FencingToken, Grant, InstanceId, LockError, Moment, NotHeld, Operation},
};

/// The next action of a contender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    Acquire,
    Renew,
    /// Renew with a TTL of 1 s.
    Shorten,
    /// Stop acting, and renew with the report of a minimum hold.
    Hold,
    /// Give up: drop the call or the leadership, and release.
    Leave,
}

#[derive(Debug, Clone)]
pub(super) struct Contender {
    pub(super) process: usize,
    pub(super) own: InstanceState,
    pub(super) call: Option<Call>,
    pub(super) guard: Option<Guard>,
    /// Whether the contender has given up, so that its only remaining action is the release.
    pub(super) leaving: bool,
    /// How many writes the contender may still send.
    pub(super) writes: u8,
    releases: bool,
    holds: bool,
    /// How often the contender has released. `left` has the writer ids of these releases.
    lives: u8,
    pub(super) left: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    operation: Operation,
    is_fresh: bool,
}

/// The leadership, as a program sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Guard {
    pub(super) until: Moment,
    token: Option<FencingToken>,
    pub(super) ended: bool,
}

impl Contender {
    pub(super) fn new(number: usize, candidate: &Candidate, bounds: &Bounds) -> Self {
        let name = if bounds.one_id {
            "shared"
        } else {
            ["A", "B", "C", "D"][number]
        };
        let same_writer = bounds.off == Some(Rule::WriterTellsProcessesApart);
        let writer = if same_writer {
            "shared".to_owned()
        } else {
            format!("{number}-0")
        };
        Self {
            process: candidate.process,
            own: InstanceState::new(InstanceId::new(name).unwrap(), writer),
            call: None,
            guard: None,
            leaving: false,
            writes: candidate.writes,
            releases: candidate.releases,
            holds: bounds.holds && number == 0,
            lives: 0,
            left: Vec::new(),
        }
    }

    pub(super) fn is_valid(&self, now: Moment) -> bool {
        self.guard.is_some_and(|guard| !guard.ended && now < guard.until)
    }

    pub(super) fn token(&self) -> Option<FencingToken> {
        self.guard.and_then(|guard| guard.token)
    }

    pub(super) fn intents(&self, valid: bool, raw: bool, faults: u8) -> Vec<Intent> {
        use Intent::{Acquire, Hold, Leave, Renew, Shorten};
        let mut intents = match (&self.call, &self.guard) {
            (Some(_), _) => vec![],
            _ if self.leaving || self.writes == 0 => vec![],
            (None, None) => vec![Acquire],
            (None, Some(_)) if raw && valid => vec![Renew, Shorten],
            (None, Some(_)) if raw => vec![Acquire, Renew],
            (None, Some(_)) if self.holds && valid => vec![Renew, Hold],
            (None, Some(_)) if valid => vec![Renew],
            (None, Some(_)) => vec![],
        };
        // Dropping a call is a fault, because what it has sent may still arrive. A contender that has sent no write has nothing
        // to give up.
        let may_drop = self.call.is_none() || (faults > 0 && !self.leaving);
        let may_leave =
            may_drop && (self.leaving || (self.releases && !self.own.is_forgettable(Moment::ORIGIN, 0)));
        if may_leave {
            intents.push(Leave);
        }
        intents
    }
}

impl World {
    pub(super) fn ask(&mut self, n: usize, intent: Intent) -> Result<(), Stop> {
        let releases = !self.is_off(Rule::DropReleases);
        let what = match intent {
            Intent::Acquire => "asks for the lock",
            Intent::Renew => "renews",
            Intent::Shorten => "renews with a TTL of 1 s",
            Intent::Hold => "begins a minimum hold",
            Intent::Leave if releases => "gives up and begins the release",
            Intent::Leave => "gives up without a release",
        };
        self.trace(|| format!("{} {what}", self.name(n)));
        let operation = match intent {
            Intent::Acquire => Operation::Acquire,
            Intent::Renew | Intent::Shorten | Intent::Hold => Operation::Renew,
            Intent::Leave => Operation::Release,
        };
        if intent == Intent::Leave {
            self.faults -= u8::from(self.contenders[n].call.is_some());
            self.end_call(n);
            if !releases {
                self.contenders[n].guard = None;
                self.left(n);
                return Ok(());
            }
        }
        if self.bounds.holds {
            self.set_hints(n, intent);
        }
        if operation == Operation::Release {
            let process = self.contenders[n].process;
            self.known[process].releasing(&self.contenders[n].own);
        }
        let keeps_grant = self.is_off(Rule::GrantEndsBeforeRelease);
        let keeps_guard = self.is_off(Rule::ReleaseAfterWork);
        let contender = &mut *self.contenders[n];
        let before = contender.own.grant.clone();
        contender.own.begin(
            operation,
            Some(ttl(if intent == Intent::Shorten { 1 } else { 3 })),
        );
        if intent == Intent::Leave {
            contender.leaving = true;
            if !keeps_guard {
                contender.guard = contender.guard.map(|guard| Guard { ended: true, ..guard });
            }
            if keeps_grant {
                contender.own.grant = before;
            }
        }
        contender.call = Some(Call {
            operation,
            is_fresh: false,
        });
        self.step(n)
    }

    /// The next step of a call.
    fn step(&mut self, n: usize) -> Result<(), Stop> {
        self.break_before_deciding(n);
        let contender = &self.contenders[n];
        let (now, wall) = (self.now(contender.process), self.wall(contender.process));
        let Some(Call { operation, is_fresh }) = contender.call else {
            return Ok(());
        };
        let known = &self.known[contender.process];
        match known.decide(now, wall, &contender.own, operation, is_fresh) {
            Step::Read => self.send(n, Request::Get),
            Step::Create => {
                self.trace(|| format!("{} creates a free Lease", self.name(n)));
                let lease = write::free("orders", "ns", known.stream(), wall);
                self.send(n, Request::Create(Part::new(lease)))
            }
            Step::Write(mut write) => {
                self.trace(|| {
                    format!(
                        "{} sends a write based on version {}",
                        self.name(n),
                        write.body.version()
                    )
                });
                let one_renew_time = self.is_off(Rule::OwnRenewTime);
                let no_limit = self.is_off(Rule::LateRenewalGrantsNothing);
                let no_shorter = self.is_off(Rule::ShorterTtlCountsAtOnce);
                let raw = self.bounds.raw;
                let contender = &mut *self.contenders[n];
                if operation != Operation::Release {
                    contender.writes = contender.writes.checked_sub(1).ok_or(Stop::OutOfBounds)?;
                }
                if one_renew_time {
                    write.body.spec.renew_time = micro_time(wall);
                }
                if no_limit {
                    write.confirm_by = Moment::NEVER;
                }
                let before = contender.own.grant.clone();
                contender.own.sending(write.clone());
                if no_shorter {
                    contender.own.grant = before;
                }
                // A program that calls the lock service itself must apply a shorter TTL as soon as it calls.
                if raw
                    && let Some(guard) = &mut contender.guard
                    && let Some(grant) = &contender.own.grant
                {
                    guard.until = guard.until.min(grant.valid_until);
                }
                let mut body = write.body;
                if self.is_off(Rule::WriteNamesVersion) {
                    body.metadata.resource_version = None;
                }
                if self.is_off(Rule::WriteNamesUid) {
                    body.metadata.uid = None;
                }
                self.send(n, Request::Put(Part::new(body)))
            }
            Step::Done(answer) => self.answered(n, answer),
        }
    }

    /// Alters the input of `Known::decide` to simulate a rule that is switched off.
    fn break_before_deciding(&mut self, n: usize) {
        let is_release = self.contenders[n]
            .call
            .is_some_and(|call| call.operation == Operation::Release);
        if is_release && self.is_off(Rule::ReleaseWritesOverUnanswered) {
            self.contenders[n].own.unconfirmed = None;
        }
        let known = &self.known[self.contenders[n].process];
        if self.is_off(Rule::ReplacementNamesToken) && self.contenders[n].own.replaces.is_some() {
            self.contenders[n].own.replaces = known.lease.as_ref().and_then(Lease::shown_token);
        }
        let version = known.version();
        let mut seen = self.server.history.iter();
        if self.is_off(Rule::ConfirmedByRenewTime)
            && let Some(seen) = seen.find(|seen| seen.version() == version)
            && let Some(write) = &mut self.contenders[n].own.unconfirmed
        {
            write.body.spec.renew_time.clone_from(&seen.spec.renew_time);
        }
    }

    pub(super) fn deliver(&mut self, at: usize) -> Result<(), Stop> {
        let message = self.messages.remove(at);
        let n = message.from;
        let process = self.contenders[n].process;
        // The first reply wins, so the call no longer waits for its other attempts.
        self.messages
            .iter_mut()
            .filter(|other| other.from == n)
            .for_each(|other| other.awaited = false);
        let now = self.now(process);
        let known_before = if self.is_off(Rule::LateNotFoundIsIgnored) {
            self.known[process].version()
        } else {
            message.version
        };
        let is_fresh = match message.reply.clone() {
            Some(Reply::Lease(lease, date)) => {
                self.learn(process, &lease, Some(date));
                true
            }
            Some(Reply::Missing) if self.known[process].learn_missing(now, known_before) => true,
            _ if self.is_off(Rule::ConflictCausesRead) => {
                return self.answered(n, Err(LockError::NotHeld(NotHeld::Released)));
            }
            _ => {
                self.known[process].mark_stale();
                false
            }
        };
        self.forget_deleted(process);
        if let Some(call) = &mut self.contenders[n].call {
            call.is_fresh = is_fresh;
        }
        self.step(n)
    }

    /// Drops a call. Its requests may still arrive.
    pub(super) fn end_call(&mut self, n: usize) {
        self.contenders[n].call = None;
        self.messages
            .iter_mut()
            .filter(|message| message.from == n)
            .for_each(|message| message.awaited = false);
    }

    fn answered(&mut self, n: usize, answer: Result<Option<Grant>, LockError>) -> Result<(), Stop> {
        self.contenders[n].call = None;
        self.contenders[n].own.end(&answer);
        let now = self.now(self.contenders[n].process);
        match answer {
            Ok(Some(grant)) => self.granted(n, now, grant),
            Ok(None) => {
                self.reached.push("a release");
                self.trace(|| format!("{} has released the lock", self.name(n)));
                self.left(n);
                Ok(())
            }
            Err(error) if error.is_definite() => {
                self.trace(|| format!("{} is told: {}", self.name(n), brief(&error)));
                let contender = &mut *self.contenders[n];
                let was_valid = contender.is_valid(now);
                if let Some(guard) = &mut contender.guard {
                    guard.ended = true;
                }
                if was_valid && self.hidden.is_empty() && !self.bounds.one_id {
                    return Err(Stop::Broken(PROOF));
                }
                Ok(())
            }
            Err(_) => Ok(()),
        }
    }

    fn granted(&mut self, n: usize, now: Moment, mut grant: Grant) -> Result<(), Stop> {
        let ttl = self.contenders[n].own.ttl;
        if self.is_off(Rule::DeadlineFromFirstSend) {
            grant = Grant::new(now, ttl, grant.token);
        }
        if self.is_off(Rule::HolderStopsEarly) {
            grant.valid_until = grant.sent + ttl.as_duration();
        }
        let until = grant.valid_until.since_origin().as_millis() - 1_000_000;
        let token = grant.token.map_or(0, FencingToken::get);
        self.trace(|| {
            format!(
                "{} holds the lock with token {token} until its clock shows {until} ms",
                self.name(n)
            )
        });
        let others = self
            .contenders
            .iter()
            .enumerate()
            .any(|(other, c)| other != n && c.guard.is_some());
        // A crash leaves no guard behind.
        let follows_crash = self.bounds.crashes && n != 0;
        if others || follows_crash {
            self.reached.push("a second leader");
        }
        let raw = self.bounds.raw;
        let contender = &mut *self.contenders[n];
        contender.own.grant = Some(grant.clone());
        let new = Guard {
            until: grant.valid_until,
            token: grant.token,
            ended: false,
        };
        match contender.guard {
            Some(guard) if contender.is_valid(now) => {
                contender.guard = Some(Guard {
                    token: guard.token,
                    ..new
                });
            }
            // `lead` never resumes a leadership. A program that calls the lock service itself must get a new token.
            Some(_) if !raw => {}
            Some(guard) if new.token <= guard.token => return Err(Stop::Broken(NO_REVIVAL)),
            _ => contender.guard = Some(new),
        }
        Ok(())
    }

    /// A release was answered. The next call of `lead` has another id.
    fn left(&mut self, n: usize) {
        let raw = self.bounds.raw;
        let contender = &mut *self.contenders[n];
        let process = contender.process;
        contender.left.push(contender.own.writer.clone());
        contender.lives += 1;
        let times = contender.lives;
        contender.leaving = false;
        contender.call = None;
        let id = contender.own.id.clone();
        let mut next = id.clone();
        if !raw {
            contender.guard = None;
            let name = id.as_str().chars().next().unwrap_or_default();
            next = InstanceId::new(format!("{name}{}", times + 1)).unwrap();
        }
        contender.own = InstanceState::new(next, format!("{n}-{times}"));
        self.known[process].stopped(&id);
        // `LeaseLockService::forget` evicts the state, and `RecentLeases` may bring it back. The first process always gets it back here.
        let now = self.now(process);
        let mut others = self.contenders.iter().filter(|other| other.process == process);
        if process != 0
            && others.all(|other| other.own.is_forgettable(Moment::ORIGIN, 0) && other.call.is_none())
            && self.known[process].is_forgettable(now)
        {
            self.known[process] = new_known();
        }
    }

    /// The name of a contender in the log.
    pub(super) fn name(&self, n: usize) -> String {
        if self.bounds.one_id {
            format!("process {}", n + 1)
        } else {
            self.contenders[n].own.id.to_string()
        }
    }

    /// The names of all contenders in a process.
    pub(super) fn names(&self, process: usize) -> String {
        let all = (0..self.contenders.len()).filter(|&n| self.contenders[n].process == process);
        all.map(|n| self.name(n)).collect::<Vec<_>>().join(" and ")
    }
}

fn brief(error: &LockError) -> String {
    match error {
        LockError::Held { holder, .. } => format!("held by {holder}"),
        error => error.to_string(),
    }
}
