//! One operator serves all namespaces. Whatever happens in one of them, it goes on serving the others, and its log names each refusal once.

use k8s_openapi::api::{
    core::v1::{Namespace as NamespaceObject, ResourceQuota},
    events::v1::Event,
};
use kube::api::{DeleteParams, ListParams};
use leasewarden::crd::WORKING;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};

use crate::operator::{discovery::labels, permissions::grant, serving::SERVES, *};
use crate::support::is_list;

/// Creates the Lease, or hands it over.
async fn lead(tenant: &Namespace, name: &str, holder: &str, annotations: Value) {
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "labels": labels(), "annotations": annotations},
        "spec": {"holderIdentity": holder, "leaseDurationSeconds": 3600},
    });
    let params = PatchParams::apply("test");
    tenant
        .api::<Lease>()
        .patch(name, &params, &Patch::Apply(lease))
        .await
        .unwrap();
}

async fn lead_many(tenant: &Namespace, count: usize, holder: &str) {
    for n in 0..count {
        lead(tenant, &format!("s-{n}"), holder, json!({})).await;
    }
}

async fn shows(tenant: &Namespace, name: &str, holder: &str) {
    eventually((tenant.name(), name, holder), async || {
        let object = tenant.api::<ChangeStreamLeader>().get_opt(name).await.unwrap()?;
        object
            .status?
            .holder_identity
            .filter(|shown| shown.starts_with(holder))
    })
    .await;
}

/// The warnings and errors that name this namespace.
fn warnings(operator: &Program, tenant: &str) -> Vec<String> {
    let warnings = operator
        .events()
        .into_iter()
        .filter(|event| event["level"] == "WARN" || event["level"] == "ERROR");
    // If the machine stands still, a request may also time out.
    let is_excused = |line: &str| {
        (line.contains("no reply within") || line.contains("is slow"))
            && operator.standstill.excuses("the operator warned of a timeout")
    };
    warnings
        .map(|event| event.to_string())
        .filter(|line| line.contains(tenant) && !is_excused(line))
        .collect()
}

/// Checks that there is one warning for each of these texts, and no other.
async fn warns_once(operator: &Program, tenant: &str, causes: &[&str]) {
    let lines = eventually((tenant, causes), async || {
        let lines = warnings(operator, tenant);
        let has_all = causes
            .iter()
            .all(|cause| lines.iter().any(|line| line.contains(cause)));
        if has_all { Ok(lines) } else { Err(lines) }
    })
    .await;
    assert_eq!(lines.len(), causes.len(), "{lines:#?}");
}

async fn is_ready(operator: &Program) {
    eventually("it is ready", async || {
        let (code, text) = operator.get("/readyz").await;
        (code == 200).then_some(()).ok_or(text)
    })
    .await;
}

/// The operator serves all namespaces, so it needs a control plane of its own. The cases share it.
#[tokio::test]
async fn no_namespace_takes_the_operator_from_the_others() {
    let plane = ControlPlane::builder().without_controller_manager();
    let plane = plane.start().await.unwrap();
    let shop = Namespace::on(&plane, "shop").await;
    install_crd(&shop.client).await;
    let (proxy, kubeconfig) = (shop.proxy(), shop.folder().join("behind-the-proxy"));
    proxy.write_kubeconfig(&kubeconfig).unwrap();
    let gone = Namespace::on(&plane, "gone").await;
    lead_many(&gone, 3, "a").await;
    let namespaces = Api::<NamespaceObject>::all(shop.client.clone());
    namespaces
        .delete(gone.name(), &DeleteParams::default())
        .await
        .unwrap();

    let operator = Program::operator(&kubeconfig, &SERVES);
    lead(&shop, "orders", "a", json!({})).await;
    shows(&shop, "orders", "a").await;
    huge_leases(&plane, &proxy, &operator).await;
    refusals(&plane, &proxy, &operator).await;
    flood(&plane, &proxy, &operator, &shop).await;
    is_ready(&operator).await;
    for tenant in [&shop, &gone] {
        warns_once(&operator, tenant.name(), &[]).await;
    }
}

/// Unit tests show how much is kept of each object.
async fn huge_leases(plane: &ControlPlane, proxy: &FaultProxy, operator: &Program) {
    let tenant = Namespace::on(plane, "huge").await;
    let annotation = |name: &str| json!({name: "x".repeat(256_000)});
    lead(&tenant, "nameless", "a", annotation("leasewarden.dev/stream")).await;
    lead(&tenant, "huge", &"a".repeat(100_000), annotation("other")).await;
    shows(&tenant, "huge", "aaa").await;
    // The object is adopted, and gets statuses, although its metadata is not in memory.
    let objects = tenant.api::<ChangeStreamLeader>();
    let patch = json!({"metadata": {"annotations": annotation("other")}, "spec": {"statusPolicy": "Full"}});
    objects
        .patch("huge", &PatchParams::default(), &Patch::Merge(patch))
        .await
        .unwrap();
    lead(&tenant, "huge", "b", json!({})).await;
    shows(&tenant, "huge", "b").await;
    eventually("it has no owner", async || {
        objects
            .get("huge")
            .await
            .unwrap()
            .metadata
            .owner_references
            .unwrap_or_default()
            .is_empty()
    })
    .await;
    warns_once(operator, tenant.name(), &["cannot show this Lease"]).await;
    assert!(operator.stderr().len() < 100_000);
    let lists: Vec<_> = proxy.seen().into_iter().filter(is_list).collect();
    assert!(
        !lists.is_empty()
            && lists
                .iter()
                .all(|list| list.path.contains("limit=50&") || list.path.ends_with("limit=50")),
        "{lists:?}"
    );
}

