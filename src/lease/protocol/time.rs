//! Converts the two time formats of Kubernetes to `std::time`, and back.
//!
//! A `MicroTime`, as in the spec of a Lease, has exactly six decimals. The API server rejects `.5Z` with 400. A `Time`, as in
//! `managedFields`, has no decimals. Other tools may write an invalid time, or one that `SystemTime` cannot store. Then it is
//! `None`.

use std::time::SystemTime;

use jiff::Timestamp;

/// Reads a time in either format.
pub(crate) fn parse(text: &str) -> Option<SystemTime> {
    text.parse::<Timestamp>().ok().map(SystemTime::from)
}

/// A `MicroTime`, truncated to microseconds. `None` beyond the year 9999.
pub(crate) fn micro_time(at: SystemTime) -> Option<String> {
    Timestamp::try_from(at).ok().map(|t| format!("{t:.6}"))
}

/// Seconds since the epoch, rounded down.
pub(crate) fn whole_seconds(at: SystemTime) -> i64 {
    Timestamp::try_from(at).map_or(i64::MAX, |t| t.as_second() - i64::from(t.subsec_nanosecond() < 0))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_micro_time_has_exactly_six_decimals() {
        for (nanos, text) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (500_000_000, "1970-01-01T00:00:00.500000Z"),
            (999_999_999, "1970-01-01T00:00:00.999999Z"),
        ] {
            assert_eq!(
                micro_time(UNIX_EPOCH + Duration::from_nanos(nanos)).unwrap(),
                text
            );
        }
    }

    #[test]
    fn an_invalid_time_is_none() {
        assert_eq!(parse("yesterday"), None);
        assert_eq!(parse(""), None);
        assert_eq!(
            micro_time(UNIX_EPOCH + Duration::from_secs(u64::from(u32::MAX) * 1000)),
            None
        );
    }

    #[test]
    fn seconds_round_down_before_the_epoch_too() {
        assert_eq!(whole_seconds(UNIX_EPOCH - Duration::from_millis(500)), -1);
        assert_eq!(whole_seconds(UNIX_EPOCH + Duration::from_millis(1500)), 1);
    }
}
