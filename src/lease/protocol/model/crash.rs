//! The first contender crashes and restarts with the same id. The operator gets the proof at any later time.

use std::time::Duration;

use super::{
    rules::Rule,
    search::Part,
    server::{Reply, Request, wall},
    world::{World, new_known},
};
use crate::lease::protocol::{instance::InstanceState, wire::Lease, write::release_after_crash};

/// The hash of the container that crashes.
pub(super) const CONTAINER: &str = "first";

/// How far the crash has got.
#[derive(Debug, Clone)]
pub(super) enum Crash {
    Ahead,
    Happened,
    /// The operator's write is on its way.
    Releasing(Part<Lease>),
}

impl World {
    pub(super) fn advance_crash(&mut self) {
        self.crash = self.crash.take().map(|crash| match crash {
            Crash::Ahead => self.restart(),
            Crash::Happened => self.send_release().map_or(Crash::Happened, Crash::Releasing),
            Crash::Releasing(release) => {
                let reply = self
                    .server
                    .handle(Duration::from_millis(self.time), &Request::Put(release));
                let verb = if matches!(reply, Reply::Conflict) {
                    "refuses"
                } else {
                    "applies"
                };
                self.trace(|| format!("the server {verb} the operator's release"));
                Crash::Happened
            }
        });
    }

    fn restart(&mut self) -> Crash {
        self.trace(|| format!("{} crashes, and restarts with the same id", self.name(0)));
        self.end_call(0);
        let contender = &mut *self.contenders[0];
        contender.own = InstanceState::new(contender.own.id.clone(), "restarted".to_owned());
        contender.own.container = Some("second".into());
        contender.guard = None;
        contender.writes = 1;
        self.known[contender.process] = new_known();
        Crash::Happened
    }

    fn send_release(&self) -> Option<Part<Lease>> {
        let lease = self.server.lease.as_ref()?;
        let by_name = self.is_off(Rule::CrashMatchesByMark) && lease.holder() == self.name(0);
        let container = if by_name { lease.container()? } else { CONTAINER };
        let mut release = release_after_crash(
            lease,
            container,
            Some("Error"),
            wall(Duration::from_millis(self.time)),
        )?;
        self.trace(|| {
            format!(
                "the operator sends a release based on version {}",
                lease.version()
            )
        });
        if self.is_off(Rule::CrashReleaseNamesVersion) {
            release.metadata.resource_version = None;
        }
        Some(Part::new(release))
    }
}
