//! `leasewarden who`: the leader of a stream, for scripts.

use crate::{
    StreamName,
    program::{
        options::store::Store,
        print::{note, step},
    },
};

/// Print the instance id of the replica that leads a stream.
///
///   leasewarden who orders
///   leader=$(leasewarden who orders) || echo "nobody leads"
///
/// Exit codes: 0 if a replica leads, 1 if none does, 2 for a failure, for example
/// if the store does not respond.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The stream.
    stream: StreamName,

    #[command(flatten)]
    store: Store,
}

/// Returns whether a replica leads.
pub(crate) async fn run(args: Args) -> anyhow::Result<bool> {
    let streams = args.store.streams(Some(&args.stream)).await?;
    let stream = streams.get(&args.stream).await?;
    match stream.working_holder() {
        Some(holder) => step(holder)?,
        None => note(streams.why_no_leader(&stream).await),
    }
    Ok(stream.working_holder().is_some())
}
