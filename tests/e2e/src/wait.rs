//! The limit of the waits on a node.

use std::{fmt::Debug, time::Duration};

use leasewarden_harness::{Outcome, blocking::eventually_within};

/// A Pod may need minutes to start on a busy machine.
const PATIENCE: Duration = Duration::from_secs(180);

/// The wait of the harness, with a limit that is enough for Pods.
pub fn eventually<O: Outcome>(what: impl Debug, check: impl FnMut() -> O) -> O::Value {
    eventually_within(PATIENCE, what, check)
}
