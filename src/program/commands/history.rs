//! `leasewarden history`: who led a stream, and why each leadership ended.

use anyhow::Context;

use super::table::Table;
use crate::{
    StreamName,
    lock::WorkRecord,
    program::{
        observe::observation::Term,
        options::store::Store,
        print::{between, note},
    },
};

/// Show who led a stream, and how each leadership ended.
///
///   leasewarden history orders
///
/// The first line is the current leader, if there is one. ENDED is one of these:
///
///   Released    the leader released the lock, or its minimum hold ran out
///   Crashed     it was released after a crash, as in Crashed(Restarted) or Crashed(OOMKilled)
///   Expired     the leader crashed, or could not renew the lock in time
///   TakenOver   another replica took the lock before it had expired
///   Wiped       somebody removed the leader from the Lease
///   Deleted     somebody deleted the Lease
///   Reacquired  the leader acquired the lock again (only in old entries)
///   Unknown     the operator did not see the end, for example because it was down
///
/// OUTCOME says how the work ended, if the leaders report that:
///
///   Finished    it was done, as a job after a successful run
///   Stopped     it was asked to stop, for a shutdown, a move or a pause
///   Failed      it failed, with the cause
///   Stalled     the watchdog saw no progress
///
/// This needs Leases. Other stores keep no earlier leaders.
///
/// The operator records the last 10 leaders. Without it, you see only the last one.
/// A narrow terminal gets shorter names and fewer columns. This shows everything:
///
///   leasewarden history orders | cat
///
/// Exit codes: 0 for success, 1 for a failure or if there is no such stream, 2 for
/// wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The stream.
    stream: StreamName,

    #[command(flatten)]
    store: Store,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let streams = args.store.streams(Some(&args.stream)).await?;
    let leases = streams.leases().context(
        "history needs Leases and the operator, because other stores keep no earlier leaders. `leasewarden status --watch` prints each \
         change from now on",
    )?;
    let mut found = [streams.get(&args.stream).await?];
    leases.require(&found[0]).await?;
    leases.add_history(false, &mut found).await.unwrap_or_else(note);
    let now = leases.now();
    let row = |term: &Term| {
        let to = term.end.as_ref().map_or(Some(now), |end| end.at);
        vec![
            Some(term.holder.clone()),
            term.from.map(|from| from.to_string()),
            term.from.zip(to).map(|(from, to)| between(from, to)),
            term.end.as_ref().map(ToString::to_string),
            term.token.map(|token| token.to_string()),
            outcome(term, found[0].work.as_deref()),
        ]
    };
    let header = ["HOLDER", "FROM", "LED FOR", "ENDED", "TOKEN", "OUTCOME"];
    let rows: Vec<_> = found[0].timeline.terms().map(row).collect();
    Ok(Table::new(false).print(&header, &rows)?)
}

/// The cell OUTCOME. The present term takes it from `work`, because in a minimum hold the work has ended but the leadership has not.
fn outcome(term: &Term, work: Option<&WorkRecord>) -> Option<String> {
    let (outcome, failure) = match &term.end {
        Some(end) => (end.outcome?, &end.failure),
        None => (work?.outcome.filter(|_| term.pause().is_none())?, &work?.failure),
    };
    let cause = failure
        .as_ref()
        .filter(|_| outcome.is_failure())
        .map(|failure| format!(" ({failure})"));
    Some(format!("{}{}", outcome.name(), cause.unwrap_or_default()))
}
