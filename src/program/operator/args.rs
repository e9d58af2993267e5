//! The arguments of `leasewarden operator`.

#![allow(clippy::doc_markdown)] // --help prints these comments

use std::{path::PathBuf, time::Duration};

use anyhow::bail;
use clap::{ValueEnum, builder::PossibleValue};

use crate::{
    Ttl,
    crd::StatusPolicy,
    lease::{ConnectError, is_namespace},
    program::{
        http::Address,
        log::Log,
        options::config::{Cluster, duration, not_empty, ttl},
    },
};

/// Run the operator, which lets `kubectl get csleaders` show who leads.
///
/// The operator watches the Leases that Leasewarden's locks use. It finds them by
/// their labels, creates a ChangeStreamLeader for each, and updates its status. It
/// grants no locks, so your leaders keep running if the operator is down.
///
/// If you run several replicas, they elect one that writes the statuses. The others
/// watch too, so that they can take over at once. All replicas serve /healthz,
/// /readyz and /metrics.
///
/// The operator needs these permissions. Grant them with a Role in each namespace
/// that it watches, or with a ClusterRole:
///
///   leases.coordination.k8s.io                   get, list, watch
///   changestreamleaders.leasewarden.dev          list, watch, create, patch, delete
///   changestreamleaders/status.leasewarden.dev   update
///   events.events.k8s.io                         create, patch
///
/// With --events=false, it does not need the last line. With
/// --delete-unused-leases-after, it also needs delete on Leases. In each
/// --crash-takeover-namespace, it needs list and watch on Pods, and update on Leases.
/// In each --pause-namespace, it needs create and update on Leases. The ClusterRole
/// of --opt-in-role needs list and watch on Pods, and create and update on Leases.
///
/// In its own namespace, it also needs this, except with --leader-election=false:
///
///   leases.coordination.k8s.io                   get, list, watch, create, update
///
/// If a permission or the CRD is missing, or the API server does not respond, the
/// operator logs that and tries again.
///
/// Exit codes: 0 after SIGTERM, 1 for a failure, 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[allow(clippy::struct_excessive_bools, reason = "switches of a command line")]
pub(crate) struct Args {
    /// The namespace to watch. For several, repeat the option or separate them with commas. Default: all namespaces.
    #[arg(
        long,
        short = 'n',
        env = "LEASEWARDEN_NAMESPACE",
        value_name = "NAME",
        value_parser = namespace,
        value_delimiter = ','
    )]
    pub(crate) namespace: Vec<String>,

    /// Create a ChangeStreamLeader for every Lease that has none. With =false, the operator only updates those that you create.
    #[arg(long, env = "LEASEWARDEN_DISCOVERY", default_value_t = true, switch())]
    pub(crate) discovery: bool,

    /// Also show the elections of other tools, such as the scheduler and most operators. The operator never writes to their Leases.
    /// They have no metrics or alerts, unless you write a ChangeStreamLeader for them.
    #[arg(long, env = "LEASEWARDEN_ALL_LEASES", default_value_t = false, switch())]
    pub(crate) all_leases: bool,

    /// When to write the status of objects without a spec.statusPolicy. Full: on every change of leadership, and in between to
    /// keep expirationTime in the future. TransitionsOnly: only on changes of leadership.
    #[arg(long, env = "LEASEWARDEN_STATUS_POLICY", default_value = "Full")]
    pub(crate) status_policy: StatusPolicy,

    /// The most status writes per second that only keep an expirationTime or a lag up to date. If that is not enough, EXPIRES has a
    /// limit instead of a time for some streams. The operator always writes changes of leadership or state at once.
    #[arg(
        long,
        env = "LEASEWARDEN_STATUS_WRITES_PER_SECOND",
        value_name = "N",
        default_value_t = 20
    )]
    pub(crate) status_writes_per_second: u32,

    /// Delete Leases, and their ChangeStreamLeaders, that have been free for this long, such as 24h. This is for programs with many
    /// short-lived streams. It keeps a Lease if you wrote a ChangeStreamLeader for it, if another tool such as Helm manages it, or if it
    /// has the annotation helm.sh/resource-policy=keep. Default: delete none.
    #[arg(
        long,
        env = "LEASEWARDEN_DELETE_UNUSED_LEASES_AFTER",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub(crate) delete_unused_leases_after: Option<Duration>,

    /// Never delete this Lease as unused, for example because its programs have no permission to create it again. For several, repeat
    /// the option or separate them with commas.
    #[arg(long, env = "LEASEWARDEN_KEEP_LEASE", value_name = "NAMESPACE/NAME", value_parser = lease, value_delimiter = ',')]
    pub(crate) keep_lease: Vec<String>,

    /// Enable crash takeover and spec.paused in each namespace whose admin has granted the permissions for both, by binding this
    /// ClusterRole. That never applies to the operator's own namespace, kube-system or kube-node-lease. Default: no namespace can opt in.
    #[arg(long, env = "LEASEWARDEN_OPT_IN_ROLE", value_name = "NAME", value_parser = role)]
    pub(crate) opt_in_role: Option<String>,

    /// The operator's service account, to which a namespace binds that role.
    #[arg(long, env = "LEASEWARDEN_OPT_IN_SERVICE_ACCOUNT", value_name = "NAMESPACE:NAME", value_parser = account)]
    pub(crate) opt_in_service_account: Option<String>,

    /// In this namespace, watch Pods, and release a lock as soon as its leader's container has ended. The leader must ask for that, as
    /// `run --crash-takeover` does. For several, repeat the option or separate them with commas. Default: none.
    #[arg(long, env = "LEASEWARDEN_CRASH_TAKEOVER_NAMESPACE", value_name = "NAME", value_parser = namespace, value_delimiter = ',')]
    pub(crate) crash_takeover_namespace: Vec<String>,

    /// Watch only the Pods with these labels there, such as app=orders. Default: all Pods.
    #[arg(
        long,
        env = "LEASEWARDEN_CRASH_TAKEOVER_POD_SELECTOR",
        value_name = "SELECTOR"
    )]
    pub(crate) crash_takeover_pod_selector: Option<String>,

    /// In this namespace, pause each stream whose ChangeStreamLeader has spec.paused. For several, repeat the option or separate them
    /// with commas. Default: none.
    #[arg(long, env = "LEASEWARDEN_PAUSE_NAMESPACE", value_name = "NAME", value_parser = namespace, value_delimiter = ',')]
    pub(crate) pause_namespace: Vec<String>,

    /// Let several replicas elect the one that writes. With =false, run only one replica.
    #[arg(long, env = "LEASEWARDEN_LEADER_ELECTION", default_value_t = true, switch())]
    pub(crate) leader_election: bool,

    /// The namespace of the Lease for that election. Default: $POD_NAMESPACE, or else the namespace of the kubeconfig or the service
    /// account.
    #[arg(long, env = "LEASEWARDEN_LEADER_ELECTION_NAMESPACE", value_name = "NAME", value_parser = not_empty)]
    pub(crate) leader_election_namespace: Option<String>,

    /// The name of the Lease for that election. It must be the same for all replicas.
    #[arg(
        long,
        env = "LEASEWARDEN_LEADER_ELECTION_LEASE_NAME",
        value_name = "NAME",
        default_value = "leasewarden-operator"
    )]
    pub(crate) leader_election_lease_name: String,

    /// How long the other replicas wait before they take over from a replica that has crashed. Until then, no statuses are updated.
    #[arg(
        long,
        env = "LEASEWARDEN_LEADER_ELECTION_TTL",
        value_name = "DURATION",
        value_parser = ttl,
        default_value = "15s"
    )]
    pub(crate) leader_election_ttl: Ttl,

    /// The address for /metrics, such as 127.0.0.1:8080. :8080 means all addresses, of IPv4 and IPv6. If empty, it is not served.
    #[arg(
        long,
        env = "LEASEWARDEN_METRICS_BIND_ADDRESS",
        value_name = "ADDRESS",
        value_parser = address,
        default_value = ":8080"
    )]
    pub(crate) metrics_bind_address: Bind,

    /// Serve the metrics over TLS, and only to authorized clients. A client sends a bearer token, which needs the verb get on the
    /// nonResourceURL /metrics. The operator asks the API server to check that. For this it needs the ClusterRole
    /// system:auth-delegator. You cannot combine this with --namespace.
    #[arg(long, env = "LEASEWARDEN_METRICS_SECURE", default_value_t = false, switch())]
    pub(crate) metrics_secure: bool,

    /// The folder with tls.crt and tls.key for --metrics-secure. The operator reads them again every minute. Default: a
    /// self-signed certificate.
    #[arg(long, env = "LEASEWARDEN_METRICS_CERT_DIR", value_name = "FOLDER")]
    pub(crate) metrics_cert_dir: Option<PathBuf>,

    /// The address for /healthz and /readyz, such as :8081. If empty, they are not served.
    #[arg(
        long,
        env = "LEASEWARDEN_HEALTH_PROBE_BIND_ADDRESS",
        value_name = "ADDRESS",
        value_parser = address,
        default_value = ":8081"
    )]
    pub(crate) health_probe_bind_address: Bind,

    /// Send a Kubernetes Event for each change of leadership.
    #[arg(long, env = "LEASEWARDEN_EVENTS", default_value_t = true, switch())]
    pub(crate) events: bool,

    #[command(flatten)]
    pub(crate) cluster: Cluster,

    #[command(flatten)]
    pub(crate) log: Log,
}

