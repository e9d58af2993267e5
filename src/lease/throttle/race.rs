//! How long a standby backs off before it races for a free lock.
//!
//! With many standbys, a random backoff avoids a thundering herd. It doubles after a lost race, and shrinks after a win. That alone would
//! starve the losers on a busy lock, so the replica that has waited longest does not back off. Waiting replicas see the same holders, and so
//! they usually agree on which one that is. If several processes share that replica's name, the same rule chooses one of them.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use crate::lock::replica_name;

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// How many leaders are remembered. This bounds memory if each holder has a new name.
const LEADERS_MAX: usize = 128;

/// An instance id, and the id of its process.
#[derive(Clone, Copy)]
pub(crate) struct Contender<'a> {
    pub(crate) instance: &'a str,
    pub(crate) process: &'a str,
}

/// The order in which replicas or processes have led.
#[derive(Default)]
struct Line {
    /// The hashes of those that have led, the least recent first.
    leaders: Vec<u64>,
    /// Whether the latest leader has led before. If so, anyone who has not led yet has waited longer.
    is_repeat: bool,
}

impl Line {
    fn record(&mut self, leader: &str) {
        let position = self.position(leader);
        self.is_repeat = position.is_some();
        // Drop the first in line if it has missed its turn, because it may be gone. If it still waits, it now counts as new.
        let has_overtaken = position.is_some_and(|position| position > 0);
        self.leaders.retain(|&other| other != hash(leader));
        if has_overtaken || self.leaders.len() == LEADERS_MAX {
            self.leaders.remove(0);
        }
        self.leaders.push(hash(leader));
    }

    fn has_waited_longest(&self, standby: &str) -> bool {
        self.position(standby)
            .map_or(self.is_repeat, |position| position == 0)
    }

    fn position(&self, leader: &str) -> Option<usize> {
        let leader = hash(leader);
        self.leaders.iter().position(|&other| other == leader)
    }
}

#[derive(Default)]
pub(crate) struct Races {
    backoff: Duration,
    /// The hash of the latest holder's instance id.
    holder: u64,
    /// Replicas are known by name, so that a host keeps its place even if it starts a new process for each turn.
    replicas: Line,
    /// The processes with our replica name.
    processes: Line,
    /// Whether another of those processes has won a race since our last win. Until then, they may all be our dead predecessors.
    shares_name: bool,
}

impl Races {
    /// Records `holder`, and returns the upper bound of the random backoff of `standby` after that holder's release.
    pub(crate) fn backoff_after(&mut self, holder: Contender<'_>, standby: Contender<'_>) -> Duration {
        let name = replica_name(standby.instance);
        self.record(holder, name);
        let is_next = self.replicas.has_waited_longest(name)
            && (!self.shares_name || self.processes.has_waited_longest(standby.process));
        if is_next { Duration::ZERO } else { self.backoff }
    }

    fn record(&mut self, holder: Contender<'_>, own_name: &str) {
        if holder.instance.is_empty() || self.holder == hash(holder.instance) {
            return;
        }
        self.holder = hash(holder.instance);
        let name = replica_name(holder.instance);
        self.replicas.record(name);
        if name == own_name {
            self.processes.record(holder.process);
            self.shares_name |= !self.backoff.is_zero();
        }
    }

    pub(crate) fn lost(&mut self) {
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
    }

    pub(crate) fn won(&mut self, winner: Contender<'_>) {
        self.record(winner, replica_name(winner.instance));
        self.shares_name = false;
        self.backoff /= 4;
        // Round a small backoff down to zero, because even a millisecond loses most races against a standby that does not wait.
        if self.backoff < BACKOFF_MIN {
            self.backoff = Duration::ZERO;
        }
    }
}

fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::InstanceId;

    fn instance_of(replica: usize) -> String {
        InstanceId::unique(&format!("pod-{replica}")).unwrap().to_string()
    }

    /// Each instance has a process of its own.
    fn alone(instance: &str) -> Contender<'_> {
        let process = instance;
        Contender { instance, process }
    }

    /// Lets these processes of so many `hosts` want the lock without a break. Returns the turns of each, and the lost races.
    fn compete(replicas: &mut [Races], hosts: usize, turns: usize) -> (Vec<usize>, usize) {
        let mut random = fastrand::Rng::with_seed(1);
        let mut wins = vec![0; replicas.len()];
        let mut conflicts = 0;
        let standbys: Vec<_> = (0..replicas.len())
            .map(|index| instance_of(index % hosts))
            .collect();
        let mut last = 0;
        let mut holder = instance_of(last);
        for _ in 0..turns {
            // Each learns of the release within 2 ms, and of the winner 10 ms after its write.
            let writes = replicas.iter_mut().enumerate().map(|(index, races)| {
                // The next caller in the holder's own process does not wait, and so does not back off.
                let backoff = if index == last {
                    Duration::ZERO
                } else {
                    races.backoff_after(
                        Contender {
                            instance: &holder,
                            process: &standbys[last],
                        },
                        alone(&standbys[index]),
                    )
                };
                backoff.mul_f64(random.f64()) + Duration::from_micros(random.u64(..2000))
            });
            let writes: Vec<_> = writes.collect();
            last = (0..writes.len()).min_by_key(|&index| writes[index]).unwrap();
            holder = instance_of(last % hosts);
            wins[last] += 1;
            for (index, races) in replicas.iter_mut().enumerate() {
                if index == last {
                    races.won(Contender {
                        instance: &holder,
                        process: &standbys[last],
                    });
                } else if writes[index] < writes[last] + Duration::from_millis(10) {
                    races.lost();
                    conflicts += 1;
                }
            }
        }
        (wins, conflicts)
    }

    #[test]
    fn processes_that_share_a_name_back_off() {
        for hosts in [1, 2, 3] {
            let mut races = Races::default();
            for race in 0..12 {
                races.lost();
                let backoff = races.backoff_after(alone(&instance_of(race % hosts)), alone(&instance_of(0)));
                assert!(!backoff.is_zero(), "{hosts} {race}");
            }
        }
    }

    #[test]
    fn a_restarted_replica_does_not_lose_its_turn_to_its_former_self() {
        let (mut races, standby) = (Races::default(), instance_of(0));
        races.backoff_after(alone(&instance_of(0)), alone(&standby));
        races.lost();
        assert!(
            races
                .backoff_after(alone(&instance_of(1)), alone(&standby))
                .is_zero()
        );
    }

    #[test]
    fn renewals_and_ever_new_holders_do_not_shrink_the_backoff() {
        let mut races = Races::default();
        for (replica, millis) in [10, 20, 40, 80, 160, 320, 500, 500].into_iter().enumerate() {
            races.lost();
            let holder = instance_of(replica);
            for seen in [&holder, &holder, ""] {
                assert_eq!(
                    races.backoff_after(alone(seen), alone("standby")).as_millis(),
                    millis
                );
            }
        }
    }

    mod long {
        use super::*;

        #[test]
        fn each_replica_gets_at_least_half_of_its_share_and_few_of_them_race() {
            for (count, hosts) in [(2, 2), (3, 3), (5, 5), (30, 30), (3, 1), (30, 1), (6, 2)] {
                // If several hosts each have several processes, the last winner of the next host races too.
                let extra = usize::from(1 < hosts && hosts < count);
                let mut replicas: Vec<_> = (0..count).map(|_| Races::default()).collect();
                // Then half of them leave.
                for count in [count, count / 2] {
                    let (wins, conflicts) = compete(&mut replicas[..count], hosts, 100 * count);
                    assert!(wins.iter().all(|&wins| wins >= 50), "{hosts} {wins:?}");
                    assert!(
                        conflicts <= 100 * count * (3 + extra + count / 10),
                        "{hosts} {count}: {conflicts}"
                    );
                }
            }
        }
    }
}
