//! `leasewarden wait`: waits until a stream works, has a leader, or has none.

use std::{str::FromStr, time::Duration};

use anyhow::bail;
use clap::ValueEnum;
use tokio::time::{Instant, sleep};

use crate::{
    StreamName,
    program::{
        observe::{ObservedStream, Reader, state::StreamState},
        options::{config::duration, store::Store},
        print::{note, step},
        text::printable,
    },
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Wait until a stream works, has a leader, or has none.
///
/// Wait until the state is Leading. After repeated failures, that takes a minute of work:
///
///   leasewarden wait orders --for working --timeout 2m
///
/// Wait until the lock is held, until it is free, or until a certain Pod holds it.
/// The minimum hold of a finished job counts as held:
///
///   leasewarden wait orders --for held
///   leasewarden wait orders --for free
///   leasewarden wait orders --for holder=orders-6c9f-b7wnq
///
/// Wait for a STATE of `leasewarden status`. working is the same as state=Leading:
///
///   leasewarden wait report --for state=Idle
///
/// Exit codes: 0 if the stream is in this state, 1 if the time ran out, 2 for a
/// failure, for example if the store does not respond.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The stream. It need not exist yet.
    stream: StreamName,

    /// The condition: working, held, free, holder=NAME, or state=STATE. NAME is the name of a Pod, or an instance id as `leasewarden who`
    /// prints it.
    #[arg(long = "for", value_name = "STATE")]
    goal: Goal,

    /// How long to wait. With 0s, it checks only once.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    timeout: Duration,

    #[command(flatten)]
    store: Store,
}

#[derive(Debug, Clone)]
enum Goal {
    Held,
    Free,
    HeldBy(String),
    State(StreamState),
}

impl FromStr for Goal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (state, name) = text.split_once('=').unwrap_or((text, ""));
        match (&*state.to_lowercase(), name) {
            ("held", "") => Ok(Self::Held),
            ("free", "") => Ok(Self::Free),
            ("holder", name) if !name.is_empty() => Ok(Self::HeldBy(name.to_owned())),
            ("working", "") => Ok(Self::State(StreamState::Leading)),
            ("state", name) => StreamState::from_str(name, true)
                .map(Self::State)
                .map_err(|_| format!("use one of the states {:?}", StreamState::value_variants())),
            _ => Err("use working, held, free, holder=NAME, or state=STATE".to_owned()),
        }
    }
}

impl Goal {
    /// Whether the goal is reached, and a sentence about the stream.
    async fn check(&self, streams: &Reader, row: ObservedStream) -> (bool, String) {
        let holder = row.working_holder();
        let is_reached = match self {
            Self::State(wanted) => {
                let mut rows = [row];
                // The state of a stream without a leader depends on whether it is declared, which only its ChangeStreamLeader tells. If
                // that cannot be read, the stream counts as not declared.
                if let Some(leases) = streams.leases().filter(|_| rows[0].leader().is_none()) {
                    let _ = leases.add_history(false, &mut rows).await;
                }
                let (state, why) = rows[0].state(streams.now().await);
                return (state == *wanted, format!("{state}. {why}"));
            }
            Self::Held => holder.is_some(),
            Self::Free => holder.is_none(),
            Self::HeldBy(name) => holder.is_some_and(|holder| {
                holder == name || printable(holder) == *name || row.pod() == Some(name)
            }),
        };
        (is_reached, row.summary())
    }
}

/// Returns whether the stream reached the goal before the timeout.
pub(crate) async fn run(args: Args) -> anyhow::Result<bool> {
    let streams = args.store.streams(Some(&args.stream)).await?;
    let begun = Instant::now();
    let mut has_answered = false;
    loop {
        let is_over = begun.elapsed() >= args.timeout;
        match streams.get(&args.stream).await {
            Ok(stream) => {
                let problem = if has_answered {
                    None
                } else {
                    streams.why_missing(&stream).await
                };
                has_answered = true;
                let (is_reached, summary) = args.goal.check(&streams, stream).await;
                if let Some(problem) = problem {
                    // Require the namespace before reporting success, because every stream is free in a misspelt one. While we still
                    // wait, a missing namespace is no error: it may be created later.
                    if is_reached {
                        streams.require_namespace().await?;
                    }
                    note(problem);
                }
                if is_reached {
                    step(&summary)?;
                    return Ok(true);
                }
                if is_over {
                    note(format!(
                        "gave up after {}s: {}. To wait longer for {}, raise --timeout",
                        args.timeout.as_secs_f64(),
                        summary.trim_end_matches('.'),
                        args.stream
                    ));
                    return Ok(false);
                }
            }
            // Keep polling if the store has answered before, because it may be restarting.
            Err(_) if has_answered && !is_over => {}
            Err(error) => bail!(error),
        }
        sleep(POLL_INTERVAL.min(args.timeout.saturating_sub(begun.elapsed()))).await;
    }
}
