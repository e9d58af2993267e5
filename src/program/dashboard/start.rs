//! Starts the dashboard, and describes its store for the page.

use std::io::{self, Write};

use tokio::sync::watch;

use super::{Args, board::Board, commands::Commands, follow::follow, routes::routes};
use crate::{
    lease::Naming,
    program::{
        http,
        observe::Selection,
        options::store::Store,
        print::{note, without_secrets},
        process::block_on_threads,
        usage::usage,
    },
    support::shell::option,
};

/// Replaces a store URL that has a secret in copied commands. `:?` makes the shell say what is missing.
const SECRET_STORE: &str = "--store=\"${LEASEWARDEN_STORE:?set it to the URL of the store}\"";

/// Returns only if it cannot start, or if the store refuses the first read.
pub(crate) fn run(args: &Args, is_plugin: bool) -> anyhow::Result<()> {
    if !args.listen.is_loopback() {
        return Err(usage(format!(
            "anybody who can connect to {} could read your streams. Listen on 127.0.0.1. To see the page on another machine, forward the \
             port with ssh -L",
            args.listen
        )));
    }
    // The page gets a thread of its own, so that it still answers while a long list is read.
    block_on_threads(async {
        let selection = Selection {
            renewals: true,
            ..args.selection.clone()
        };
        let streams = args.store.selected(&selection).await?;
        let (title, options) = match streams.leases() {
            Some(_) if selection.all_namespaces => cluster(args, "all namespaces"),
            Some(leases) => cluster(args, &format!("namespace {}", leases.namespace)),
            None => other_store(&args.store),
        };
        let commands = Commands {
            program: if is_plugin {
                "kubectl leasewarden"
            } else {
                "leasewarden"
            },
            options,
            namespace: streams.leases().map(|leases| leases.namespace.clone()),
            naming: match (streams.leases(), args.store.locks.name_prefix.as_deref()) {
                (Some(leases), _) => leases.naming.clone(),
                // Build the naming without validation, because a key prefix in Redis need not be a DNS label.
                (None, Some(prefix)) => Naming::Prefixed(prefix.to_owned()),
                (None, None) => Naming::Derived,
            },
        };
        let listener = args.listen.listen("dashboard", "--listen").await?;
        writeln!(io::stdout(), "http://{}/", listener.local_addr()?)?;
        streams.unused().into_iter().for_each(note);
        note("open this address in your browser. Press Ctrl-C to stop");
        let (board, reader) = watch::channel(Board::default());
        tokio::spawn(http::serve(listener, routes(reader, title, commands)));
        Err(follow(&streams, &selection, &board).await.into())
    })
}

/// The cluster's name on the page, and the options that choose it.
fn cluster(args: &Args, scope: &str) -> (String, Vec<String>) {
    let cluster = &args.store.locks.cluster;
    let file = cluster
        .kubeconfig
        .as_ref()
        .and_then(|file| std::path::absolute(file).ok());
    let context = cluster.context.as_deref();
    let title = [
        context.or(Some("Kubernetes")),
        Some(scope),
        args.selection.labels.as_deref(),
    ];
    let options = [
        // If `LEASEWARDEN_STORE` is set, name the store explicitly. Otherwise that variable would choose the store of a copied command.
        std::env::var_os("LEASEWARDEN_STORE").map(|_| option("store", "kubernetes")),
        file.map(|file| option("kubeconfig", &file.to_string_lossy())),
        context.map(|name| option("context", name)),
    ];
    (
        title.into_iter().flatten().collect::<Vec<_>>().join(", "),
        options.into_iter().flatten().collect(),
    )
}

/// The page's title for a store outside Kubernetes, and the options that choose that store. Passwords are left out of both.
fn other_store(store: &Store) -> (String, Vec<String>) {
    let store = store.absolute().to_string_lossy().into_owned();
    let is_file = store.starts_with('@') || store.starts_with("local:");
    if is_file || without_secrets(&store) == store {
        let options = vec![option("store", &store)];
        (store, options)
    } else {
        (without_secrets(&store), vec![SECRET_STORE.to_owned()])
    }
}
