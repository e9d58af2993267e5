//! Rules for everything that the chart renders, with any values.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    cases::{Case, cases},
    flags::{AGREED, accepted_options},
    long::immutable::Immutable,
    support::{
        FULLNAME, NAMESPACE, RELEASE, all, chart, kind, name, objects, output, program, read, render,
        template,
    },
};

/// The paths of all single values, such as `metrics.port`. A map that allows any key counts as one value.
fn leaves(path: &str, values: &Value, found: &mut BTreeSet<String>) {
    match values {
        Value::Object(map) if !map.is_empty() && !free(path) => {
            for (key, value) in map {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                leaves(&path, value, found);
            }
        }
        _ => {
            found.insert(path.to_owned());
        }
    }
}

/// Whether the schema allows any key in this map.
fn free(path: &str) -> bool {
    let mut schema: Value = serde_json::from_str(&read("charts/leasewarden/values.schema.json")).unwrap();
    for key in path.split('.').filter(|key| !key.is_empty()) {
        schema = schema["properties"][key].take();
    }
    schema["additionalProperties"] != json!(false)
}

#[test]
fn every_value_is_changed_by_some_case() {
    let defaults: Value = serde_saphyr::from_str(&read("charts/leasewarden/values.yaml")).unwrap();
    let mut missing = BTreeSet::new();
    leaves("", &defaults, &mut missing);
    assert!(missing.len() > 90, "{missing:?}");
    let at = |values: &Value, path: &str| {
        let pointer = format!("/{}", path.replace('.', "/"));
        values.pointer(&pointer).cloned()
    };
    for case in cases("other") {
        missing.retain(|path| match at(&case.values, path) {
            None => true,
            Some(value) => Some(value) == at(&defaults, path),
        });
    }
    assert_eq!(missing, BTreeSet::new(), "no case sets these");
}

fn every_object_has_the_standard_labels_and_the_users_labels(case: &Case, objects: &[Value]) {
    let is_extra = |object: &Value| case.values["extraObjects"].is_array() && kind(object) == "ConfigMap";
    for object in objects.iter().filter(|object| !is_extra(object)) {
        let (labels, what) = (
            &object["metadata"]["labels"],
            format!("{}: {} {}", case.name, kind(object), name(object)),
        );
        assert_eq!(object["metadata"]["annotations"]["owner"], "b", "{what}");
        if kind(object) == "Lease" {
            // A Lease has the labels by which locks are watched.
            assert_eq!(labels["app.kubernetes.io/managed-by"], "leasewarden", "{what}");
            continue;
        }
        assert_eq!(labels["team"], "a", "{what}");
        assert_eq!(labels["app.kubernetes.io/instance"], RELEASE, "{what}");
        assert_eq!(labels["app.kubernetes.io/managed-by"], "Helm", "{what}");
        for label in ["name", "component", "version", "part-of"] {
            assert!(
                labels[format!("app.kubernetes.io/{label}")].is_string(),
                "{what}: {label}"
            );
        }
        let chart = concat!("leasewarden-", env!("CARGO_PKG_VERSION"));
        assert_eq!(labels["helm.sh/chart"], chart, "{what}");
    }
}

#[test]
fn two_releases_share_only_the_crd() {
    let values = json!({
        "metrics": {"serviceMonitor": {"enabled": true}, "secure": {"enabled": true, "readers": [{"name": "p", "namespace": "m"}]}},
        "worker": {"serviceAccounts": [{"name": "w", "namespace": "shared"}]},
        "flowControl": {"enabled": true},
    });
    let key = |object: &Value| {
        format!(
            "{} {}/{}",
            kind(object),
            object["metadata"]["namespace"].as_str().unwrap_or_default(),
            name(object)
        )
    };
    let of = |namespace: &str| -> BTreeSet<String> {
        objects(&template(namespace, &values).unwrap())
            .iter()
            .map(key)
            .collect()
    };
    let (one, two) = (of("one"), of("two"));
    let shared: Vec<_> = one.intersection(&two).collect();
    assert_eq!(
        shared,
        ["CustomResourceDefinition /changestreamleaders.leasewarden.dev"]
    );
}

fn only_the_crd_belongs_to_the_cluster(case: &Case, objects: &[Value]) {
    // `crds.enabled=false` leaves the CRD out.
    for object in objects
        .iter()
        .filter(|object| kind(object) != "CustomResourceDefinition")
    {
        let what = format!("{}: {} {}", case.name, kind(object), name(object));
        assert!(!kind(object).starts_with("Cluster"), "{what}");
        assert!(object["metadata"]["namespace"].is_string(), "{what}");
    }
}

