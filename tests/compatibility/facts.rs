//! Turns an answer into the facts that a program may rely on, so that two versions can be compared.

use std::collections::BTreeSet;

use leasewarden_harness::{Process, http::Reply};
use serde_json::Value;

pub(crate) type Facts = BTreeSet<String>;

#[track_caller]
pub(crate) fn assert_kept(released: &Facts, today: &Facts) {
    assert!(!released.is_empty(), "there is nothing to compare");
    let missing: Vec<_> = released.difference(today).collect();
    assert!(missing.is_empty(), "only the release has {missing:#?}");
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

/// The status of a reply, and the type of its content.
pub(crate) fn status(reply: &Reply) -> String {
    format!("{} {}", reply.status, reply.header("content-type"))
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

/// The targets of a JSON log, with their fields. Warnings are left out, because a busy machine causes some by chance.
pub(crate) fn log(process: &Process) -> Facts {
    let mut facts = Facts::new();
    for event in process.events().iter().filter(|event| event["level"] == "INFO") {
        let fields = event.as_object().unwrap().keys();
        facts.extend(fields.map(|field| format!("{} logs {field}", event["target"])));
    }
    facts
}

/// The cells of each line. Durations such as `59m` are all alike, and so are the widths of columns.
pub(crate) fn table(text: &str) -> Vec<Vec<&str>> {
    let is_duration = |cell: &str| {
        cell.starts_with(|first: char| first.is_ascii_digit())
            && cell.ends_with(['s', 'm', 'h', 'd', 'y'])
            && cell.chars().all(|each| "0123456789smhdy".contains(each))
    };
    let cells =
        |line| str::split_whitespace(line).map(|cell| if is_duration(cell) { "DURATION" } else { cell });
    text.lines().map(|line| cells(line).collect()).collect()
}

/// Checks that `today` has all values of `released`, in the same order. A `varying` field only has to be there.
///
/// `today` may have new fields. But a field that the release has somewhere else is not new: the release has left it out on purpose.
pub(crate) fn same(released: &Value, today: &Value, varying: &[&str]) -> Result<(), String> {
    fn flatten(path: &str, value: &Value, varying: &[&str], found: &mut BTreeSet<(String, String)>) {
        match value {
            Value::Array(items) => {
                found.insert((path.to_owned(), format!("{} items", items.len())));
                for (index, item) in items.iter().enumerate() {
                    flatten(&format!("{path}/{index}"), item, varying, found);
                }
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    let varies = varying.contains(&name.as_str()) && !field.is_null();
                    let field = if varies { &Value::from("any") } else { field };
                    flatten(&format!("{path}/{name}"), field, varying, found);
                }
            }
            _ => drop(found.insert((path.to_owned(), value.to_string()))),
        }
    }
    let [released, mut today] = [released, today].map(|json| {
        let mut found = BTreeSet::new();
        flatten("", json, varying, &mut found);
        found
    });
    let field = |path: &str| path.replace(|each: char| each.is_ascii_digit(), "");
    let known: Facts = released.iter().map(|(path, _)| field(path)).collect();
    today.retain(|(path, _)| known.contains(&field(path)));
    if released == today {
        return Ok(());
    }
    let (lost, gained) = (released.difference(&today), today.difference(&released));
    let [lost, gained] = [lost, gained].map(Vec::from_iter);
    Err(format!(
        "only the release has {lost:?}\nonly this version has {gained:?}"
    ))
}

#[test]
fn only_new_and_varying_fields_may_differ() {
    use serde_json::json;

    let released = json!([{"holder": "a", "to": 1}, {"to": 2}]);
    for (today, is_same) in [
        (json!([{"holder": "a", "to": 3, "new": 1}, {"to": 4}]), true),
        (json!([{"holder": "b", "to": 1}, {"to": 2}]), false),
        (json!([{"holder": "a"}, {"to": 2}]), false),
        (json!([{"holder": "a", "to": 1}, {"holder": "a", "to": 2}]), false),
        (json!([{"to": 2}, {"holder": "a", "to": 1}]), false),
    ] {
        assert_eq!(same(&released, &today, &["to"]).is_ok(), is_same, "{today}");
    }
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