/// Adds `switch()` to `clap::Arg`. It is a trait, because the attribute `arg` can only call methods.
trait Switch {
    /// Accepts `--name`, `--name=true` and `--name=false`.
    fn switch(self) -> Self;
}

impl Switch for clap::Arg {
    fn switch(self) -> Self {
        self.value_name("BOOL")
            .action(clap::ArgAction::Set)
            .num_args(0..=1)
            .default_missing_value("true")
            .require_equals(true)
    }
}

impl ValueEnum for StatusPolicy {
    fn value_variants<'a>() -> &'a [Self] {
        &[Self::Full, Self::TransitionsOnly]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(match self {
            Self::Full => "Full".into(),
            Self::TransitionsOnly => "TransitionsOnly".into(),
        })
    }
}

/// The address to listen on, if any.
// An alias, because clap would take an `Option` in the struct for an optional argument.
type Bind = Option<Address>;

fn address(text: &str) -> Result<Bind, String> {
    (!text.is_empty()).then(|| text.parse()).transpose()
}

/// An entry of a list such as `shop, billing,`. It may be empty.
fn namespace(text: &str) -> Result<String, String> {
    let is_blank = text.trim().is_empty();
    // Do not trim a value of only spaces. It would become empty, which stands for all namespaces.
    let text = if is_blank { text } else { text.trim() };
    if text.is_empty() || is_namespace(text) {
        Ok(text.to_owned())
    } else {
        Err(ConnectError::Namespace(text.to_owned()).to_string())
    }
}