fn no_role_can_read_secrets_or_has_wildcards(case: &Case, objects: &[Value]) {
    for role in all(objects, "ClusterRole")
        .into_iter()
        .chain(all(objects, "Role"))
    {
        let mut rules = role["rules"].as_array().cloned().unwrap_or_default();
        let is_listed = kind(role) == "Role" && case.values["operator"]["crashTakeover"].is_object();
        let is_bound = |object: &Value| object["roleRef"]["name"] == name(role);
        if is_listed || (name(role).contains("-opt-in.") && !objects.iter().any(is_bound)) {
            rules.retain(|rule| {
                *rule != json!({"apiGroups": [""], "resources": ["pods"], "verbs": ["list", "watch"]})
            });
        }
        let text = json!(rules).to_string();
        for word in ["secrets", "\"*\"", "pods", "escalate", "bind", "impersonate"] {
            assert!(
                !text.contains(word),
                "{}: {} has {word}: {text}",
                case.name,
                name(role)
            );
        }
    }
}

#[test]
fn names_are_valid_even_if_the_release_has_a_long_name() {
    let long = "a.very.long-release.name-that-goes-on-until-nobody-reads";
    let mut helm = program("helm");
    helm.args(["template", &long[..53]])
        .arg(chart())
        .args(["--namespace", NAMESPACE]);
    for object in objects(&output(&mut helm).unwrap()) {
        let dots = kind(&object).starts_with("Cluster") || kind(&object) == "CustomResourceDefinition";
        assert!(
            name(&object).len() <= 63 || dots,
            "{} {}",
            kind(&object),
            name(&object)
        );
        assert!(
            !name(&object).contains('.') || dots,
            "{} {}",
            kind(&object),
            name(&object)
        );
    }
    assert!(render(&json!({})).iter().any(|object| name(object) == FULLNAME));
}

#[test]
fn the_chart_has_the_metadata_for_artifact_hub() {
    let chart: Value = serde_saphyr::from_str(&read("charts/leasewarden/Chart.yaml")).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(chart["appVersion"], version);
    assert_eq!(chart["kubeVersion"], ">=1.32.0-0");
    let annotation = |name: &str| {
        chart["annotations"][format!("artifacthub.io/{name}")]
            .as_str()
            .unwrap()
    };
    let images: Value = serde_saphyr::from_str(annotation("images")).unwrap();
    let pod = render(&json!({}));
    assert_eq!(images[0]["image"], crate::support::container(&pod)["image"]);
    let crds: Value = serde_saphyr::from_str(annotation("crds")).unwrap();
    let crd: Value = serde_saphyr::from_str(&read("charts/leasewarden/files/crd.yaml")).unwrap();
    assert_eq!(crds[0]["name"], crd["metadata"]["name"]);
    assert_eq!(crds[0]["version"], crd["spec"]["versions"][0]["name"]);
    let icon = chart["icon"].as_str().unwrap();
    let path = icon.split_once("/main/").unwrap().1;
    assert!(read(path).starts_with("<svg "), "{path}");
    for link in ["links", "crdsExamples"] {
        serde_saphyr::from_str::<Value>(annotation(link)).unwrap();
    }
}

mod long {
    use super::*;

    #[test]
    fn helm_lint_accepts_the_chart() {
        for case in cases("other") {
            let file = crate::support::values_file(&case.values);
            let mut helm = program("helm");
            helm.args(["lint", "--strict", "--values"])
                .arg(file.path())
                .arg(chart());
            output(&mut helm).unwrap_or_else(|said| panic!("{}: {said}", case.name));
        }
    }

    #[test]
    fn each_case_renders_the_same_bytes_twice() {
        for case in cases("other") {
            let [one, two] = [0, 1].map(|_| template(NAMESPACE, &case.values).unwrap());
            assert_eq!(one, two, "{}", case.name);
        }
    }

    /// The checks share one rendering of each case, because Helm takes most of the time.
    #[test]
    fn each_case_has_its_labels_safe_roles_and_valid_arguments() {
        let (mut options, mut immutable) = (BTreeSet::new(), Immutable::default());
        let defaults = render(&json!({}));
        assert!(!all(&defaults, "ClusterRole").is_empty());
        immutable.agrees_with("no common labels", &defaults);
        for mut case in cases("other") {
            case.values["commonLabels"] = json!({"team": "a"});
            case.values["commonAnnotations"] = json!({"owner": "b"});
            let objects = render(&case.values);
            every_object_has_the_standard_labels_and_the_users_labels(&case, &objects);
            no_role_can_read_secrets_or_has_wildcards(&case, &objects);
            if case.values["scope"] == "Namespaced" {
                only_the_crd_belongs_to_the_cluster(&case, &objects);
            }
            immutable.agrees_with(case.name, &objects);
            options.extend(accepted_options(&case, &objects));
        }
        let agreed: BTreeSet<_> = AGREED.into_iter().map(str::to_owned).collect();
        assert_eq!(options, agreed, "what the cases pass, and what is agreed");
    }
}
