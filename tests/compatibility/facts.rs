//! Turns an answer into the facts that a program may rely on, so that two versions can be compared.

use std::collections::BTreeSet;

use serde_json::Value;

pub(crate) type Facts = BTreeSet<String>;

#[track_caller]
pub(crate) fn assert_kept(released: &Facts, today: &Facts) {
    assert!(!released.is_empty(), "there is nothing to compare");
    let missing: Vec<_> = released.difference(today).collect();
    assert!(missing.is_empty(), "only the older version has {missing:#?}");
}

/// All plain values with their paths. A path omits what an addition may change: positions in lists, references and alternatives.
fn leaves<'a>(root: &'a Value, path: &str, value: &'a Value) -> Vec<(String, &'a Value)> {
    match value {
        Value::Array(items) => items
            .iter()
            .flat_map(|item| leaves(root, &format!("{path}[]"), item))
            .collect(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, field)| match (name.as_str(), field) {
                ("$ref", Value::String(target)) => leaves(root, path, root.pointer(&target[1..]).unwrap()),
                ("oneOf" | "anyOf", _) => leaves(root, path, field),
                _ => leaves(root, &format!("{path}/{name}"), field),
            })
            .collect(),
        _ => vec![(path.to_owned(), value)],
    }
}

/// Each field with its value.
pub(crate) fn values(json: &Value) -> Facts {
    leaves(json, "", json)
        .iter()
        .map(|(path, value)| format!("{path} = {value}"))
        .collect()
}

/// Each field with its type. Values count only if they are the same in each run.
pub(crate) fn shape(name: &str, json: &Value) -> Facts {
    const FIXED: [&str; 7] = [
        "/apiVersion",
        "/kind",
        "/code",
        "/status",
        "/type",
        "/reason",
        "/ended",
    ];
    let fact = |(path, value): (String, &Value)| match (value, FIXED.iter().any(|end| path.ends_with(end))) {
        (Value::String(_), false) => format!("{path} is text"),
        (Value::Number(_), false) => format!("{path} is a number"),
        _ => format!("{path} = {value}"),
    };
    leaves(json, name, json).into_iter().map(fact).collect()
}

/// The types and allowed values of all JSON schemas below `pointer`.
pub(crate) fn schema(document: &Value, pointer: &str) -> Facts {
    leaves(document, "", document.pointer(pointer).unwrap())
        .into_iter()
        .map(|(path, value)| (path.replace("[]", ""), value))
        .filter(|(path, _)| ["/type", "/enum", "/const"].iter().any(|end| path.ends_with(end)))
        .map(|(path, value)| format!("{path} = {value}"))
        .collect()
}

/// The type of each metric, and the names of its labels.
pub(crate) fn metrics(page: &str) -> Facts {
    let mut facts = Facts::new();
    for line in page.lines() {
        if line.starts_with("# TYPE") {
            facts.insert(line.to_owned());
        } else if let Some((name, labels)) = line.split_once('{') {
            let labels = labels.split("\",").filter_map(|label| label.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("{name} has the label {label}")));
        }
    }
    facts
}

#[test]
#[should_panic(expected = "/properties/ttl/type")]
fn a_field_that_is_removed_behind_a_reference_is_noticed() {
    let [released, today] = ["ttl", "ttl_ms"].map(|field| {
        let types = serde_json::json!({"body": {"$ref": "#/Lock"}, "Lock": {"properties": {field: {"type": "integer"}}}});
        schema(&types, "/body")
    });
    assert_kept(&released, &today);
}
