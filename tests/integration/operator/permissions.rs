//! If a permission is missing, the operator names it, and goes on when somebody grants it.

use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use leasewarden_faultproxy::{Seen, StatusCode};

use super::{
    replicas::{leads, stands_by},
    *,
};

/// The permissions of the operator, as the documentation lists them.
const RULES: [(&str, &str, &[&str]); 3] = [
    ("coordination.k8s.io", "leases", &["get", "list", "watch"]),
    (
        "leasewarden.dev",
        "changestreamleaders",
        &["list", "watch", "create", "patch", "delete"],
    ),
    ("leasewarden.dev", "changestreamleaders/status", &["update"]),
];

/// Gives `user` a Role of this name with these rules.
pub(super) async fn bind(stage: &Stage, name: &str, rules: Vec<Value>, user: &str) {
    let (params, namespace) = (PatchParams::apply("test").force(), stage.ns.name());
    let version = "rbac.authorization.k8s.io/v1";
    let role = json!({"apiVersion": version, "kind": "Role", "metadata": {"name": name}, "rules": rules});
    let roles = Api::<Role>::namespaced(stage.ns.client.clone(), namespace);
    roles.patch(name, &params, &Patch::Apply(role)).await.unwrap();
    let binding = json!({
        "apiVersion": version, "kind": "RoleBinding", "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
    });
    let bindings = Api::<RoleBinding>::namespaced(stage.ns.client.clone(), namespace);
    bindings
        .patch(name, &params, &Patch::Apply(binding))
        .await
        .unwrap();
}

/// Grants all permissions except one verb.
pub(super) async fn grant(stage: &Stage, without: Option<(&str, &str)>, user: &str) {
    let rules = RULES.iter().filter_map(|(group, resource, verbs)| {
        let mut verbs = verbs.to_vec();
        verbs.retain(|verb| Some((*verb, *resource)) != without);
        let rule = json!({"apiGroups": [group], "resources": [resource], "verbs": verbs});
        (!verbs.is_empty()).then_some(rule)
    });
    bind(stage, "operator", rules.collect(), user).await;
}

/// Checks that the operator names a missing verb in its log, and works once it is granted. `says` is the resource in the log.
async fn missing(verb: &str, resource: &str, says: &str) {
    let mut stage = Stage::empty("forbidden").await;
    let user = format!("operator-of-{}", stage.ns.name());
    grant(&stage, Some((verb, resource)), &user).await;
    let (_folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);

    // With these objects, the operator needs each of its permissions.
    let a = stage.instance("a");
    a.acquire("orders", HOUR).await;
    stage.write_object("waiting", spec("waiting")).await;
    let mut discovered = ChangeStreamLeader::new("orders.discovered", spec("orders"));
    discovered.metadata.labels = Some([("leasewarden.dev/discovered".to_owned(), "true".to_owned())].into());
    if verb == "delete" {
        stage
            .objects()
            .create(&PostParams::default(), &discovered)
            .await
            .unwrap();
        stage.write_object("orders", spec("orders")).await;
    }
    let namespace = stage.ns.name().to_owned();
    let mut operator = Program::operator(&kubeconfig, &["--namespace", &namespace]);
    operator
        .says(&format!(
            "missing permission (403): {verb} {says} in namespace {namespace}"
        ))
        .await;
    assert!(operator.is_running());
    grant(&stage, None, &user).await;
    stage.operator = Some(operator);
    stage.holder_is("orders", Some("a")).await;
    stage.holder_is("waiting", None).await;
    assert!(stage.operator().is_running());
}

#[tokio::test]
async fn status() {
    missing(
        "update",
        "changestreamleaders/status",
        "changestreamleaders/status.leasewarden.dev",
    )
    .await;
}

