//! The safety rules. If one of them is switched off, the model must find a schedule in which a property fails.
//!
//! The production code has no such switches. The model changes what goes into it and what comes out of it.

/// A rule of `docs/dev/protocol.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Each call of `lead` has its own id.
    IdPerLead,
    /// Dropping `lead` or the last `Leadership` releases the lock.
    DropReleases,
    /// A lock is released only after its holder has stopped acting.
    ReleaseAfterWork,
    /// A release writes even to a free Lease if an earlier write got no reply.
    ReleaseWritesOverUnanswered,
    /// A holder stops acting before it sends the release.
    GrantEndsBeforeRelease,
    /// After a conflict, the holder reads the Lease before it decides.
    ConflictCausesRead,
    /// The TTL counts from the first send of a write, not from its reply.
    DeadlineFromFirstSend,
    /// A write is confirmed only when the Lease shows its `renewTime`, not just its holder.
    ConfirmedByRenewTime,
    /// Each write has its own `renewTime`, even if the wall clock stands still.
    OwnRenewTime,
    /// A renewal that is confirmed after the lock has expired does not extend it.
    LateRenewalGrantsNothing,
    /// A shorter TTL applies as soon as it is sent.
    ShorterTtlCountsAtOnce,
    /// A holder stops after 19/21 of its TTL, because clocks drift.
    HolderStopsEarly,
    /// Each write names the `resourceVersion` that it is based on.
    WriteNamesVersion,
    /// Each write names the `uid` of its Lease.
    WriteNamesUid,
    /// The reply "not found" is ignored if the process has seen a newer version since it sent the request.
    LateNotFoundIsIgnored,
    /// A holder that another tool removed from the Lease still counts as the holder.
    WipedHolderCounts,
    /// Contenders wait for the holder of a deleted Lease.
    DeletedHolderCounts,
    /// A node's clock never proves an expiry by itself.
    NodeClocksProveNothing,
    /// An API server's clock never proves an expiry by itself, because somebody may have set it.
    ServerClockProvesNothing,
    /// The proof of an expiry allows API servers' clocks to differ by 5 s.
    ServerClocksMayDiffer,
    /// Processes with the same id are told apart by a random id that each one writes.
    WriterTellsProcessesApart,
    /// After a crash, the operator finds the lock by the container's mark, not by the holder's name.
    CrashMatchesByMark,
    /// The operator's release names the version of the Lease that has the mark's hash.
    CrashReleaseNamesVersion,
    /// A holder announces a minimum hold only after it has stopped acting.
    HoldAfterWork,
    /// A pause takes an unexpired lock only from a holder that has announced that it does no work.
    OnlyHoldIsReplaced,
    /// A pause names the token of the holder that it has judged, so it never replaces a later one.
    ReplacementNamesToken,
}
