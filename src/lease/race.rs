//! How long a standby backs off before it races for a free lock.
//!
//! With many standbys, a random backoff avoids a thundering herd. With a few replicas that lead in rotation, it would starve the losers,
//! because the last winner does not back off. So the backoff doubles after a lost race, and shrinks when this process wins or a recent
//! holder leads again.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use crate::lock::replica_name;

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// How many leaders are remembered. If one of them leads again, few replicas seem to compete.
const RECENT_LEADERS: usize = 3;

#[derive(Default)]
pub(super) struct Races {
    backoff: Duration,
    /// The hash of the latest holder's instance id.
    holder: u64,
    /// The hashes of the last replicas that have led, the latest first.
    replicas: [u64; RECENT_LEADERS],
}

impl Races {
    /// Records `holder`, and returns the upper bound of the random backoff after its release.
    pub(super) fn backoff_after(&mut self, holder: &str) -> Duration {
        if !holder.is_empty() && self.holder != hash(holder) {
            self.holder = hash(holder);
            let replica = hash(replica_name(holder));
            let earlier = self.replicas.iter().position(|&other| other == replica);
            self.replicas[..=earlier.unwrap_or(RECENT_LEADERS - 1)].rotate_right(1);
            self.replicas[0] = replica;
            if earlier.is_some() {
                self.shrink_backoff();
            }
        }
        self.backoff
    }

    pub(super) fn grow_backoff(&mut self) {
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
    }

    pub(super) fn shrink_backoff(&mut self) {
        self.backoff /= 4;
        // Even a millisecond loses most races against a standby that does not wait.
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

    #[test]
    fn replicas_that_take_turns_each_get_at_least_half_of_their_share() {
        let mut random = fastrand::Rng::with_seed(1);
        for count in [2, 3, 5, 30] {
            let mut replicas: Vec<_> = (0..count).map(|_| (Races::default(), 0)).collect();
            let mut holder = String::new();
            for _ in 0..200 * count {
                // Each learns of the release within 2 ms, and of the winner 10 ms after its write.
                let writes: Vec<_> = replicas
                    .iter_mut()
                    .map(|(races, _)| {
                        races.backoff_after(&holder).mul_f64(random.f64())
                            + Duration::from_micros(random.u64(..2000))
                    })
                    .collect();
                let winner = (0..count).min_by_key(|&index| writes[index]).unwrap();
                holder = instance_of(winner);
                for (index, (races, turns)) in replicas.iter_mut().enumerate() {
                    if index == winner {
                        races.shrink_backoff();
                        *turns += 1;
                    } else if writes[index] < writes[winner] + Duration::from_millis(10) {
                        races.grow_backoff();
                    }
                }
            }
            let turns: Vec<_> = replicas.iter().map(|(_, turns)| *turns).collect();
            assert!(turns.iter().all(|&turns| turns >= 100), "{turns:?}");
        }
    }

    #[test]
    fn renewals_and_ever_new_holders_do_not_shrink_the_backoff() {
        let mut races = Races::default();
        for (replica, millis) in [10, 20, 40, 80, 160, 320, 500, 500].into_iter().enumerate() {
            races.grow_backoff();
            let holder = instance_of(replica);
            for seen in [&holder, &holder, ""] {
                assert_eq!(races.backoff_after(seen).as_millis(), millis);
            }
        }
    }
}