/// An entry of a list such as `shop/orders, shop/returns,`. It may be empty.
fn lease(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_lease = |(namespace, name): (&str, &str)| is_namespace(namespace) && !name.is_empty();
    if text.is_empty() || text.split_once('/').is_some_and(is_lease) {
        Ok(text.to_owned())
    } else {
        Err("name the Lease with its namespace, such as shop/orders".to_owned())
    }
}

/// Accepts only characters that need no quoting, because users copy the name into a shell as part of a command.
fn role(text: &str) -> Result<String, String> {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-.:_".contains(char);
    if !text.is_empty() && text.chars().all(is_plain) {
        Ok(text.to_owned())
    } else {
        Err("use a name of letters, digits and -.:_".to_owned())
    }
}

fn account(text: &str) -> Result<String, String> {
    match text.split(':').collect::<Vec<_>>()[..] {
        [namespace, name] if is_namespace(namespace) && role(name).is_ok() => Ok(text.to_owned()),
        _ => Err(
            "name the service account with its namespace, such as leasewarden-system:leasewarden".to_owned(),
        ),
    }
}

impl Args {
    /// Removes empty values, and refuses options that contradict each other.
    pub(crate) fn checked(mut self) -> anyhow::Result<Self> {
        self.namespace.retain(|name| !name.is_empty());
        self.crash_takeover_namespace.retain(|name| !name.is_empty());
        self.pause_namespace.retain(|name| !name.is_empty());
        self.crash_takeover_pod_selector
            .take_if(|selector| selector.is_empty());
        if self.metrics_secure && !self.namespace.is_empty() {
            bail!(
                "--metrics-secure cannot be combined with --namespace: it needs a permission for the whole cluster, which \
                        an operator for single namespaces does not have. Leave out one of them. To protect the port without \
                        --metrics-secure, use a NetworkPolicy"
            );
        }
        let is_watched = |name: &&String| self.namespace.is_empty() || self.namespace.contains(name);
        for (option, names) in [
            ("--crash-takeover-namespace", &self.crash_takeover_namespace),
            ("--pause-namespace", &self.pause_namespace),
        ] {
            if let Some(name) = names.iter().find(|name| !is_watched(name)) {
                bail!("{option}: the operator does not watch {name}. Add it to --namespace");
            }
        }
        if self.crash_takeover_pod_selector.is_some() && self.crash_takeover_namespace.is_empty() {
            bail!("--crash-takeover-pod-selector needs --crash-takeover-namespace");
        }
        if self.opt_in_role.is_some() != self.opt_in_service_account.is_some() {
            bail!("--opt-in-role and --opt-in-service-account need each other");
        }
        Ok(self)
    }
}
