//! `leasewarden dashboard`: a live page of all leaders.

use std::{
    error::Error,
    io::{self, Write},
};

use super::{
    print::{note, without_secrets},
    store::Store,
};
use crate::{
    dashboard::{Commands, Dashboard, option},
    pages::Address,
    streams::Selection,
};

/// Stands for a store whose URL has a secret. With an empty `--store`, the command would use Kubernetes, so the shell must refuse that.
const SECRET_STORE: &str = "--store=\"${LEASEWARDEN_STORE:?set it to the URL of the store}\"";

/// Show who leads each stream, on a live page in your browser.
///
///   leasewarden dashboard                the streams of the namespace
///   leasewarden dashboard -A             the streams of all namespaces
///   leasewarden dashboard --store local  the streams in another store
///
/// This prints the address of the page, and runs until you press Ctrl-C. It only
/// reads, with your credentials. On Kubernetes, you need the permissions list and
/// watch on leases.coordination.k8s.io.
///
/// The page has no login, so each user of this machine can read it.
///
/// Exit codes: 1 for a failure, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// The address to listen on. It must be a loopback address. Port 0 chooses a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7080")]
    listen: Address,

    /// Show the streams of all namespaces.
    #[arg(long, short = 'A')]
    all_namespaces: bool,

    /// Show only streams whose Leases have these labels, such as team=shop.
    #[arg(long, short = 'l', value_name = "LABELS")]
    selector: Option<String>,

    #[command(flatten)]
    store: Store,
}

pub(super) fn run(args: Args, is_plugin: bool) -> Result<(), Box<dyn Error>> {
    if !args.listen.is_loopback() {
        return Err(format!(
            "anybody who can connect to {} could read your streams. Listen on 127.0.0.1. To see the page on another machine, forward the \
             port with ssh -L",
            args.listen
        )
        .into());
    }
    // The page gets a thread of its own, so that it still answers while a long list is read.
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(2).enable_all().build()?.block_on(async {
        let streams = args.store.streams().await?;
        if streams.leases().is_none() && (args.all_namespaces || args.selector.is_some()) {
            return Err("--all-namespaces and --selector are only for kubernetes".into());
        }
        let (title, options) = match streams.leases() {
            Some(_) if args.all_namespaces => cluster(&args, "all namespaces"),
            Some(leases) => cluster(&args, &format!("namespace {}", leases.namespace)),
            None => other_store(&args.store),
        };
        let dashboard = Dashboard {
            title,
            commands: Commands {
                program: if is_plugin {
                    "kubectl leasewarden"
                } else {
                    "leasewarden"
                },
                options,
                namespace: streams.leases().map(|leases| leases.namespace.clone()),
                name_prefix: args.store.locks.name_prefix().map(str::to_owned),
            },
            selection: Selection {
                all_namespaces: args.all_namespaces,
                labels: args.selector,
                renewals: true,
                ..Selection::default()
            },
            streams,
        };
        let listener = args.listen.listen("dashboard", "--listen").await?;
        writeln!(io::stdout(), "http://{}/", listener.local_addr()?)?;
        note("open this address in your browser. Press Ctrl-C to stop");
        Err(dashboard.serve(listener, |text| note(text)).await.into())
    })
}

/// The cluster's name on the page, and the options that choose it.
fn cluster(args: &Args, scope: &str) -> (String, Vec<String>) {
    let cluster = &args.store.locks.cluster;
    let file = cluster
        .kubeconfig
        .as_ref()
        .and_then(|file| std::path::absolute(file).ok());
    let context = cluster.context.as_deref().filter(|name| !name.is_empty());
    let title = [
        context.or(Some("Kubernetes")),
        Some(scope),
        args.selector.as_deref(),
    ];
    let options = [
        // Otherwise the variable would choose the store of a copied command.
        std::env::var_os("LEASEWARDEN_STORE").map(|_| option("store", "kubernetes")),
        file.map(|file| option("kubeconfig", &file.to_string_lossy())),
        context.map(|name| option("context", name)),
    ];
    (
        title.into_iter().flatten().collect::<Vec<_>>().join(", "),
        options.into_iter().flatten().collect(),
    )
}

/// The same for a store outside Kubernetes. Neither has a password.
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
