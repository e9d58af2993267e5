//! `leasewarden transfer`, `pause` and `resume`.

use std::{io, time::Duration};

use anyhow::bail;
use tokio::time::timeout;

use crate::{
    InstanceId, StreamName, Ttl,
    lock::{Holder, InvalidInput},
    placement::commands::Command,
    program::{
        options::{config::duration, store::Store},
        print::{note, short, step},
        process::stop_signal,
    },
};

/// Move a stream to another replica.
///
///   leasewarden transfer orders
///   leasewarden transfer orders --to orders-6c9f-b7wnq
///
/// The leader finishes its work, and releases the lock. This command waits, and
/// prints the new leader. If there is no standby, the same replica leads again. But
/// `leasewarden run` without --restart exits, and then nobody leads.
///
/// The leader is stopped at most once. If the standby of --to then does not take
/// over, this command fails. If that replica already leads, nothing happens.
///
/// If the replicas spread their streams, this one stays for 10 minutes, but another
/// one may move back.
///
/// On Kubernetes, you need the permissions get, create, update, list and watch on
/// Leases.
///
/// Exit codes: 0 if the stream has a new leader, 1 if not, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Transfer {
    /// The stream.
    stream: StreamName,

    /// The standby that should lead, as `leasewarden status -o wide` names it. It must run with --spread. Default: the next in line.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,

    /// How long to wait for the new leader.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "60s")]
    timeout: Duration,

    #[command(flatten)]
    store: Store,
}

/// Keep all replicas from leading a stream.
///
///   leasewarden pause orders --reason "schema migration" --for 2h
///
/// The leader is asked to stop: under `leasewarden run`, its command gets SIGTERM, even
/// if that is a job. When the work has ended, this command takes the lock. So it succeeds
/// only when nobody can lead. The pause lasts until `leasewarden resume`, or until
/// the time of --for has passed. `leasewarden status` shows it with its reason.
///
/// A job is also paused between its runs, and during its minimum hold, which ends.
///
/// To change the length of a pause, run this again with the same reason. No work runs
/// in between. Anybody can extend a pause, but only its user can shorten it.
///
/// On Kubernetes, you need the permissions get, create, update, list and watch on
/// Leases.
///
/// Exit codes: 0 if the stream is paused, 1 if not, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Pause {
    /// The stream.
    stream: StreamName,

    /// Why you pause it, for others to read.
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    reason: String,

    /// End the pause after this time. Default: never.
    #[arg(long = "for", value_name = "DURATION", value_parser = length)]
    length: Option<Ttl>,

    /// Also pause a stream that the store does not know, for example before its first start, or the Lease of another tool.
    #[arg(long)]
    allow_unknown: bool,

    /// How long to wait for the leader to stop.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "60s")]
    timeout: Duration,

    #[command(flatten)]
    store: Store,
}

/// End the pause of a stream, so that a replica can lead it again.
///
///   leasewarden resume orders
///
/// This never takes the lock from a leader.
///
/// Exit codes: 0 if the stream is not paused any more, 1 for a failure, 2 for wrong
/// usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Resume {
    /// The stream.
    stream: StreamName,

    /// Also end a pause that comes from spec.paused of a ChangeStreamLeader. Use this only if no operator runs.
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    store: Store,
}

pub(crate) async fn transfer(args: Transfer) -> anyhow::Result<()> {
    let command = command(&args.store, args.stream).await?;
    let leader = command
        .transfer(args.to.as_deref(), give_up(args.timeout)?, note)
        .await?;
    Ok(step(&leader.holder)?)
}

pub(crate) async fn pause(args: Pause) -> anyhow::Result<()> {
    let (locks, leases) = args.store.connect_for(&args.stream, args.allow_unknown).await?;
    let command = Command::for_any_stream(locks, args.stream.clone(), &user()).await?;
    if !args.allow_unknown && !command.is_known().await? {
        let unknown = command.unknown_stream();
        bail!("{unknown}. If it has not run yet, or not for a long time, add --allow-unknown");
    }
    if let Some(leases) = leases.filter(|_| !args.allow_unknown)
        && leases.get(&args.stream).await?.is_foreign()
    {
        bail!(
            "{} is the Lease of another tool, whose leader does not stop on request. To take the Lease as soon as it is free, and to label \
             it as Leasewarden's, add --allow-unknown",
            args.stream
        );
    }
    let length = args.length.unwrap_or(Ttl::MAX);
    command
        .pause(&args.reason, length, give_up(args.timeout)?)
        .await?;
    let end = args.length.map_or("until you resume it".to_owned(), |length| {
        format!("for {}", short(length.as_duration()))
    });
    Ok(step(&format!("{} is paused {end}", args.stream))?)
}

pub(crate) async fn resume(args: Resume) -> anyhow::Result<()> {
    let ended = command(&args.store, args.stream.clone())
        .await?
        .resume(args.force)
        .await?;
    let result = ended.map_or("was not paused".to_owned(), |pause| {
        format!("is resumed. It was paused: {pause}")
    });
    Ok(step(&format!("{} {result}", args.stream))?)
}

fn reason(text: &str) -> Result<String, InvalidInput> {
    Holder::pause_id(text, &user()).map(|_| text.to_owned())
}

fn length(text: &str) -> Result<Ttl, String> {
    let length = Ttl::new(duration(text)?)
        .ok()
        .filter(|length| length.as_millis() >= 1000);
    length.ok_or_else(|| "a pause must last from 1s to 68 years".to_owned())
}

async fn command(store: &Store, stream: StreamName) -> anyhow::Result<Command> {
    Ok(Command::new(store.connect_for(&stream, false).await?.0, stream, &user()).await?)
}

fn user() -> String {
    let names = ["USER", "LOGNAME", "POD_NAME"]
        .into_iter()
        .flat_map(std::env::var);
    let mut names = names.filter(|name| InstanceId::unique(name).is_ok());
    names.next().unwrap_or_else(|| "unknown user".to_owned())
}

/// Completes after `limit` or on a stop signal. The signal is caught so that the command also withdraws its request after Ctrl-C.
fn give_up(limit: Duration) -> io::Result<impl Future<Output = ()>> {
    let signal = stop_signal()?;
    Ok(async move { drop(timeout(limit, signal).await) })
}
