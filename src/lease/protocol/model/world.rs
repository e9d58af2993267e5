//! The whole state of the simulation, and everything that can happen next.

use std::{
    cell::RefCell,
    fmt,
    rc::Rc,
    time::{Duration, SystemTime},
};

use super::{
    bounds::{Bounds, Clocks},
    contender::{Contender, Intent},
    crash::{CONTAINER, Crash},
    edits::{Edit, Hidden},
    rules::Rule,
    search::Part,
    server::{Reply, Request, Server, wall},
};
use crate::{
    lease::protocol::{known::Known, wire::Lease},
    lock::{Moment, StreamName, Ttl},
};

pub(super) const ONE_LEADER: &str = "at most one valid leadership at any time";
pub(super) const TOKENS: &str = "fencing tokens rise from leader to leader";
pub(super) const FREE: &str = "no lock stays held for a contender that released it or gave up";
pub(super) const PROOF: &str =
    "a leadership ends early only if its Lease was deleted or lost its annotations";
pub(super) const SOMEBODY: &str = "without further faults, somebody leads soon";
pub(super) const NO_REVIVAL: &str = "a leadership that has ended stays ended";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Pass(u64),
    Ask(usize, Intent),
    /// The server handles a request.
    Serve(usize),
    /// A request is sent once more.
    Hedge(usize),
    /// A reply arrives.
    Deliver(usize),
    /// A contender's call fails: no reply in time, or an error.
    Fail(usize),
    /// The watch delivers a version to a process.
    WatchEvent(usize, usize),
    Edit(Edit),
    /// The next step of the [`Crash`].
    Crash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The schedule exceeds the bounds, so the search ignores it.
    OutOfBounds,
    /// The schedule violates this property.
    Broken(&'static str),
}

/// A request on its way, or its reply.
#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) from: usize,
    pub(super) request: Request,
    pub(super) reply: Option<Reply>,
    /// The highest version that its sender knew when it sent the request.
    pub(super) version: u64,
    /// Whether its call still waits for the reply.
    pub(super) awaited: bool,
}

#[derive(Clone)]
pub(super) struct World {
    pub(super) bounds: Rc<Bounds>,
    pub(super) time: u64,
    pub(super) server: Part<Server>,
    pub(super) known: Vec<Part<Known>>,
    pub(super) contenders: Vec<Part<Contender>>,
    pub(super) messages: Vec<Part<Message>>,
    pub(super) faults: u8,
    pub(super) watch_events: u8,
    pub(super) edits: u8,
    pub(super) hidden: Vec<Hidden>,
    pub(super) crash: Option<Crash>,
    /// Describes all steps so far, for people to read. `None` during a search.
    pub(super) log: Option<RefCell<Vec<String>>>,
    pub(super) reached: Vec<&'static str>,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let left = (self.time, self.faults, self.watch_events, self.edits);
        let parts = (&self.server, &self.known, &self.contenders, &self.messages);
        write!(f, "{left:?}{parts:?}{:?}{:?}", self.hidden, self.crash)
    }
}

pub(super) fn ttl(seconds: u64) -> Ttl {
    Ttl::from_secs(seconds).unwrap()
}

pub(super) fn new_known() -> Part<Known> {
    Part::new(Known::new(StreamName::new("orders").unwrap()))
}

impl World {
    pub(super) fn new(bounds: &Rc<Bounds>) -> Self {
        let contender = |(n, candidate)| Part::new(Contender::new(n, candidate, bounds));
        let mut world = Self {
            bounds: Rc::clone(bounds),
            time: 0,
            server: Part::new(Server::new()),
            known: bounds.processes.iter().map(|_| new_known()).collect(),
            contenders: bounds.contenders.iter().enumerate().map(contender).collect(),
            messages: Vec::new(),
            faults: bounds.faults,
            watch_events: bounds.watch_events,
            edits: bounds.edits,
            hidden: Vec::new(),
            crash: bounds.crashes.then_some(Crash::Ahead),
            log: None,
            reached: Vec::new(),
        };
        world.contenders[0].own.container = bounds.crashes.then(|| CONTAINER.into());
        if bounds.led {
            world.contenders[0].writes += 1;
            world.ask(0, Intent::Acquire).unwrap();
            world.answer_all().unwrap();
        }
        if bounds.led && bounds.seen {
            let stored = world.server.lease.clone().unwrap();
            for process in 0..world.known.len() {
                world.learn(process, &stored, None);
            }
        }
        world
    }

