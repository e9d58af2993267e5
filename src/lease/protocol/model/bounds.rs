//! The parameters of a search: the processes, their clocks, and how many faults may happen. `runs` and `walk` choose the values.

use super::{edits::Edit, rules::Rule};

/// A process: its clocks, and the API server that it talks to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clocks {
    /// Milliseconds that the monotonic clock counts in a real second.
    pub(super) rate: u64,
    /// Milliseconds that the wall clock counts in a real second.
    pub(super) wall_rate: u64,
    /// Milliseconds by which its wall clock is ahead.
    pub(super) wall_ahead: u64,
    /// Milliseconds by which its API server's clock is ahead. `None` if the replies have no `Date` header.
    pub(super) server_ahead: Option<u64>,
}

pub(super) const SLOW: Clocks = Clocks {
    rate: 950,
    wall_rate: 1000,
    wall_ahead: 0,
    server_ahead: None,
};
pub(super) const FAST: Clocks = Clocks { rate: 1050, ..SLOW };

#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) process: usize,
    /// How many writes the contender may send, apart from releases.
    pub(super) writes: u8,
    pub(super) releases: bool,
}

/// The contenders of a schedule, and how much may go wrong.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools)]
pub(super) struct Bounds {
    pub(super) name: &'static str,
    pub(super) processes: Vec<Clocks>,
    pub(super) contenders: Vec<Candidate>,
    /// Whether contenders call the lock service themselves, and always use the same id. Programs with their own elector do that.
    pub(super) raw: bool,
    /// Whether all contenders use the same id.
    pub(super) one_id: bool,
    /// Whether the first contender leads at the beginning.
    pub(super) led: bool,
    /// Whether all processes have seen that first leader.
    pub(super) seen: bool,
    /// How far time moves in one step, in milliseconds.
    pub(super) tick: u64,
    /// When time stops, in milliseconds.
    pub(super) end: u64,
    /// The total of hedges and failed calls. The requests of a failed call may arrive later, or never.
    pub(super) faults: u8,
    /// How many versions the watch may deliver. They may be new or old.
    pub(super) watch_events: u8,
    pub(super) edits: u8,
    pub(super) editor: &'static [Edit],
    /// Whether reads and conflicts take time too. A complete search does not need that, because a call learns nothing while it
    /// waits for them.
    pub(super) slow_reads: bool,
    /// Whether the first contender may crash.
    pub(super) crashes: bool,
    /// Whether the first contender may begin a minimum hold, and the last one is a pause.
    pub(super) holds: bool,
    /// The safety rule that is switched off.
    pub(super) off: Option<Rule>,
}
