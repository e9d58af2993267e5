//! Exponential backoff with jitter. Renewals have a deadline, and so use their own schedule in `election/schedule.rs`.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};

/// The delay after `failures` failures in a row. It is `first` after one failure, and doubles up to `longest`.
///
/// Jitter shortens the delay by up to half, so that replicas that fail together do not retry together.
pub(crate) fn backoff(first: Duration, longest: Duration, failures: u32) -> Duration {
    // backon's jitter adds up to 100% to a delay, so halve both bounds.
    ExponentialBuilder::new()
        .with_min_delay(first.min(longest) / 2)
        .with_max_delay(longest / 2)
        .with_jitter()
        .with_max_times(failures.clamp(1, 32) as usize)
        .build()
        .last()
        .map_or(longest, |delay| delay.min(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest() {
        fastrand::seed(1);
        for (failures, most) in [(0, 2), (1, 2), (2, 4), (3, 8), (4, 10), (u32::MAX, 10)] {
            let most = Duration::from_secs(most);
            let delay = backoff(Duration::from_secs(2), Duration::from_secs(10), failures);
            assert!((most / 2..=most).contains(&delay), "{failures}: {delay:?}");
        }
    }
}
