//! The streams of a run, in groups that change their leaders for different reasons.

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    /// Leaders hand over by themselves.
    Plain,
    /// Leaders stop only for a claim. No command names these streams, so each hand-over is a move by spreading.
    Spread,
    /// They are spread, transferred and paused.
    Commanded,
    /// The same, and the previous release competes for them. It would hide that no other process wants to lead, so it gets no more than these.
    Mixed,
    /// Jobs and plain locks. No command names these streams, so nothing may ask their work to stop.
    Finite,
    /// Jobs and plain locks that are transferred and paused.
    CommandedFinite,
}

impl Group {
    pub(crate) const ALL: [Self; 6] = [
        Self::Plain,
        Self::Spread,
        Self::Commanded,
        Self::Mixed,
        Self::Finite,
        Self::CommandedFinite,
    ];
}

/// How many streams there are.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Streams {
    pub(crate) plain: usize,
    /// The size of the other groups. [`Group::Spread`] has three times as many, so that a process that comes back has a share to claim.
    pub(crate) spread: usize,
}

impl Streams {
    /// No name is the beginning of another.
    pub(crate) fn names(self, groups: &[Group]) -> Vec<String> {
        let names = groups.iter().flat_map(|group| {
            let (prefix, count) = match group {
                Group::Plain => ("stream", self.plain),
                Group::Spread => ("spread", 3 * self.spread),
                Group::Commanded => ("commanded", self.spread),
                Group::Mixed => ("mixed", self.spread),
                Group::Finite => ("finite", self.spread),
                Group::CommandedFinite => ("finite-cmd", self.spread),
            };
            (0..count).map(move |n| format!("{prefix}-{n:05}"))
        });
        names.collect()
    }
}

/// Keeps commands and edits of a Lease apart. An edit may end a pause, which would look like a leader that ignores it.
pub(crate) struct Turns {
    streams: Vec<(Group, Mutex<String>)>,
}

impl Turns {
    pub(crate) fn new(streams: Streams) -> Self {
        let of = |group| {
            let names = streams.names(&[group]).into_iter();
            names.map(move |name| (group, Mutex::new(name)))
        };
        Self {
            streams: Group::ALL.into_iter().flat_map(of).collect(),
        }
    }

    /// Takes a random stream of these groups that nobody else has taken.
    pub(crate) fn take(
        &self,
        groups: &[Group],
        random: &mut fastrand::Rng,
    ) -> Option<MutexGuard<'_, String>> {
        let mut streams: Vec<_> = self
            .streams
            .iter()
            .filter(|(group, _)| groups.contains(group))
            .collect();
        random.shuffle(&mut streams);
        streams.into_iter().find_map(|(_, name)| name.try_lock().ok())
    }
}
