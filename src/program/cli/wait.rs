//! `leasewarden wait`: waits until a stream has a leader, or none.

use std::{
    error::Error,
    io::{self, Write},
    str::FromStr,
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{config::duration, print::note, store::Store};
use crate::{
    StreamName,
    program::{observe::ObservedStream, text::printable},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Wait until a stream has a leader, or none.
///
/// After a deployment, wait until an instance leads:
///
///   leasewarden wait orders --for held --timeout 2m
///
/// Wait until nobody leads, or until a certain Pod leads:
///
///   leasewarden wait orders --for free
///   leasewarden wait orders --for holder=orders-6c9f-b7wnq
///
/// Exit codes: 0 if the stream is in this state, 1 if the time ran out, 2 for a
/// failure, for example if the store does not respond.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The stream. It need not exist yet.
    #[arg(value_name = "STREAM")]
    stream: StreamName,

    /// The state to wait for: held, free, or holder=NAME. NAME is the name of a Pod, or of an instance as `leasewarden who` prints it.
    #[arg(long = "for", value_name = "STATE")]
    state: State,

    /// How long to wait. With 0s, it checks only once.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    timeout: Duration,

    #[command(flatten)]
    store: Store,
}

#[derive(Debug, Clone)]
enum State {
    Held,
    Free,
    HeldBy(String),
}

impl FromStr for State {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (state, name) = text.split_once('=').unwrap_or((text, ""));
        match (&*state.to_lowercase(), name) {
            ("held", "") => Ok(Self::Held),
            ("free", "") => Ok(Self::Free),
            ("holder", name) if !name.is_empty() => Ok(Self::HeldBy(name.to_owned())),
            _ => Err("use held, free, or holder=NAME".to_owned()),
        }
    }
}

impl State {
    fn is_reached(&self, row: &ObservedStream) -> bool {
        let holder = row.working_holder();
        match self {
            Self::Held => holder.is_some(),
            Self::Free => holder.is_none(),
            Self::HeldBy(name) => holder.is_some_and(|holder| {
                holder == name || printable(holder) == *name || row.pod() == Some(name)
            }),
        }
    }
}

/// Returns whether the stream was in that state in time.
pub(crate) async fn run(args: Args) -> Result<bool, Box<dyn Error>> {
    let streams = args.store.streams().await?;
    let begun = Instant::now();
    let mut has_answered = false;
    loop {
        let is_over = begun.elapsed() >= args.timeout;
        match streams.get(&args.stream).await {
            Ok(stream) => {
                if !has_answered && let Some(problem) = streams.namespace_problem(&stream).await {
                    note(problem);
                }
                has_answered = true;
                if args.state.is_reached(&stream) {
                    writeln!(io::stdout(), "{}", printable(&stream.summary()))?;
                    return Ok(true);
                }
                if is_over {
                    note(format!(
                        "gave up after {}s: {}",
                        args.timeout.as_secs_f64(),
                        stream.summary()
                    ));
                    return Ok(false);
                }
            }
            // The store may be restarting.
            Err(_) if has_answered && !is_over => {}
            Err(error) => return Err(error.into()),
        }
        sleep(POLL_INTERVAL.min(args.timeout.saturating_sub(begun.elapsed()))).await;
    }
}
