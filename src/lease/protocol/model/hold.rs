//! The first contender may end its work with a minimum hold. The last one is a pause, which takes the lock from such a hold.
//!
//! The pause counts as a leadership, because nobody may lead while it has the lock.

use super::{contender::Intent, rules::Rule, world::World};
use crate::{lease::protocol::wire::Lease, lock::WorkReport};

impl World {
    /// Sets the work report and the token to replace, as `Instance::extend` and `Command::hold` do.
    pub(super) fn set_hints(&mut self, n: usize, intent: Intent) {
        let lease = self.known[self.contenders[n].process].lease.as_ref();
        let is_hold = lease.and_then(Lease::work).is_some_and(|work| work.minimum_hold);
        let may_replace = is_hold || self.is_off(Rule::OnlyHoldIsReplaced);
        let token = if may_replace {
            lease.and_then(Lease::shown_token)
        } else {
            None
        };
        let is_pause = n == self.contenders.len() - 1;
        let stops = intent == Intent::Hold && !self.is_off(Rule::HoldAfterWork);
        let contender = &mut *self.contenders[n];
        contender.own.report = Some(WorkReport {
            is_minimum_hold: intent == Intent::Hold,
            ..WorkReport::default()
        });
        if let Some(guard) = &mut contender.guard {
            guard.ended |= stops;
        }
        if is_pause && intent == Intent::Acquire && token > contender.own.replaces {
            contender.own.replaces = token;
            let token = token.unwrap();
            self.trace(|| {
                format!(
                    "{} is a pause, and may replace the holder with token {token}",
                    self.name(n)
                )
            });
        }
    }
}
