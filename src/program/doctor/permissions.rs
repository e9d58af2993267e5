//! Checks whether a user may use locks in a namespace: with all Leases, or with those that a Role lists by name.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::{
    api::{authorization::v1::SelfSubjectRulesReview, coordination::v1::Lease},
    apimachinery::pkg::apis::meta::v1::MicroTime,
};
use kube::{Api, ResourceExt, api::PostParams};

use crate::{
    lease::{Access, protocol::wire::LABELS},
    program::{
        admin::Finding::{self, Fine, Fix, Hint},
        observe::{LeaseReader, explain, get_if_exists},
    },
};

pub(super) const GROUP: &str = "coordination.k8s.io";

/// The verbs to check on Leases. `judge` relies on the optional ones, `list` and `watch`, being last.
const VERBS: [&str; 5] = ["get", "create", "update", "list", "watch"];

/// Why the namespace cannot have locks. A `ClusterRole` grants permissions even in a namespace that does not exist.
pub(super) async fn namespace_problem(streams: &LeaseReader, access: &Access<'_>) -> Option<String> {
    if let Some(problem) = streams.namespace_problem().await {
        return Some(problem);
    }
    // Few programs may read namespaces, so also create a Lease in a dry run. That fails with 404 if the namespace is missing.
    match dry_run(access, None).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            Some(format!("{}. Choose another one with --namespace", status.message))
        }
        _ => None,
    }
}

/// The only Leases that the user may update. Empty if the permissions do not depend on names, or if the API server does not tell.
pub(super) async fn named_leases(access: &Access<'_>) -> Vec<String> {
    if access.may("update", None).await.unwrap_or(true) {
        return Vec::new();
    }
    let mut review = SelfSubjectRulesReview::default();
    review.spec.namespace = Some(access.namespace.to_owned());
    let review = Api::all(access.user.clone())
        .create(&PostParams::default(), &review)
        .await;
    let status = review.ok().and_then(|review| review.status).unwrap_or_default();
    let rules = status.resource_rules.into_iter().filter(|rule| {
        covers(rule.api_groups.as_ref(), &[GROUP])
            && covers(rule.resources.as_ref(), &["leases"])
            && covers(Some(&rule.verbs), &["update"])
    });
    let names: BTreeSet<_> = rules
        .flat_map(|rule| rule.resource_names.unwrap_or_default())
        .collect();
    names.into_iter().collect()
}

/// Checks each of these Leases. Without names, it checks the whole namespace.
pub(super) async fn check(access: &Access<'_>, names: &[String]) -> Vec<Finding> {
    let all = names.is_empty().then_some(None);
    let mut findings = Vec::new();
    for name in names.iter().map(|name| Some(name.as_str())).chain(all) {
        let finding = match access.missing(&VERBS, name).await {
            Ok(missing) => judge(&missing, access.namespace, name),
            Err(error) => return vec![Fix(format!("cannot check the permissions: {}", explain(error)))],
        };
        let may_write = !finding.is_fix();
        findings.push(finding);
        if may_write && let Err(error) = dry_run(access, name).await {
            findings.push(refused_write(error));
        }
    }
    findings
}

/// Renews the Lease, or creates it if it is missing, in a dry run. A quota, a policy or a webhook may refuse what the permissions allow.
async fn dry_run(access: &Access<'_>, name: Option<&str>) -> kube::Result<()> {
    let leases = Api::<Lease>::namespaced(access.user.clone(), access.namespace);
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    if let Some(name) = name
        && let Some(mut lease) = get_if_exists(&leases, name).await?
    {
        lease.spec.get_or_insert_default().renew_time = Some(MicroTime(Timestamp::now()));
        return unless_overtaken(leases.replace(name, &dry_run, &lease).await);
    }
    let mut lease = Lease::default();
    lease.metadata.name = name.map(str::to_owned);
    lease.metadata.generate_name = name.is_none().then(|| "leasewarden-doctor-".to_owned());
    for (key, value) in LABELS {
        lease.labels_mut().insert(key.to_owned(), value.to_owned());
    }
    unless_overtaken(leases.create(&dry_run, &lease).await)
}

/// Whether a list in a rule has one of these names, or a wildcard.
pub(super) fn covers(list: Option<&Vec<String>>, names: &[&str]) -> bool {
    list.is_some_and(|list| list.iter().any(|item| item == "*" || names.contains(&&**item)))
}

/// A conflict is no problem: it shows that a replica has just written the Lease.
fn unless_overtaken(written: kube::Result<Lease>) -> kube::Result<()> {
    match written {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        written => written.map(drop),
    }
}

fn refused_write(error: kube::Error) -> Finding {
    Fix(match error {
        // Do not use `explain`, which takes each 403 for a missing permission.
        kube::Error::Api(status) => format!(
            "a test write has failed: {}. If that names a quota, a policy or a webhook, ask an administrator to let it admit Leases",
            status.message.trim_end_matches('.')
        ),
        error => format!("a test write has failed: {}", explain(error)),
    })
}

fn judge(missing: &[&str], namespace: &str, name: Option<&str>) -> Finding {
    let only = name.map_or_default(|name| format!(", for the Lease {name}"));
    let place = format!("leases.{GROUP} in namespace {namespace}{only}");
    let text = format!("missing permission: {} {place}", missing.join(", "));
    match missing {
        [] => Fine(format!("all permissions on {place}")),
        ["list" | "watch", ..] => Hint(format!(
            "{text}. Without it, each standby sends a request every second"
        )),
        ["create"] if name.is_some() => Fix(format!(
            "{text}, which does not exist. Grant the permission, or create the Lease with the chart's value worker.leases"
        )),
        _ => Fix(format!(
            "{text}. Create a Role: kubectl create role leasewarden -n {namespace} \
             --verb=get,list,watch,create,update --resource=leases.{GROUP}. Then bind it to your program's service account: \
             kubectl create rolebinding leasewarden -n {namespace} --role=leasewarden --serviceaccount={namespace}:NAME"
        )),
    }
}
