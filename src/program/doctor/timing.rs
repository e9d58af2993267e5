//! The checks of clocks, delays and TTLs, which are the same for all stores.

use std::time::{Duration, Instant};

use jiff::Timestamp;

use crate::{
    LockError, Ttl,
    program::{
        admin::Finding::{self, Fine, Fix, Hint},
        print::short,
    },
    support::certificate,
};

/// How many requests measure the latency.
const SAMPLES: usize = 5;
/// A TTL should allow for this many slow replies in a row.
const REPLIES: u32 = 10;
/// A monthly job may hold its lock for this long.
pub(super) const LONGEST_HOLD: Duration = Duration::from_hours(32 * 24);

/// How the clock of this machine differs from the server's, such as "9s behind". `None` if they agree.
pub(super) fn clock_difference(server: Timestamp) -> Option<String> {
    let ahead = Timestamp::now().duration_since(server);
    let difference = ahead.unsigned_abs();
    let way = if ahead.is_positive() { "ahead of" } else { "behind" };
    (difference >= Duration::from_secs(5)).then(|| format!("{difference:.0?} {way}"))
}

/// Adds `advice` on how to reach a server, unless the server has answered and the problem is its certificate.
pub(super) fn unreachable(problem: &LockError, advice: &str) -> String {
    let problem = problem.to_string();
    if certificate::is_refused(&problem) {
        problem
    } else {
        format!("{problem}. {advice}")
    }
}

pub(super) async fn latency(
    server: &str,
    advice: &str,
    ttl: Ttl,
    request: impl AsyncFn() -> Result<(), LockError>,
) -> Finding {
    let mut slowest = Duration::ZERO;
    let mut failures = Vec::new();
    for _ in 0..SAMPLES {
        let begun = Instant::now();
        failures.extend(request().await.err());
        slowest = slowest.max(begun.elapsed());
    }
    if let Some(error) = failures.last() {
        let kind = if failures.len() == SAMPLES { Fix } else { Hint };
        let (count, problem) = (failures.len(), unreachable(error, advice));
        return kind(format!("{count} of {SAMPLES} requests failed: {problem}"));
    }
    let needed = slowest * REPLIES;
    if needed <= ttl.as_duration() {
        return Fine(format!(
            "{server} responds within {slowest:.0?}, which is fast enough for a TTL of {ttl}"
        ));
    }
    Fix(format!(
        "{server} took {slowest:.1?} to respond. Leaders with a TTL of {ttl} may lose their locks. Use a TTL of at least {}s",
        needed.as_secs() + 1
    ))
}

/// Reports a lock that would block its stream for days if its holder has crashed.
pub(super) fn long_hold(holder: &str, lock: &str, left: Duration, remedy: &str) -> Finding {
    let kind = if left > LONGEST_HOLD { Fix } else { Hint };
    kind(format!(
        "{holder} holds {lock} for another {}, even if it has crashed. If you do not want that, give it a shorter TTL. If it no longer \
         runs, {remedy}",
        short(left)
    ))
}
