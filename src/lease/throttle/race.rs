//! How long a standby backs off before it races for a free lock.
//!
//! With many standbys, a random backoff avoids a thundering herd. It doubles after a lost race, and shrinks after a win. That alone would
//! starve the losers on a busy lock, so the replica that has waited longest does not back off. Waiting replicas see the same holders, and so
//! they usually agree on which one that is.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use crate::lock::replica_name;

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// How many leaders are remembered. This bounds memory if each holder has a new name.
const LEADERS_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct Races {
    backoff: Duration,
    /// The hash of the latest holder's instance id.
    holder: u64,
    /// The hashes of the replicas that have led, the least recent first.
    leaders: Vec<u64>,
    /// Whether the latest holder has led before. If so, any replica that has not led yet has waited longer.
    is_repeat: bool,
    /// Whether another process with our replica name has won a race since our last win. The name then says nothing about who has waited.
    shares_name: bool,
}

impl Races {
    /// Records `holder`, and returns the upper bound of the random backoff of `standby` after that holder's release.
    pub(crate) fn backoff_after(&mut self, holder: &str, standby: &str) -> Duration {
        let is_rival = self.holder != hash(holder) && !self.backoff.is_zero();
        self.shares_name |= is_rival && replica_name(holder) == replica_name(standby);
        self.record(holder);
        let has_waited_longest = match self.position(hash(replica_name(standby))) {
            Some(position) => position == 0,
            None => self.is_repeat,
        };
        if has_waited_longest && !self.shares_name {
            Duration::ZERO
        } else {
            self.backoff
        }
    }

    fn record(&mut self, holder: &str) {
        if holder.is_empty() || self.holder == hash(holder) {
            return;
        }
        self.holder = hash(holder);
        let leader = hash(replica_name(holder));
        let position = self.position(leader);
        self.is_repeat = position.is_some();
        // Drop the first replica in line if it has missed its turn, because it may be gone. If it still waits, it now counts as new.
        let has_overtaken = position.is_some_and(|position| position > 0);
        self.leaders.retain(|&other| other != leader);
        if has_overtaken || self.leaders.len() == LEADERS_MAX {
            self.leaders.remove(0);
        }
        self.leaders.push(leader);
    }

    fn position(&self, replica: u64) -> Option<usize> {
        self.leaders.iter().position(|&other| other == replica)
    }

    pub(crate) fn lost(&mut self) {
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
    }

    pub(crate) fn won(&mut self, winner: &str) {
        self.record(winner);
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

    /// Lets these replicas want the lock without a break. Returns the turns of each, and the lost races.
    fn compete(replicas: &mut [Races], turns: usize) -> (Vec<usize>, usize) {
        let mut random = fastrand::Rng::with_seed(1);
        let mut wins = vec![0; replicas.len()];
        let mut conflicts = 0;
        let standbys: Vec<_> = (0..replicas.len()).map(instance_of).collect();
        let mut last = 0;
        let mut holder = instance_of(last);
        for _ in 0..turns {
            // Each learns of the release within 2 ms, and of the winner 10 ms after its write.
            let writes = replicas.iter_mut().enumerate().map(|(index, races)| {
                // The next caller in the holder's own process does not wait, and so does not back off.
                let backoff = if index == last {
                    Duration::ZERO
                } else {
                    races.backoff_after(&holder, &standbys[index])
                };
                backoff.mul_f64(random.f64()) + Duration::from_micros(random.u64(..2000))
            });
            let writes: Vec<_> = writes.collect();
            last = (0..writes.len()).min_by_key(|&index| writes[index]).unwrap();
            holder = instance_of(last);
            wins[last] += 1;
            for (index, races) in replicas.iter_mut().enumerate() {
                if index == last {
                    races.won(&holder);
                } else if writes[index] < writes[last] + Duration::from_millis(10) {
                    races.lost();
                    conflicts += 1;
                }
            }
        }
        (wins, conflicts)
    }

    #[test]
    fn each_replica_gets_at_least_half_of_its_share_and_few_of_them_race() {
        for count in [2, 3, 5, 30] {
            let mut replicas: Vec<_> = (0..count).map(|_| Races::default()).collect();
            // Then half of them leave.
            for count in [count, count / 2] {
                let (wins, conflicts) = compete(&mut replicas[..count], 100 * count);
                assert!(wins.iter().all(|&wins| wins >= 50), "{wins:?}");
                assert!(
                    conflicts <= 100 * count * (3 + count / 10),
                    "{count}: {conflicts}"
                );
            }
        }
    }

    #[test]
    fn processes_that_share_a_name_back_off() {
        for hosts in [1, 2, 3] {
            let mut races = Races::default();
            for race in 0..12 {
                races.lost();
                let backoff = races.backoff_after(&instance_of(race % hosts), &instance_of(0));
                assert!(!backoff.is_zero(), "{hosts} {race}");
            }
        }
    }

    #[test]
    fn a_restarted_replica_does_not_lose_its_turn_to_its_former_self() {
        let (mut races, standby) = (Races::default(), instance_of(0));
        races.backoff_after(&instance_of(0), &standby);
        races.lost();
        assert!(races.backoff_after(&instance_of(1), &standby).is_zero());
    }

    #[test]
    fn renewals_and_ever_new_holders_do_not_shrink_the_backoff() {
        let mut races = Races::default();
        for (replica, millis) in [10, 20, 40, 80, 160, 320, 500, 500].into_iter().enumerate() {
            races.lost();
            let holder = instance_of(replica);
            for seen in [&holder, &holder, ""] {
                assert_eq!(races.backoff_after(seen, "standby").as_millis(), millis);
            }
        }
    }
}