#[tokio::test]
async fn events() {
    let mut stage = Stage::empty("forbidden-events").await;
    let user = format!("operator-of-{}", stage.ns.name());
    grant(&stage, None, &user).await;
    let (folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);
    let namespace = stage.ns.name().to_owned();
    stage.operator = Some(Program::operator(&kubeconfig, &["--namespace", &namespace]).keeping(folder));
    let a = stage.instance("a");
    a.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    // The operator sends the Events of an object in turn. So if the first one times out, the second one gets the refusal.
    a.release("orders").await;
    stage
        .operator()
        .says("missing permission (403): create events.events.k8s.io")
        .await;
    let events =
        json!({"apiGroups": ["events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch"]});
    bind(&stage, "events", vec![events], &user).await;
    // The authorizer learns of the new Role after a moment. Events before that are dropped.
    let events = Api::<k8s_openapi::api::events::v1::Event>::namespaced(stage.ns.client.clone(), &namespace);
    eventually("an event", || async {
        a.acquire("orders", HOUR).await;
        stage.holder_is("orders", Some("a")).await;
        a.release("orders").await;
        stage.holder_is("orders", None).await;
        let sent = events.list(&Default::default()).await.unwrap();
        (!sent.items.is_empty()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn election() {
    for missing in ["create", "update"] {
        let stage = Stage::empty("forbidden-election").await;
        let user = format!("operator-of-{}", stage.ns.name());
        grant(&stage, None, &user).await;
        let election = |verbs: &[&str]| {
            vec![json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs})]
        };
        let all = ["create", "update"];
        let others: Vec<_> = all.into_iter().filter(|verb| *verb != missing).collect();
        bind(&stage, "election", election(&others), &user).await;
        let (folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);
        let replica = stage.replica_by(&kubeconfig, &[]).keeping(folder);
        let says = format!(
            "missing permission (403): {missing} leases.coordination.k8s.io in namespace {}",
            stage.ns.name()
        );
        eventually(&says, async || replica.stderr().contains(&says)).await;
        bind(&stage, "election", election(&all), &user).await;
        leads(&replica).await;
    }
}

#[tokio::test]
async fn a_standby_that_could_not_take_over_is_unready_until_it_could() {
    let stage = Stage::empty("unready-standby").await;
    let lease = "leasewarden-operator";
    stage
        .instance("old")
        .acquire(lease, Duration::from_secs(3600))
        .await;
    let user = format!("operator-of-{}", stage.ns.name());
    grant(&stage, None, &user).await;
    let (folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);
    let replica = stage.replica_by(&kubeconfig, &[]).keeping(folder);
    // Without `create`, because the Lease exists.
    let says = format!(
        "missing permission: update leases.coordination.k8s.io in namespace {}, for the Lease {lease}. Grant it",
        stage.ns.name()
    );
    eventually(&says, async || {
        let (code, text) = replica.get("/readyz").await;
        (code == 503 && text.contains(&says)).then_some(()).ok_or(text)
    })
    .await;
    replica.logs(&says).await;
    assert_eq!(replica.get("/healthz").await.0, 200);

    let rule = json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": [lease], "verbs": ["update"]});
    bind(&stage, "election", vec![rule], &user).await;
    stands_by(&replica).await;
}

#[tokio::test]
async fn the_documented_roles_are_enough() {
    let mut stage = Stage::empty("documented").await;
    let namespace = stage.ns.name().to_owned();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/permissions.yaml");
    let apply = ["apply", "-n", &namespace, "-f", file];
    output(&mut kubectl(stage.control_plane, &apply)).await.success();
    let bindings = Api::<RoleBinding>::namespaced(stage.ns.client.clone(), &namespace);
    let user = |role: &str| format!("{role}-of-{namespace}");
    for (role, whose) in [
        ("leasewarden-worker", "leasewarden-worker"),
        ("leasewarden-operator", "leasewarden-operator"),
        ("leasewarden-operator-election", "leasewarden-operator"),
    ] {
        let binding = json!({
            "metadata": {"name": role},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": role},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user(whose)}],
        });
        let binding = serde_json::from_value(binding).unwrap();
        bindings.create(&PostParams::default(), &binding).await.unwrap();
    }
    let worker = stage
        .control_plane
        .config_for_user(&user("leasewarden-worker"), &[])
        .unwrap();
    let proxy = FaultProxy::start(&worker).unwrap();
    let a = Instance::new(proxy.kube_config(&worker), &namespace, "a");
    let b = Instance::new(proxy.kube_config(&worker), &namespace, "b");
    // The authorizer learns of a new binding through a watch of its own.
    let (orders, ttl) = (StreamName::new("orders").unwrap(), Ttl::new(HOUR).unwrap());
    eventually("the worker leads", || async {
        a.locks.try_acquire(&orders, &a.id, ttl).await.ok()
    })
    .await;
    assert!(b.locks.try_acquire(&orders, &b.id, ttl).await.is_err());
    eventually("the worker watches", || async {
        let watching =
            |seen: &Seen| seen.path.contains("watch=true") && seen.status() == Some(StatusCode::OK);
        (proxy.count(watching) > 0).then_some(())
    })
    .await;
    let operator = user("leasewarden-operator");
    let (_folder, kubeconfig) = kubeconfig_of(stage.control_plane, &operator);
    let election = format!("--leader-election-namespace={namespace}");
    let args = ["--namespace", &namespace, "--leader-election=true", &election];
    stage.operator = Some(Program::operator(&kubeconfig, &args));
    stage.holder_is("orders", Some("a")).await;
    a.release("orders").await;
    stage.holder_is("orders", None).await;
    stage
        .reports("orders", "Normal", "LeaderReleased", "a released the lock.")
        .await;
    assert!(!stage.operator().stderr().contains("missing permission"));
}

mod long {
    use super::*;

    #[tokio::test]
    async fn leases() {
        for verb in ["get", "list", "watch"] {
            missing(verb, "leases", "leases.coordination.k8s.io").await;
        }
    }

    #[tokio::test]
    async fn objects() {
        for verb in ["list", "watch", "create", "delete"] {
            missing(verb, "changestreamleaders", "changestreamleaders.leasewarden.dev").await;
        }
    }
}