    /// Serves and delivers everything, in order.
    pub(super) fn answer_all(&mut self) -> Result<(), Stop> {
        while !self.messages.is_empty() {
            if self.messages[0].reply.is_none() {
                self.serve(0)?;
            } else {
                self.deliver(0)?;
            }
        }
        Ok(())
    }

    pub(super) fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.time + self.bounds.tick <= self.bounds.end {
            actions.push(Action::Pass(self.bounds.tick));
        }
        for (at, message) in self.messages.iter().enumerate() {
            if message.reply.is_some() {
                actions.push(Action::Deliver(at));
                continue;
            }
            actions.push(Action::Serve(at));
            let in_flight = self
                .messages
                .iter()
                .filter(|other| other.from == message.from)
                .count();
            if self.faults > 0 && message.awaited && in_flight < 3 {
                actions.push(Action::Hedge(at));
            }
        }
        for (at, contender) in self.contenders.iter().enumerate() {
            let valid = contender.is_valid(self.now(contender.process));
            let intents = contender.intents(valid, self.bounds.raw, self.faults);
            actions.extend(intents.into_iter().map(|intent| Action::Ask(at, intent)));
            if self.faults > 0 && contender.call.is_some() {
                actions.push(Action::Fail(at));
            }
        }
        if self.watch_events > 0 {
            let versions = 0..self.server.history.len();
            let all = (0..self.known.len()).flat_map(|process| versions.clone().map(move |v| (process, v)));
            actions.extend(all.map(|(process, version)| Action::WatchEvent(process, version)));
        }
        if self.edits > 0 && self.server.lease.is_some() {
            actions.extend(self.bounds.editor.iter().map(|&edit| Action::Edit(edit)));
        }
        if self.crash.is_some() {
            actions.push(Action::Crash);
        }
        actions
    }

    pub(super) fn apply(&mut self, action: Action) -> Result<(), Stop> {
        match action {
            Action::Pass(millis) => {
                self.time += millis;
                self.trace(|| format!("{:?} passes", Duration::from_millis(millis)));
                for contender in &mut self.contenders {
                    let now = now(&self.bounds.processes[contender.process], self.time);
                    if contender.guard.is_some_and(|guard| !guard.ended)
                        && !contender.is_valid(now)
                        && let Some(guard) = &mut contender.guard
                    {
                        guard.ended = true;
                    }
                }
            }
            Action::Ask(contender, intent) => self.ask(contender, intent)?,
            Action::Serve(at) => self.serve(at)?,
            Action::Hedge(at) => {
                self.faults -= 1;
                let hedge = self.messages[at].clone();
                self.trace(|| format!("{} sends it again", self.name(hedge.from)));
                self.messages.push(hedge);
            }
            Action::Deliver(at) => self.deliver(at)?,
            Action::Fail(at) => {
                self.faults -= 1;
                self.trace(|| format!("{}'s call fails", self.name(at)));
                self.end_call(at);
                // A program may acquire again although its release has failed.
                let raw = self.bounds.raw;
                self.contenders[at].leaving &= !raw;
            }
            Action::WatchEvent(process, version) => {
                self.watch_events -= 1;
                let version = self.server.history[version].clone();
                let number = version.version();
                self.trace(|| format!("a watch brings {} version {number}", self.names(process)));
                self.learn(process, &version, None);
            }
            Action::Crash => self.advance_crash(),
            Action::Edit(edit) => {
                self.edits -= 1;
                self.edit(edit);
            }
        }
        let server = &self.server;
        self.messages.retain(|message| {
            message.awaited || (message.reply.is_none() && server.may_apply(&message.request))
        });
        self.check()?;
        self.forget();
        Ok(())
    }

    /// Clears state that can no longer affect a schedule, so that the search merges equivalent states.
    fn forget(&mut self) {
        if self.watch_events == 0
            && !self.server.history.is_empty()
            && !self.is_off(Rule::ConfirmedByRenewTime)
        {
            self.server.history = Rc::default();
        }
        for (known, clocks) in self.known.iter_mut().zip(&self.bounds.processes) {
            if clocks.server_ahead.is_none() && known.has_times() {
                known.forget_times();
            }
        }
        for n in 0..self.contenders.len() {
            if !self.contenders[n].left.is_empty() && self.messages.iter().all(|message| message.from != n) {
                self.contenders[n].left.clear();
            }
        }
    }

    /// Checks the properties that must always be true.
    fn check(&self) -> Result<(), Stop> {
        if self.server.token_fell {
            return Err(Stop::Broken(TOKENS));
        }
        if let Some(stored) = &self.server.lease {
            let holds = |writer: &String| stored.writer() == Some(writer);
            if stored.holder_who_may_act().is_some()
                && self.contenders.iter().any(|c| c.left.iter().any(holds))
            {
                return Err(Stop::Broken(FREE));
            }
        }
        let valid = |contender: &&Part<Contender>| contender.is_valid(self.now(contender.process));
        let leaders: Vec<_> = self.contenders.iter().filter(valid).collect();
        for (n, a) in leaders.iter().enumerate() {
            for b in &leaders[n + 1..] {
                if a.token() == b.token() {
                    return Err(Stop::Broken(TOKENS));
                }
                let one_id = self.bounds.one_id && !self.is_off(Rule::IdPerLead);
                if !one_id && !self.is_excused(a, b) {
                    return Err(Stop::Broken(ONE_LEADER));
                }
            }
        }
        Ok(())
    }

    fn serve(&mut self, at: usize) -> Result<(), Stop> {
        let message = self.messages[at].clone();
        let ahead = self.bounds.processes[self.contenders[message.from].process].server_ahead;
        let time = Duration::from_millis(self.time + ahead.unwrap_or_default());
        let reply = self.server.handle(time, &message.request);
        let from = self.name(message.from);
        if !matches!(message.request, Request::Get) {
            let late = if message.awaited { "" } else { " late" };
            match &reply {
                Reply::Lease(..) => {
                    self.trace(|| {
                        format!(
                            "the server applies {from}'s write{late}: version {}",
                            self.server.version
                        )
                    });
                    if !message.awaited {
                        self.reached.push("a late write");
                    }
                }
                _ => self.trace(|| format!("the server refuses {from}'s write{late}")),
            }
        }
        let is_conflict = matches!(reply, Reply::Conflict);
        self.messages[at].reply = Some(reply);
        if is_conflict && message.awaited && !self.bounds.slow_reads {
            return self.deliver(at);
        }
        Ok(())
    }

    pub(super) fn send(&mut self, from: usize, request: Request) -> Result<(), Stop> {
        let is_read = matches!(request, Request::Get);
        self.messages.push(Part::new(Message {
            from,
            request,
            reply: None,
            version: self.known[self.contenders[from].process].version(),
            awaited: true,
        }));
        if is_read && !self.bounds.slow_reads {
            return self.serve(self.messages.len() - 1);
        }
        Ok(())
    }

    pub(super) fn learn(&mut self, process: usize, lease: &Lease, date: Option<SystemTime>) {
        let (now, wall) = (self.now(process), self.wall(process));
        let mut lease = lease.clone();
        if self.is_off(Rule::WipedHolderCounts) {
            super::edits::forgive_wiping(&mut lease);
        }
        let has_date = self.bounds.processes[process].server_ahead.is_some();
        let date = if !has_date {
            None
        } else if date.is_some() && self.is_off(Rule::NodeClocksProveNothing) {
            Some(wall)
        } else {
            date
        };
        let wall = match date {
            Some(date) if self.is_off(Rule::ServerClockProvesNothing) => date,
            _ => wall,
        };
        // To take 5 s off the allowance is the same as to add them to the age of the Lease.
        let older = Duration::from_secs(if self.is_off(Rule::ServerClocksMayDiffer) {
            5
        } else {
            0
        });
        lease.date = date.map(|date| date + older);
        self.known[process].learn(now, wall + older, lease).unwrap();
        self.forget_deleted(process);
    }

    /// Forgets the holders of deleted Leases if [`Rule::DeletedHolderCounts`] is switched off.
    pub(super) fn forget_deleted(&mut self, process: usize) {
        if self.is_off(Rule::DeletedHolderCounts) {
            for contender in &self.contenders {
                self.known[process].stopped(&contender.own.id);
            }
        }
    }

    pub(super) fn now(&self, process: usize) -> Moment {
        now(&self.bounds.processes[process], self.time)
    }

    pub(super) fn wall(&self, process: usize) -> SystemTime {
        let clocks = &self.bounds.processes[process];
        wall(Duration::from_micros(self.time * clocks.wall_rate) + Duration::from_millis(clocks.wall_ahead))
    }

    pub(super) fn is_off(&self, rule: Rule) -> bool {
        self.bounds.off == Some(rule)
    }

    pub(super) fn trace(&self, what: impl FnOnce() -> String) {
        if let Some(log) = &self.log {
            log.borrow_mut().push(what());
        }
    }
}

/// The clock of a process. It starts at 1000 s.
fn now(clocks: &Clocks, time: u64) -> Moment {
    Moment::from_origin(Duration::from_secs(1000) + Duration::from_micros(time * clocks.rate))
}
