//! `leasewarden verify`: whether a fencing token belongs to the current leader.

use crate::{
    StreamName,
    program::{
        options::store::Store,
        print::{note, step},
    },
};

/// Check whether a fencing token belongs to the current leader.
///
///   leasewarden verify orders 4711 && ./write-orders
///
/// Under `leasewarden run`, this uses its store, namespace, name prefix, kubeconfig
/// and context, unless you give these options.
///
/// The leader can change just after the check. So this makes late writes of a
/// former leader rare, but does not prevent them. To prevent them, let your
/// database compare the tokens.
///
/// Exit codes: 0 if the token is valid, 1 if it is not, 2 for a failure, for
/// example if the store does not respond.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The stream.
    stream: StreamName,

    /// The fencing token that the leader got with the lock. `leasewarden run` passes it to the command as LEASEWARDEN_TOKEN.
    #[arg(value_name = "TOKEN", value_parser = clap::value_parser!(i64).range(1..))]
    token: i64,

    #[command(flatten)]
    store: Store,
}

/// Returns whether the token is valid.
pub(crate) async fn run(args: Args) -> anyhow::Result<bool> {
    let streams = args.store.streams(Some(&args.stream)).await?;
    let stream = streams.get(&args.stream).await?;
    let token = args.token;
    let why = match (stream.working_holder(), stream.token()) {
        (Some(holder), Some(valid)) if valid == token => {
            step(&format!("{token} is the token of the current leader, {holder}"))?;
            return Ok(true);
        }
        (Some(holder), Some(valid)) => format!("{holder} leads with token {valid}"),
        (Some(holder), None) => format!("{holder} leads, but has no fencing token"),
        (None, _) => streams.why_no_leader(&stream).await,
    };
    note(format!("{token} is not valid: {why}"));
    Ok(false)
}
