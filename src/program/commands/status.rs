//! `leasewarden status`: who leads each stream, and whether its work gets done.

mod output;

use anyhow::bail;

use self::output::{Output, Printer};
use crate::{
    LockError, StreamName,
    program::{
        observe::{ObservedStream, Reader, Selection},
        options::store::Store,
        print::note,
    },
};

const NO_LEADER: &str = "found no leader. If your program leads, check that it uses the same --store";

/// Show who leads each stream, and whether its work gets done.
///
///   leasewarden status                   all streams of the namespace
///   leasewarden status orders -w         one stream, and each later change
///   leasewarden status -A -o wide        all namespaces, with Pods, nodes and causes
///   leasewarden status -A --all-leases   also the leaders that other tools elect
///
/// The columns:
///
///   HOLDER       the replica that leads, or "paused:" and the reason
///   SINCE        how long it has led, or how long there has been no leader
///   EXPIRES IN   when the lock expires, unless the leader renews it
///   TOKEN        the fencing token of the leader
///   STANDBYS     how many replicas could take over. Only for streams whose replicas
///                run with --spread. -o wide names them
///   REASON       why nobody leads. `leasewarden history --help` explains the values
///   PREVIOUS     how the previous leadership ended. Replaces REASON with -o wide
///   STATE        Leading, Idle, Paused, Overdue, Failing or NoLeader
///   LAG          how far the work is behind its input, if it reports that
///   WHY          why the stream is in its state. Only with -o wide. Otherwise, the
///                causes of Failing and Overdue follow on standard error
///
/// REASON and PREVIOUS need Leases. Without the operator, PREVIOUS is often empty.
///
/// Exit codes: 0 for success, 1 for a failure or if there is no such stream, 2 for
/// wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The stream to show. Default: all streams.
    #[arg(value_name = "STREAM", conflicts_with_all = ["all_namespaces", "labels"])]
    stream: Option<StreamName>,

    #[command(flatten)]
    selection: Selection,

    /// The output format. table shortens names and omits columns to fit your terminal. wide never does, and has more columns. On
    /// Kubernetes, json and yaml show ChangeStreamLeader objects, and name prints the names of the Leases, for use with kubectl.
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Table)]
    output: Output,

    /// Keep running, and print each change of leadership or state.
    #[arg(long, short = 'w')]
    watch: bool,

    #[command(flatten)]
    store: Store,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let everywhere = args.selection.all_namespaces;
    let is_named = args.stream.is_some();
    let selection = Selection {
        stream: args.stream,
        ..args.selection
    };
    let streams = args.store.selected(&selection).await?;
    let leases = streams.leases();
    let mut rows = streams.list(&selection).await?;
    match (rows.first(), leases) {
        (None, _) => {
            // A watch accepts a missing namespace, because it may be waiting for the namespace to be created.
            if !everywhere && !args.watch {
                streams.require_namespace().await?;
            }
            note(why_empty(&streams, &selection).await);
        }
        (Some(first), Some(leases)) => {
            leases.require(first).await?;
            if args.output != Output::Name {
                leases
                    .add_history(everywhere, &mut rows)
                    .await
                    .unwrap_or_else(note);
            }
        }
        (Some(row), None) if is_named && !args.watch && !row.exists() => {
            bail!(why_empty(&streams, &selection).await);
        }
        (Some(_), None) => streams.unused().into_iter().for_each(note),
    }
    streams.standbys(&mut rows).await;
    let mut printer = Printer::new(&streams, args.output, everywhere);
    if args.watch {
        printer.print(&rows).await?;
        let report = async |changed: Result<Vec<ObservedStream>, LockError>| {
            let changed =
                changed.inspect_err(|error| note(format!("cannot watch the streams, trying again: {error}")));
            let mut changed = changed.unwrap_or_default();
            if printer.may_show_standbys() {
                streams.standbys(&mut changed).await;
            }
            printer.print(&changed).await
        };
        streams.watch(&selection, rows, report).await
    } else if is_named && leases.is_some() {
        // As in kubectl, an object that is asked for by name is not in a list.
        printer.print(&rows).await
    } else {
        printer.print_list(&rows).await?;
        // Fail if the named stream has no leader, even if it has a row for its failures. Scripts rely on this exit code.
        if is_named && rows.iter().all(|row| row.leader().is_none()) {
            // It has a row, so the store is the right one. Omit the advice on --store: the stream may be a job between two runs.
            bail!("found no leader at the moment");
        }
        Ok(())
    }
}

async fn why_empty(streams: &Reader, selection: &Selection) -> String {
    let mut hint = "A stream appears when a program first asks for its lock".to_owned();
    if !selection.all_leases {
        hint += ". Add --all-leases to see the elections of other tools";
    }
    match streams.leases() {
        None => streams.unused().map_or(NO_LEADER.to_owned(), |unused| {
            format!("found no leader: {unused}")
        }),
        Some(_) if selection.all_namespaces => format!("found no streams in any namespace. {hint}"),
        Some(leases) => leases.namespace_problem().await.unwrap_or_else(|| {
            let namespace = &leases.namespace;
            format!("found no streams in namespace {namespace}. {hint}. Use -A to look in all namespaces")
        }),
    }
}
