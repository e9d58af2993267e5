//! Runs the checks and prints their findings. The checks of the cluster as a whole are here too.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::{
    api::admissionregistration::v1::{ValidatingWebhook, ValidatingWebhookConfiguration},
    apimachinery::pkg::{apis::meta::v1::LabelSelector, version::Info},
};
use kube::{
    Client, ResourceExt,
    api::{ListParams, ObjectList},
};

use super::{
    Args, leases,
    permissions::{self, GROUP, covers},
    records,
    timing::{clock_difference, latency, unreachable},
};
use crate::{
    Ttl, cluster,
    crd::ChangeStreamLeader,
    lease::Access,
    program::{
        admin::{
            Finding::{self, Fine, Fix, Hint},
            HIDDEN,
        },
        observe::{LeaseReader, explain, lease::ObservedLease},
        print::step,
        usage::usage,
    },
};

/// The Lease of the operator's replicas.
const OPERATOR: &str = "leasewarden-operator";
/// The oldest Kubernetes 1.x that the operator works with.
const OPERATOR_MINOR: u32 = 32;
const UNREACHABLE: &str = "Does `kubectl get leases` work? If not, check that the cluster runs, and check your context, login and network";

/// Returns whether there is nothing to fix.
pub(crate) async fn run(args: Args) -> anyhow::Result<bool> {
    let mut is_fine = true;
    let mut report = |findings: Vec<Finding>| {
        findings.into_iter().try_for_each(|finding| {
            let (word, text) = match finding {
                Fine(text) => ("ok", text),
                Hint(text) => ("hint", text),
                Fix(text) => {
                    is_fine = false;
                    ("fix", text)
                }
            };
            step(&format!("{word:<6}{text}"))
        })
    };
    if let Some(store) = args.store.outside_kubernetes()? {
        if args.user.is_some() {
            return Err(usage(
                "--as is only for kubernetes. Put the user into the URL of --store",
            ));
        }
        let ttl = args.ttl.unwrap_or(Ttl::DEFAULT);
        report(records::check(store, args.stream.as_ref(), ttl).await)?;
        return Ok(is_fine);
    }
    let (mut config, naming) = args.store.locks.config().await?;
    let streams = LeaseReader::new(config.clone(), naming)?;
    if args.user.is_some() {
        config.auth_info.impersonate = args.user;
    }
    match streams.client.apiserver_version().await {
        Ok(version) => report(vec![server(&config.cluster_url, &version)])?,
        Err(error) => {
            let problem = unreachable(&explain(error), UNREACHABLE);
            report(vec![Fix(format!("{}: {problem}", config.cluster_url))])?;
            return Ok(false);
        }
    }
    let streams = streams.following(args.stream.as_ref()).await?;
    let streams = streams.or_foreign(args.stream.as_ref()).await;
    let lease = args.stream.as_ref().map(|stream| streams.lease_name(stream));
    let ttl = match (args.ttl, &lease) {
        (None, Some(lease)) => ttl_of(&streams, lease).await,
        (ttl, _) => ttl,
    };
    let ttl = ttl.unwrap_or(Ttl::DEFAULT);
    // A 403 counts as a reply, because programs need no permission for this Lease.
    let request = async || streams.lease_if_allowed(OPERATOR).await.map(drop);
    let clock = clock(streams.now());
    let latency = latency("the API server", UNREACHABLE, ttl, request).await;
    report(vec![clock, latency])?;
    let access = Access {
        user: &cluster::client(&config)?,
        namespace: &streams.namespace,
    };
    if let Some(problem) = permissions::namespace_problem(&streams, &access).await {
        report(vec![Fix(problem)])?;
        return Ok(false);
    }
    let listed = permissions::named_leases(&access).await;
    let is_limited = !listed.is_empty();
    let names = lease.map_or(listed, |name| vec![name]);
    report(permissions::check(&access, &names).await)?;
    if is_limited {
        let text =
            "this Role lists Leases by name, so leaders with it cannot be paused, transferred or spread";
        report(vec![Hint(text.to_owned())])?;
    }
    report(leases::check(&streams, &names, args.stream.as_ref()).await)?;
    let mut forbidden = Vec::new();
    for (what, checked) in [
        ("the operator", operator(&streams).await),
        ("webhooks", webhooks(&streams.client, ttl).await),
    ] {
        match checked {
            Ok(findings) => report(findings)?,
            Err(kube::Error::Api(status)) if status.code == 403 => forbidden.push(what),
            Err(error) => report(vec![Hint(format!("cannot check {what}: {}", explain(error)))])?,
        }
    }
    // Most users have rights in one namespace only, and should not ask for more.
    if !forbidden.is_empty() {
        let what = forbidden.join(" and ");
        report(vec![Hint(format!(
            "only a cluster administrator can check {what}"
        ))])?;
    }
    Ok(is_fine)
}

/// The TTL of the Lease's present or last leader. A pause and a minimum hold overwrite it. Other checks report a Lease that cannot be read.
async fn ttl_of(streams: &LeaseReader, lease: &str) -> Option<Ttl> {
    let lock = streams.lease_if_allowed(lease).await.ok()??.lock;
    let has_led = lock.term.as_ref()?.pause().is_none() && !lock.may_be_minimum_hold();
    Ttl::new(lock.ttl.filter(|_| has_led)?).ok()
}

