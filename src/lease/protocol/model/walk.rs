//! Long random schedules with all faults at once. `WALKS` sets how many.

use std::rc::Rc;

use super::{
    bounds::{Bounds, Clocks, FAST, SLOW},
    contender::Intent,
    edits::EDITS,
    runs::writes,
    search::Part,
    world::{Action, SOMEBODY, Stop, World},
};

const WALKS: u64 = 4_000;

struct Random(u64);

impl Random {
    fn below(&mut self, n: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 33).unwrap() % n
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

fn bounds(seed: u64) -> Bounds {
    let clocks = |clocks: Clocks| Clocks {
        server_ahead: Some(0),
        ..clocks
    };
    Bounds {
        name: "a random schedule",
        // Two contenders share a process.
        processes: vec![clocks(SLOW), clocks(FAST)],
        contenders: vec![writes(0, 250), writes(0, 250), writes(1, 250)],
        raw: seed.is_multiple_of(4),
        one_id: false,
        led: false,
        seen: false,
        tick: 1,
        end: u64::MAX,
        faults: 250,
        watch_events: 250,
        edits: 250,
        editor: &[],
        slow_reads: true,
        crashes: false,
        holds: matches!(seed % 8, 1 | 2),
        off: None,
    }
}

impl World {
    fn random_action(&self, random: &mut Random, edits: bool) -> Option<Action> {
        let n = random.below(self.contenders.len());
        let contender = &self.contenders[n];
        Some(match random.below(20) {
            0..4 => Action::Pass(random.below(400) as u64),
            4 if random.one_in(10) => Action::Pass(3000),
            5..9 => {
                let valid = contender.is_valid(self.now(contender.process));
                let intents = contender.intents(valid, self.bounds.raw, 1);
                let intent = *intents.get(random.below(intents.len().max(1)))?;
                if intent == Intent::Leave && !contender.leaving && !random.one_in(6) {
                    return None;
                }
                Action::Ask(n, intent)
            }
            9 if contender.call.is_some() && random.one_in(3) => Action::Fail(n),
            10..18 if !self.messages.is_empty() => {
                let at = random.below(self.messages.len());
                match &self.messages[at].reply {
                    Some(_) => Action::Deliver(at),
                    None if self.messages[at].awaited && random.one_in(6) => Action::Hedge(at),
                    None => Action::Serve(at),
                }
            }
            18 if !self.server.history.is_empty() => {
                let last = self.server.history.len() - 1;
                let version = if random.one_in(2) {
                    last
                } else {
                    random.below(last + 1)
                };
                Action::WatchEvent(random.below(self.known.len()), version)
            }
            19 if edits && random.one_in(8) && self.server.lease.is_some() => {
                Action::Edit(EDITS[random.below(EDITS.len())])
            }
            _ => return None,
        })
    }

    /// From now on nothing goes wrong, and each contender asks when the lock service tells it to.
    fn settle(&mut self, watch: bool) -> Result<(), Stop> {
        self.faults = 250;
        for _ in 0..120 {
            self.apply(Action::Pass(100))?;
            for process in 0..self.known.len() {
                match self.server.lease.clone() {
                    Some(stored) if watch => self.learn(process, &stored, None),
                    None if watch => self.known[process].mark_stale(),
                    _ => {}
                }
            }
            self.answer_all()?;
            for n in 0..self.contenders.len() {
                let contender = &self.contenders[n];
                let now = self.now(contender.process);
                let known = &self.known[contender.process];
                let intent = match contender.guard {
                    _ if contender.leaving => Intent::Leave,
                    Some(guard) if contender.is_valid(now) => {
                        if guard.until.since(now).as_millis() > 1700 {
                            continue;
                        }
                        Intent::Renew
                    }
                    Some(_) if !self.bounds.raw => Intent::Leave,
                    _ if known.recheck_at(&contender.own.id, false) <= now => Intent::Acquire,
                    _ => continue,
                };
                self.ask(n, intent)?;
                self.answer_all()?;
            }
        }
        let leads = |c: &&Part<super::contender::Contender>| c.is_valid(self.now(c.process));
        if self.contenders.iter().filter(leads).count() == 1 {
            Ok(())
        } else {
            Err(Stop::Broken(SOMEBODY))
        }
    }
}

fn walk(bounds: &Rc<Bounds>, seed: u64, log: bool) -> (World, Result<(), Stop>) {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut world = World::new(bounds);
    world.log = log.then(Default::default);
    let edits = seed.is_multiple_of(2);
    for _ in 0..400 {
        if let Some(action) = world.random_action(&mut random, edits) {
            world.faults = world.faults.max(1);
            world.watch_events = world.watch_events.max(2);
            world.edits = world.edits.max(1);
            if let Err(stop) = world.apply(action) {
                return (world, Err(stop));
            }
        }
    }
    let end = world.settle(seed.is_multiple_of(3));
    (world, end)
}

mod long {
    use super::*;

    #[test]
    fn random_schedules_break_nothing() {
        let walks = std::env::var("WALKS").map_or(WALKS, |walks| walks.parse().unwrap());
        let mut with_two_leaders = 0;
        for seed in 1..=walks {
            let bounds = Rc::new(bounds(seed));
            let (world, end) = walk(&bounds, seed, false);
            with_two_leaders += u64::from(world.reached.contains(&"a second leader"));
            if let Err(Stop::Broken(property)) = end {
                let (world, _) = walk(&bounds, seed, true);
                let log = world.log.unwrap_or_default().into_inner();
                panic!("walk {seed} breaks \"{property}\":\n{}", log.join("\n"));
            }
        }
        assert!(
            with_two_leaders > walks / 2,
            "only {with_two_leaders} schedules have a second leader"
        );
    }
}
