//! Lets the sides of a row take short turns, so that a change in the machine's pace hits them alike, and sums up their times.

use std::time::{Duration, Instant};

use super::program::Program;
use crate::{stats::Summary, stores::store::Result};

/// The load of one row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) callers: u16,
    /// Whether all callers want the same lock.
    pub(super) is_shared: bool,
}

impl Load {
    pub(super) const ALONE: Self = Self {
        callers: 1,
        is_shared: false,
    };

    /// Many callers need a while until all are under way. On a shared lock, a turn must also span several polls of a rival.
    fn turn(self) -> Duration {
        let time = Duration::from_millis(if self.callers > 10 { 250 } else { 100 });
        if self.is_shared { 4 * time } else { time }
    }
}

/// The turns of one side.
#[derive(Debug, Default)]
pub(super) struct Side {
    /// The locks and the seconds of each turn.
    turns: Vec<(f64, f64)>,
    /// The seconds of each lock, from the call to its return.
    calls: Vec<f64>,
}

impl Side {
    /// A turn lasts until its last release, so that a long wait counts in full.
    ///
    /// On a shared lock, it ends with the first release after its time. From then on, the callers leave one by one, and the lock of a library that
    /// polls is mostly free. That says nothing about its pace under load.
    fn add(&mut self, mut times: Vec<[f64; 2]>, load: Load) {
        times.sort_by(|a, b| a[1].total_cmp(&b[1]));
        let time = load.turn().as_secs_f64();
        if load.is_shared {
            times.truncate(times.partition_point(|[_, released]| *released < time) + 1);
        }
        let seconds = times.last().map_or(time, |[_, released]| *released);
        #[allow(clippy::cast_precision_loss)]
        self.turns.push((times.len() as f64, seconds));
        self.calls
            .extend(times.iter().map(|[asked, released]| released - asked));
    }

    /// The mean of all turns. A median would hide a rare wait.
    pub(super) fn per_second(&self) -> f64 {
        let (locks, seconds): (Vec<_>, Vec<_>) = self.turns.iter().copied().unzip();
        locks.iter().sum::<f64>() / seconds.iter().sum::<f64>()
    }

    /// How many times as long a lock takes as one of `other`: by their means, and in the median round, which a busy machine changes less.
    pub(super) fn ratios(&self, other: &Self) -> (f64, f64) {
        let rounds = self.turns.iter().zip(&other.turns);
        let ratios = rounds.map(|(ours, theirs)| (ours.1 / ours.0) / (theirs.1 / theirs.0));
        let median = Summary::of(ratios.collect()).map_or(f64::NAN, |all| all.median);
        (other.per_second() / self.per_second(), median)
    }

    pub(super) fn calls(&self) -> Option<Summary> {
        Summary::of(self.calls.clone())
    }
}

/// Gives each side a turn, again and again, until `time` is up and `least` rounds are done.
pub(super) fn take<const N: usize>(
    program: &mut Program,
    names: [Option<&str>; N],
    load: Load,
    (least, time): (u32, Duration),
) -> Result<[Option<Side>; N]> {
    let mut sides = names.map(|name| name.map(|_| Side::default()));
    let locks = if load.is_shared { 1 } else { load.callers };
    let (begun, mut rounds) = (Instant::now(), 0);
    while rounds < least || begun.elapsed() < time {
        for (name, side) in names.iter().flatten().zip(sides.iter_mut().flatten()) {
            side.add(program.turn(name, load.turn(), load.callers, locks)?, load);
        }
        rounds += 1;
    }
    Ok(sides)
}

#[cfg(test)]
#[allow(clippy::float_cmp)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_wait_counts_but_the_last_callers_of_a_shared_lock_do_not() {
        let side = |is_shared, turns: &[&[f64]]| {
            let mut side = Side::default();
            for releases in turns {
                let times = releases.iter().map(|&released| [0.0, released]).collect();
                side.add(
                    times,
                    Load {
                        callers: 2,
                        is_shared,
                    },
                );
            }
            side
        };
        let (quick, slow) = (&[0.0625, 0.125][..], &[1.25, 0.125][..]);
        let steady = side(false, &[quick; 3]);
        assert_eq!(steady.per_second(), 16.0);
        assert_eq!(side(false, &[quick, slow, quick]).ratios(&steady), (4.0, 1.0));
        assert_eq!(side(true, &[&[1.25, 0.25, 0.5]]).per_second(), 4.0);
    }
}
