//! A map from streams to values that expire, whose cost per request does not grow with its size.

use std::collections::HashMap;

use crate::StreamName;

/// Expired values stay until the next sweep, so readers must check the expiry themselves.
#[derive(Debug)]
pub(super) struct Expiring<V> {
    pub(super) entries: HashMap<StreamName, V>,
    /// How many more calls of `sweep` do nothing.
    skips: usize,
}

impl<V> Default for Expiring<V> {
    fn default() -> Self {
        Self {
            entries: HashMap::new(),
            skips: 0,
        }
    }
}

impl<V> Expiring<V> {
    /// Removes expired values. Call this with each insertion. After a scan that keeps n values, the next n calls do nothing, so a
    /// call checks at most two values on average.
    pub(super) fn sweep(&mut self, mut is_valid: impl FnMut(&V) -> bool) {
        if self.skips > 0 {
            self.skips -= 1;
            return;
        }
        self.entries.retain(|_, value| is_valid(value));
        self.skips = self.entries.len();
        // Shrink the map, because the cost of `retain` grows with the capacity, and not with the length.
        self.entries.shrink_to(2 * self.skips);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insertions_check_few_values_and_expired_ones_do_not_pile_up() {
        for lifetime in [1, 100, 16_000] {
            let mut map = Expiring::default();
            let mut checks = 0;
            for now in 0..40_000 {
                map.sweep(|&expiry| {
                    checks += 1;
                    now < expiry
                });
                map.entries
                    .insert(StreamName::new(format!("s{now}")).unwrap(), now + lifetime);
                assert!(checks <= 2 * now);
                assert!((lifetime.min(now + 1)..=2 * lifetime).contains(&map.entries.len()));
            }
        }
    }
}
