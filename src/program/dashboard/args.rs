//! The arguments of `leasewarden dashboard`.

use crate::program::{http::Address, observe::Selection, options::store::Store};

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
pub(crate) struct Args {
    /// The address to listen on. It must be a loopback address. Port 0 chooses a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7080")]
    pub(crate) listen: Address,

    #[command(flatten)]
    pub(crate) selection: Selection,

    #[command(flatten)]
    pub(crate) store: Store,
}