async fn refusals(plane: &ControlPlane, proxy: &FaultProxy, operator: &Program) {
    let (quota, policy, webhook) = (
        Namespace::on(plane, "quota").await,
        Namespace::on(plane, "policy").await,
        Namespace::on(plane, "webhook").await,
    );
    let hard = json!({"count/changestreamleaders.leasewarden.dev": "1", "count/configmaps": "0"});
    let used = json!({"count/changestreamleaders.leasewarden.dev": "0", "count/configmaps": "0"});
    let limits = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"},
        "spec": {"hard": hard}, "status": {"hard": hard, "used": used},
    });
    let (quotas, params, limits) = (
        quota.api::<ResourceQuota>(),
        PatchParams::apply("test"),
        Patch::Apply(limits),
    );
    quotas.patch("few", &params, &limits).await.unwrap();
    quotas.patch_status("few", &params, &limits).await.unwrap();
    let rule = |group: &str, name: &str| json!({"apiGroups": [group], "apiVersions": ["*"], "operations": ["*"], "resources": [name]});
    let version = "admissionregistration.k8s.io/v1";
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {
            "apiVersion": version, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "frozen"},
            "spec": {
                "matchConstraints": {"resourceRules": [
                    rule("leasewarden.dev", "changestreamleaders/status"), rule("events.k8s.io", "events"), rule("", "configmaps"),
                ]},
                "validations": [{"expression": "object.metadata.name == 's-0'", "messageExpression": "'not ' + object.metadata.name"}],
            },
        },
        {
            "apiVersion": version, "kind": "ValidatingAdmissionPolicyBinding", "metadata": {"name": "frozen"},
            "spec": {
                "policyName": "frozen", "validationActions": ["Deny"],
                "matchResources": {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": policy.name()}}},
            },
        },
    ]});
    plane.apply_yaml(&objects.to_string()).await.unwrap();
    for (tenant, refusal) in [(&quota, "exceeded quota"), (&policy, "denied request")] {
        eventually(refusal, async || {
            let probe = [
                "create",
                "configmap",
                "probe",
                "--dry-run=server",
                "-n",
                tenant.name(),
            ];
            output(&mut kubectl(plane, &probe)).await.stderr.contains(refusal)
        })
        .await;
    }
    // The API server answers like this if a webhook is down.
    let broken = Canned::status(StatusCode::INTERNAL_SERVER_ERROR, "InternalError");
    proxy.rule(Match::post(webhook.name()), Fault::Respond(broken));

    for tenant in [&quota, &policy, &webhook] {
        lead_many(tenant, 4, "a").await;
    }
    shows(&policy, "s-0", "a").await;
    for tenant in [&quota, &policy] {
        eventually("each object was refused twice", async || {
            let is_refusal = |code: StatusCode| code == 403 || code == 422;
            proxy.count(|seen| seen.path.contains(tenant.name()) && seen.status().is_some_and(is_refusal))
                >= 6
        })
        .await;
    }
    warns_once(operator, quota.name(), &["exceeded quota: few"]).await;
    warns_once(
        operator,
        policy.name(),
        &["update changestreamleaders/status", "create events"],
    )
    .await;
    let lines = warnings(operator, policy.name());
    assert!(
        lines
            .iter()
            .all(|line| line.contains("ValidatingAdmissionPolicy 'frozen'")),
        "{lines:#?}"
    );
    let failing =
        "leasewarden_request_failing{verb=\"create\",resource=\"changestreamleaders.leasewarden.dev\"}";
    eventually(failing, || operator.metric(failing)).await;
    is_ready(operator).await;
}

/// More objects than the operator reconciles at once, behind a webhook that hangs.
async fn flood(plane: &ControlPlane, proxy: &FaultProxy, operator: &Program, shop: &Namespace) {
    let tenant = Namespace::on(plane, "flood").await;
    let hanging = proxy.rule(Match::put(tenant.name()), Fault::Hold);
    lead_many(&tenant, 130, "a").await;
    hanging.wait_fired(50, LIMIT).await.unwrap();
    lead_many(&tenant, 130, "b").await;
    // A change that had to wait for a slot would only show after more of the flood's requests had been sent.
    let number = std::cell::Cell::new(0);
    eventually(
        "a change shows while no slot of the flood becomes free",
        async || {
            let (before, holder) = (hanging.fired(), format!("b-{}", number.replace(number.get() + 1)));
            lead(shop, "orders", &holder, json!({})).await;
            shows(shop, "orders", &holder).await;
            hanging.fired() == before
        },
    )
    .await;
    // The Event follows the status. The flood's backlog can keep the API server busy for longer than the operator waits for an Event.
    let holder = format!("b-{}", number.get() - 1);
    eventually(
        "the change has its Event while the flood still hangs",
        async || {
            let events = shop.api::<Event>().list(&ListParams::default()).await.unwrap();
            let mut notes = events.into_iter().filter_map(|event| event.note);
            // If the Event timed out, `warns_once` fails, unless the machine stood still.
            let has_timed_out = |line: &str| line.contains(shop.name()) && line.contains("is slow");
            notes.any(|note| note.starts_with(&holder)) || operator.stderr().lines().any(has_timed_out)
        },
    )
    .await;
    hanging.release();
    for n in 0..130 {
        shows(&tenant, &format!("s-{n}"), "b").await;
    }
}

