//! `leasewarden release`: releases the lock of a crashed leader.

mod prepared;

use std::{
    io::{self, IsTerminal, Write},
    ops::ControlFlow,
    time::{Duration, SystemTime},
};

use anyhow::{bail, ensure};

use crate::{
    StreamName,
    lock::Holder,
    program::{
        options::store::Store,
        print::{is_confirmed, note, short},
        text::printable,
    },
};

/// A longer check is refused, because nobody would wait for it.
const LONGEST_CHECK: Duration = Duration::from_secs(3600);

/// Release the lock of a crashed leader, without waiting for the TTL.
///
/// Only do this if you are sure that the leader no longer runs. If it was only cut
/// off from the store, two replicas work at the same time until it notices.
///
///   leasewarden release orders
///
/// You rarely need this. A leader that shuts down releases its lock itself. After a
/// crash, another replica takes over when the container restarts, or else when the
/// TTL has passed. Use this command if the TTL is too long to wait.
///
/// This command first watches the lock for up to half of the TTL. If the leader
/// renews the lock in that time, the command does not release it. To end such a
/// leadership, stop the leader. If this check would take more than an hour, as
/// after `run --min-hold 23h`, you must use --force. So must you for a running job
/// that never renews its lock, and for the leader of another tool, which may renew
/// only just before its lock expires.
///
/// On Kubernetes, you need the permissions get and update on Leases.
///
/// Exit codes: 0 if the lock is free, 1 if it was not released, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The stream.
    stream: StreamName,

    /// Do not ask for confirmation. Scripts need this, because they have no terminal.
    #[arg(long, short = 'y')]
    yes: bool,

    /// Do not check whether the leader still renews the lock. If it still runs, two replicas work at the same time until its next
    /// renewal. After --min-hold, the same job may run again.
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    store: Store,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    ensure!(
        args.yes || io::stdin().is_terminal(),
        "cannot ask for confirmation, because standard input is not a terminal. If you are sure that the leader no longer runs, add --yes"
    );
    let streams = args.store.own_streams(Some(&args.stream)).await?;
    streams.unused().into_iter().for_each(note);
    let stream = streams.get(&args.stream).await?;
    if let Some(text) = stream
        .holder()
        .and_then(|holder| Holder::of(holder).explain_pause("the stream"))
    {
        bail!(text);
    }
    let never_renews = stream
        .work
        .as_ref()
        .is_some_and(|work| work.never_renews && work.outcome.is_none());
    // Only our leaders have a fencing token. The labels prove nothing, because a Lease may be shared with another library.
    let is_another_tool = stream.token().is_none();
    if let Some(holder) = stream.holder()
        && (never_renews || is_another_tool)
        && !args.force
    {
        let problem = if never_renews {
            "never renews its lock, so no check can tell whether its job still runs"
        } else {
            "belongs to another tool, which may renew only just before the expiry, so no check can tell whether it still runs"
        };
        bail!("{holder} {problem}. If you are sure that it does not, use --force");
    }
    let (mut is_told, mut too_long) = (false, None);
    let wait = |holder: &str, left: Duration| {
        if args.force || left > LONGEST_CHECK {
            too_long = (!args.force).then(|| short(left));
            return ControlFlow::Break(());
        }
        let left = left.as_secs() + 1;
        if !std::mem::replace(&mut is_told, true) {
            note(format!(
                "checking for {left}s whether {holder} still renews the lock. --force skips this check"
            ));
        } else if io::stderr().is_terminal() {
            // The spaces erase a longer number.
            let _ = write!(io::stderr(), "\r{left}s left  \r");
        }
        ControlFlow::Continue(())
    };
    let Some(release) = prepared::prepare(&streams, &args.stream, wait).await? else {
        writeln!(io::stdout(), "nothing to release: nobody holds the lock")?;
        return Ok(());
    };
    let holder = printable(&release.holder);
    if let Some(check) = too_long {
        bail!(
            "it would take {check} to check whether {holder} still renews the lock. If you are sure that it no longer runs, use --force"
        );
    }
    let doubt = if args.force {
        "was not checked, so".to_owned()
    } else {
        format!("has not renewed the lock for {}, but", short(release.silence))
    };
    let work = stream.work.as_ref();
    let end_of_job = match stream.holder() {
        Some(leader) => (stream.phase.is_flagged_hold() && leader == release.holder).then_some("has ended"),
        None => work
            .and_then(|work| work.hold_on_record(SystemTime::now()))
            .map(|_| "has crashed or lost its lock"),
    };
    let question = if let Some(end) = end_of_job {
        note(format!(
            "the job of {holder} {end}. Without its minimum hold, another replica may run it again"
        ));
        "End the minimum hold?".to_owned()
    } else {
        note(format!(
            "{holder} {doubt} it may still be running. If it is, two instances will work at the same time"
        ));
        format!("Are you sure that {holder} no longer runs?")
    };
    if !args.yes && !is_confirmed(&question)? {
        bail!("the lock was not released, because you did not confirm it");
    }
    release.write.await?;
    writeln!(io::stdout(), "released the lock of {holder}")?;
    Ok(())
}
