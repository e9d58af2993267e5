//! Helm 3 and 4 accept values as people write them. Each rendering changes all values of a kind at once, to keep the tests quick.

use std::path::Path;

use leasewarden_harness::command;
use serde_json::{Map, Value, json};

use crate::support::{RELEASE, args, chart, container, objects, one, output, program, read, values_file};

const HELMS: [&str; 2] = ["helm", "helm3"];

/// Renders a chart. Later values take precedence.
fn render(helm: &'static str, chart: &Path, name: &str, values: &[&Value], more: &[&str]) -> Vec<Value> {
    let files: Vec<_> = values.iter().map(|values| values_file(values)).collect();
    let mut command = program(helm);
    command.args(["template", name]).arg(chart);
    command
        .args(["--namespace", name, "--kube-version=1.34.0"])
        .args(more);
    for file in &files {
        command.arg("--values").arg(file.path());
    }
    objects(&output(&mut command).unwrap_or_else(|said| panic!("{helm}: {said}\n{}", json!(values))))
}

fn schema() -> Value {
    serde_json::from_str(&read("charts/leasewarden/values.schema.json")).unwrap()
}

/// Values for a group. `choose` gets the schema and the depth of each value and inner group.
fn fill(group: &Value, depth: usize, choose: &dyn Fn(&Value, usize) -> Option<Value>) -> Option<Value> {
    let properties = group["properties"].as_object()?.iter();
    let values: Map<_, _> = properties
        .filter_map(|(key, schema)| {
            Some((
                key.clone(),
                choose(schema, depth).or_else(|| fill(schema, depth + 1, choose))?,
            ))
        })
        .collect();
    Some(values.into())
}

/// Together, these render every template.
fn features(name: &Value) -> [Value; 2] {
    let on = json!({"enabled": true});
    [
        json!({
            "namespaces": null, "networkPolicy": on, "flowControl": on,
            "worker": {"serviceAccounts": [{"name": name, "namespace": null}]},
            "metrics": {"secure": on, "serviceMonitor": on, "dashboard": on, "prometheusRule": {"enabled": true, "job": null}},
        }),
        json!({"scope": "Namespaced", "metrics": {"podMonitor": on}}),
    ]
}

#[test]
fn every_value_may_be_empty() {
    let schema = schema();
    let is_switch = |value: &Value| value["type"][0] == "boolean";
    let leaves = fill(&schema, 0, &|value, _| {
        (value["properties"].is_null() && !is_switch(value)).then_some(Value::Null)
    })
    .unwrap();
    let switches = fill(&schema, 0, &|value, _| is_switch(value).then_some(Value::Null)).unwrap();
    for helm in HELMS {
        let render = |values: &[&Value]| render(helm, &chart(), RELEASE, values, &[]);
        let defaults = render(&[]);
        for level in 0..2 {
            let groups = fill(&schema, 0, &|value, depth| {
                (depth == level && value["properties"].is_object()).then_some(Value::Null)
            });
            assert_eq!(render(&[&groups.unwrap()]), defaults, "{helm}");
        }
        for features in features(&json!("worker")) {
            let objects = render(&[&leaves, &features]);
            assert_eq!(container(&objects)["image"], container(&defaults)["image"]);
            assert_eq!(container(&objects)["resources"], json!({}));
            let mut expected = args(&defaults);
            // Only an operator for the whole cluster offers the opt-in.
            expected.retain(|arg| features["scope"].is_null() || !arg.starts_with("--opt-in-"));
            assert!(expected.iter().all(|arg| args(&objects).contains(arg)));
            for object in objects {
                let text = object.to_string();
                assert!(
                    ![":null", "<nil>", "%!"].iter().any(|hole| text.contains(hole)),
                    "{helm}: {text}"
                );
            }
        }
        let needed =
            json!({"replicaCount": 1, "serviceAccount": {"name": "mine"}, "crds": {"enabled": true}});
        let off = render(&[&switches, &needed]);
        assert!(args(&off).contains(&"--discovery=false"), "{helm}");
        let crd = &one(&off, "CustomResourceDefinition")["metadata"];
        assert_eq!(crd["annotations"]["helm.sh/resource-policy"], "keep");
    }
}

/// A value with this name in each place where the schema takes a number for a text.
fn named(schema: &Value, name: &Value) -> Option<Value> {
    if schema["type"][0] == "string" && schema["type"][1] == "integer" {
        Some(name.clone())
    } else if let Some(items) = schema.get("items") {
        Some(json!([named(items, name)?]))
    } else if schema["additionalProperties"].is_object() {
        Some(json!({"key": name}))
    } else {
        fill(schema, 0, &|schema, _| named(schema, name))
    }
}

#[test]
fn a_number_is_rendered_like_any_other_name() {
    for (helm, set) in HELMS.into_iter().flat_map(|helm| [(helm, 0), (helm, 1)]) {
        let render = |text: &str, name: Value| {
            let values = named(&schema(), &name).unwrap();
            assert_eq!(values["image"]["tag"], name);
            render(helm, &chart(), text, &[&values, &features(&name)[set]], &[])
        };
        let (words, numbers) = (
            render("some-name", json!("some-name")),
            render("1234567", json!(1_234_567)),
        );
        assert_eq!(words.len(), numbers.len());
        for (word, number) in words.iter().zip(numbers) {
            assert_eq!(
                word.to_string().replace("some-name", "1234567"),
                number.to_string(),
                "{helm}"
            );
        }
    }
}

#[test]
fn it_works_as_a_subchart() {
    let folder = tempfile::tempdir().unwrap();
    let parent = folder.path();
    let dependency = json!({"name": "leasewarden", "version": "*", "condition": "leasewarden.enabled"});
    let manifest =
        json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]});
    let values = json!({"leasewarden": {
        "enabled": true, "podAnnotations": null, "metrics": null, "scope": null, "operator": {"statusWritesPerSecond": 1_000_000},
    }});
    std::fs::write(parent.join("Chart.yaml"), manifest.to_string()).unwrap();
    std::fs::write(parent.join("values.yaml"), values.to_string()).unwrap();
    std::fs::create_dir(parent.join("charts")).unwrap();
    output(command("cp").arg("-R").arg(chart()).arg(parent.join("charts"))).unwrap();
    for helm in HELMS {
        let set = "--set=leasewarden.image.tag=42,leasewarden.commonLabels.public=true";
        let objects = render(helm, parent, "2024", &[], &[set]);
        let metadata = &one(&objects, "Deployment")["metadata"];
        assert_eq!(metadata["namespace"], "2024");
        assert_eq!(metadata["labels"]["public"], "true");
        assert_eq!(container(&objects)["image"], "ghcr.io/leasewarden/leasewarden:42");
        assert!(args(&objects).contains(&"--status-writes-per-second=1000000"));
        assert!(render(helm, parent, "2024", &[], &["--set=leasewarden.enabled=false"]).is_empty());
    }
}