#[tokio::test]
async fn overdue_leaders_whose_statuses_cannot_be_written_do_not_hide_those_of_another_namespace() {
    let plane = ControlPlane::builder().without_controller_manager();
    let plane = plane.start().await.unwrap();
    for is_listed in [false, true] {
        let (refusing, shop) = (
            Namespace::on(&plane, "refusing").await,
            Namespace::on(&plane, "shop").await,
        );
        install_crd(&shop.client).await;
        let (proxy, kubeconfig) = (shop.proxy(), shop.folder().join("behind-the-proxy"));
        proxy.write_kubeconfig(&kubeconfig).unwrap();
        // To the operator, a leader with a TTL of 10 minutes is overdue from 8 s after a renewal.
        proxy.rule(Match::any(), Fault::ShiftDate(392));
        let namespaces = format!("--namespace={},{}", refusing.name(), shop.name());
        let args = ["--status-policy=TransitionsOnly", &namespaces];
        let _operator = Program::operator(&kubeconfig, &args[..=usize::from(is_listed)]);
        let tenants = [(&refusing, 60), (&shop, 3)].map(|(tenant, count)| {
            (
                tenant,
                count,
                Instance::new(plane.kube_config(), tenant.name(), "a"),
            )
        });
        for (tenant, count, leader) in &tenants {
            for n in 0..*count {
                leader.acquire(&format!("s-{n}"), Duration::from_secs(3600)).await;
            }
            for n in 0..*count {
                shows(tenant, &format!("s-{n}"), "a").await;
            }
        }
        let refusal = Canned::status(StatusCode::FORBIDDEN, "Forbidden");
        proxy.rule(Match::put(refusing.name()), Fault::Respond(refusal));
        for (_, count, leader) in &tenants {
            for n in 0..*count {
                leader.renew(&format!("s-{n}"), Duration::from_secs(600)).await;
            }
        }
        eventually(("the shop's leaders are overdue", is_listed), async || {
            let objects = shop
                .api::<ChangeStreamLeader>()
                .list(&ListParams::default())
                .await
                .unwrap();
            let mut statuses = objects.iter().map(|object| object.status.as_ref().unwrap());
            statuses.all(|status| condition(status, WORKING).1 == "Overdue")
        })
        .await;
    }
}

#[tokio::test]
async fn a_listed_namespace_that_refuses_the_operator_or_is_gone_leaves_it_ready_for_the_others() {
    let (shop, refusing) = (Stage::empty("served").await, Stage::empty("refusing").await);
    let user = format!("operator-of-{}", shop.ns.name());
    grant(&shop, None, &user).await;
    grant(&refusing, Some(("update", "changestreamleaders/status")), &user).await;
    let (_folder, kubeconfig) = kubeconfig_of(shop.control_plane, &user);
    // The authorizer learns of a new Role after a moment.
    let client = Client::try_from(shop.control_plane.config_for_user(&user, &[]).unwrap()).unwrap();
    for stage in [&shop, &refusing] {
        let leases = Api::<Lease>::namespaced(client.clone(), stage.ns.name());
        eventually("the Role is in force", async || {
            leases.get_opt("orders").await.is_ok()
        })
        .await;
    }
    lead_many(&refusing.ns, 3, "a").await;
    let namespaces = format!(
        "--namespace={},{},never-there",
        shop.ns.name(),
        refusing.ns.name()
    );
    let operator = Program::operator(
        &kubeconfig,
        &[&[&*namespaces, "--events=false"][..], &SERVES].concat(),
    );
    lead(&shop.ns, "orders", "a", json!({})).await;
    shows(&shop.ns, "orders", "a").await;
    let refused = "leasewarden_api_requests_total{verb=\"update\",resource=\"changestreamleaders/status.leasewarden.dev\",code=\"403\"}";
    eventually("each object was refused twice", async || {
        operator.metric(refused).await >= Some(6.0)
    })
    .await;
    warns_once(
        &operator,
        refusing.ns.name(),
        &["missing permission (403): update changestreamleaders/status"],
    )
    .await;
    warns_once(
        &operator,
        "never-there",
        &["(403): list leases", "(403): list changestreamleaders"],
    )
    .await;
    is_ready(&operator).await;
}
