//! The arguments of `leasewarden serve`.

#![allow(clippy::doc_markdown, rustdoc::bare_urls)] // --help prints these comments

use std::path::PathBuf;

use crate::program::{
    http::{Address, listen::Listen},
    log::Log,
    options::store::Store,
};

/// Serve leader election and locks over HTTP, for programs in any language.
///
/// Run this next to your program: as a sidecar in its Pod, or as a service on its
/// machine. To lead the stream orders, your program sends this request:
///
///   curl --no-buffer -X POST http://127.0.0.1:7070/v1/streams/orders/lead
///
///   {"event":"waiting"}
///   {"event":"leading","sent_ms":40,"token":7,"valid_ms":13571}
///
/// The response does not end: a new line follows every few seconds. Your program
/// leads until sent_ms + valid_ms milliseconds after it sent the request, and later
/// lines extend that time. If the time runs out, your program must stop its work.
///
/// If your program closes the connection or crashes, the lock is released, and
/// another replica can lead.
///
/// This page has the API, and leads to the guides for Python, Node.js, Java and bash:
///
///   https://github.com/leasewarden/leasewarden/blob/main/docs/http.md
///
/// Other requests:
///
///   POST /v1/streams/orders/acquire  take the lock: {"instance": "my-pod-x7k2"}
///   POST /v1/streams/orders/renew    extend it, with the same body
///   POST /v1/streams/orders/release  release it, with the same body
///   GET  /v1/streams/orders          show the lock
///   GET  /leader/orders              show who leads
///   GET  /is-leader/orders           status 200 if a client of this server leads,
///                                    and 503 if not
///   GET  /openapi.json               the OpenAPI description of these requests
///   GET  /healthz, /readyz           probes
///   GET  /metrics                    metrics for Prometheus
///
/// Do not use /is-leader as a readiness probe. Standbys would never be ready, so a
/// rolling update would never finish.
///
/// Your user or service account needs the permissions get, create, update, list and
/// watch on leases.coordination.k8s.io. If the cluster confirms at the start that the
/// server may use no Lease, /readyz fails until you grant them.
///
/// After SIGTERM, the server asks its clients to stop, and waits until their work has
/// ended, or until it gets a second signal.
///
/// Exit codes: 0 after SIGTERM, 1 for a failure, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// The address to listen on, or a Unix socket, such as unix:/run/leasewarden.sock. :7070 means all addresses. If other machines
    /// can connect, you must also set --token-file.
    #[arg(
        long,
        env = "LEASEWARDEN_LISTEN",
        value_name = "ADDRESS",
        default_value = "127.0.0.1:7070"
    )]
    pub(crate) listen: Listen,

    /// A file with a bearer token that you choose. Clients must then send the header Authorization: Bearer TOKEN with each request,
    /// except to /healthz and /readyz. An empty value is an error.
    #[arg(long, env = "LEASEWARDEN_TOKEN_FILE", value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,

    /// Also serve /metrics, /healthz and /readyz at this address, such as :8081, so that Kubernetes and Prometheus can reach a sidecar.
    /// It needs no token, and has no route to the locks.
    // No variable, because Pods already set LEASEWARDEN_METRICS_BIND_ADDRESS for `run`, and their `serve` must not take that port.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) metrics_bind_address: Option<Address>,

    /// While a program leads the stream orders, label its Pod leasewarden.dev/leads.orders=true, so that a Service can select the
    /// leader. This needs the environment variable POD_NAME and the permissions patch and list on pods.
    #[arg(long, env = "LEASEWARDEN_LABEL_LEADER")]
    pub(crate) label_leader: bool,

    /// Spread the streams over all servers that have this option, so that each leads about as many. A client whose stream moves gets the
    /// event stopping, and must ask to lead again. Jobs and plain locks do not move.
    #[arg(long, env = "LEASEWARDEN_SPREAD")]
    pub(crate) spread: bool,

    #[command(flatten)]
    pub(crate) store: Store,

    #[command(flatten)]
    pub(crate) log: Log,
}
