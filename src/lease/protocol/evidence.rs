//! Expiry proven by clocks.
//!
//! A contender usually proves an expiry by seeing the Lease unchanged for its TTL. A process that starts after the holder has
//! died would have to wait that long too. But a single reply of the API server has both the time of the last write
//! (`managedFields`) and the current time (`Date`). So it can prove the expiry at once.
//!
//! Somebody may have set the API server's clock since that write. So the lock must also have expired by the wall clocks of the holder
//! and of this node. These wall clocks alone prove nothing.

use std::time::{Duration, SystemTime};

use super::wire::Lease;
use crate::lock::Moment;

/// The allowance for clock errors: 5 s for skew between API servers, and 2 s for rounding and for a node's clock that runs too fast.
pub(crate) const ALLOWANCE: Duration = Duration::from_secs(7);

/// The moment from which the expiry is proven, if `lease` does not change until then. `None` if the reply proves nothing.
/// `date` is the reply's `Date` header: whole seconds, rounded down.
pub(crate) fn expiry(
    lease: &Lease,
    ttl: Duration,
    date: SystemTime,
    now: Moment,
    wall: SystemTime,
) -> Option<Moment> {
    at_age(lease, ttl.saturating_add(ALLOWANCE), date, now, wall)
}

/// The moment at which the last write reaches the age `enough`, by both the API server's clock and the nodes' clocks. This adds no
/// allowance for clock skew.
pub(crate) fn at_age(
    lease: &Lease,
    enough: Duration,
    date: SystemTime,
    now: Moment,
    wall: SystemTime,
) -> Option<Moment> {
    let by_server = date.duration_since(lease.metadata.written?).ok()?;
    let age = match wall.duration_since(lease.renew_time()?) {
        Ok(by_nodes) => by_server.min(by_nodes),
        // The holder's clock or ours is wrong, so ignore both. Otherwise, an expired lock might seem to be held for days.
        Err(ahead) if ahead.duration() > enough => by_server,
        Err(_) => return None,
    };
    Some(now + enough.saturating_sub(age))
}

#[cfg(test)]
mod tests;