fn server(url: &http::Uri, version: &Info) -> Finding {
    // Some providers add a plus sign.
    let minor: u32 = version
        .minor
        .trim_end_matches('+')
        .parse()
        .unwrap_or(OPERATOR_MINOR);
    let text = format!("{url} runs Kubernetes {}", version.git_version);
    if minor < OPERATOR_MINOR {
        return Hint(format!(
            "{text}. Locks work, but the operator needs 1.{OPERATOR_MINOR}"
        ));
    }
    Fine(text)
}

fn clock(server: Timestamp) -> Finding {
    // Add half a second, because the server's time is rounded down to a second.
    let Some(difference) = clock_difference(server.checked_add(Duration::from_millis(500)).unwrap_or(server))
    else {
        return Fine("the clock of this machine agrees with that of the API server".to_owned());
    };
    Hint(format!(
        "the clock of this machine is {difference} that of the API server. Locks stay safe, but a program that starts here may \
         wait for a whole TTL before it takes over from a crashed leader. Synchronize the clock, for example with chrony"
    ))
}

async fn operator(streams: &LeaseReader) -> kube::Result<Vec<Finding>> {
    let objects = streams.api::<ChangeStreamLeader>(false);
    if let Err(error) = objects.list(&ListParams::default().limit(1)).await {
        return Ok(vec![Hint(match error {
            kube::Error::Api(status) if status.code == 404 => {
                "the operator is not installed. Locks do not need it. It adds `kubectl get csleaders`, earlier leaders and alerts".to_owned()
            }
            // This needs only a right in the namespace, for which the user can ask.
            error => format!("cannot check the operator: {}", explain(error)),
        })]);
    }
    let params = ListParams::default().labels(&format!("{}={}", HIDDEN.0, HIDDEN.1));
    let mut leases = streams.api::<ObservedLease>(true).list(&params).await?.items;
    // The chart names the operator's Lease after the Helm release, and appends "-leasewarden" if the release's name lacks that word.
    leases.retain(|lease| lease.name_any() == OPERATOR || lease.name_any().ends_with("leasewarden"));
    let finding = |lease: &ObservedLease| {
        let namespace = lease.namespace().unwrap_or_default();
        match lease.lock.end(streams.now()) {
            None => Fine(format!("the operator runs in namespace {namespace}")),
            Some(_) => Fix(format!(
                "the operator in namespace {namespace} is not running, so `kubectl get csleaders` is out of date. Your leaders keep \
                 running. Check its Pods: kubectl get pods -n {namespace}"
            )),
        }
    };
    if leases.is_empty() {
        return Ok(vec![Hint(format!(
            "the CRD of the operator is installed, but there is no Lease {OPERATOR} or leasewarden. If the operator is not running, \
             `kubectl get csleaders` is out of date"
        ))]);
    }
    Ok(leases.iter().map(finding).collect())
}

async fn webhooks(client: &Client, ttl: Ttl) -> kube::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for kind in ["mutating", "validating"] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
        let request = http::Request::get(path).body(Vec::new());
        // Parse mutating webhooks as validating ones, because both kinds have the fields that we read.
        let list: ObjectList<ValidatingWebhookConfiguration> =
            client.request(request.map_err(kube::Error::HttpError)?).await?;
        let webhooks = list.iter().flat_map(|item| item.webhooks.iter().flatten());
        for webhook in webhooks.filter(|webhook| sees_leases(webhook)) {
            findings.push(judge(webhook, kind, ttl));
        }
    }
    if findings.is_empty() {
        findings.push(Fine("no webhook can delay or reject a renewal".to_owned()));
    }
    Ok(findings)
}

fn sees_leases(webhook: &ValidatingWebhook) -> bool {
    webhook.rules.iter().flatten().any(|rule| {
        covers(rule.api_groups.as_ref(), &[GROUP])
            && covers(rule.resources.as_ref(), &["*/*", "leases"])
            && covers(rule.operations.as_ref(), &["CREATE", "UPDATE"])
    })
}

fn judge(webhook: &ValidatingWebhook, kind: &str, ttl: Ttl) -> Finding {
    let text = format!("the {kind} webhook {} is called for each renewal", webhook.name);
    let advice = "Exclude leases.coordination.k8s.io from its rules";
    let limit = Duration::from_secs(webhook.timeout_seconds.unwrap_or(10).unsigned_abs().into());
    let may_refuse = webhook.failure_policy.as_deref() != Some("Ignore");
    // A leader renews after a third of the TTL, and needs time for a second try.
    let is_slow = limit > ttl.as_duration() / 4;
    // The webhook's selectors or conditions may exclude Leases. We only check whether it has any, and do not evaluate them.
    let mut selectors = webhook.namespace_selector.iter().chain(&webhook.object_selector);
    let has_selectors = selectors.any(|selector| *selector != LabelSelector::default());
    let conditions = webhook.match_conditions.as_deref().unwrap_or_default();
    match (may_refuse, is_slow) {
        (false, false) => Fine(format!("{text}, but cannot keep a leader from renewing in time")),
        _ if has_selectors || !conditions.is_empty() => Hint(format!(
            "{text}, unless its selectors or conditions exclude Leases. If they do not: {advice}"
        )),
        (true, _) => Fix(format!(
            "{text}. While it is down, no lock can be acquired or renewed. {advice}"
        )),
        (false, true) => Fix(format!(
            "{text}. If it does not respond, each renewal takes {limit:?}, and leaders with a TTL of {ttl} may lose their locks. {advice}"
        )),
    }
}
