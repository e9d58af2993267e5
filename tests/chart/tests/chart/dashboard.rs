//! Checks the queries of the dashboard and of the alerts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use crate::{
    queries::{dashboard, expressions},
    support::{one, render, root},
};

/// The operator's metrics and their labels, as it serves them.
pub(crate) const METRICS: [(&str, &[&str]); 23] = [
    (
        "leasewarden_stream_alert_input",
        &["namespace", "name", "stream", "state"],
    ),
    (
        "leasewarden_stream_state",
        &["namespace", "name", "stream", "state"],
    ),
    ("leasewarden_stream_failures", &["namespace", "name", "stream"]),
    (
        "leasewarden_stream_failure_info",
        &["namespace", "name", "stream", "message"],
    ),
    (
        "leasewarden_stream_finished_runs_total",
        &["namespace", "name", "stream"],
    ),
    ("leasewarden_stream_lag_seconds", &["namespace", "name", "stream"]),
    (
        "leasewarden_stream_alert_labels",
        &["namespace", "name", "stream"],
    ),
    (
        "leasewarden_stream_skipped_events_total",
        &["namespace", "name", "stream"],
    ),
    ("leasewarden_crash_releases_total", &["namespace", "reason"]),
    (
        "leasewarden_stream_ttl_too_long",
        &["namespace", "name", "stream"],
    ),
    ("leasewarden_stream_paused", &["namespace", "name", "stream"]),
    ("leasewarden_stream_standbys", &["namespace", "name", "stream"]),
    ("leasewarden_stream_held", &["namespace", "name", "stream"]),
    (
        "leasewarden_stream_expiration_timestamp_seconds",
        &["namespace", "name", "stream"],
    ),
    (
        "leasewarden_stream_transitions_total",
        &["namespace", "name", "stream"],
    ),
    (
        "leasewarden_stream_holder_info",
        &["namespace", "name", "stream", "holder"],
    ),
    ("leasewarden_reconcile_duration_seconds", &["le"]),
    ("leasewarden_reconcile_errors_total", &[]),
    ("leasewarden_status_writes_total", &["reason"]),
    ("leasewarden_api_requests_total", &["verb", "resource", "code"]),
    ("leasewarden_request_failing", &["verb", "resource"]),
    ("leasewarden_operator_leader", &[]),
    ("leasewarden_build_info", &["version", "revision"]),
];

/// The labels that a scrape may add to every series.
const OF_THE_SCRAPE: [&str; 7] = [
    "job",
    "instance",
    "cluster",
    "exported_namespace",
    "pod",
    "kubernetes_pod_name",
    "k8s_pod_name",
];

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':')
        .filter(|word| !word.is_empty())
}

/// The labels in `by (…)` and in label matchers.
fn labels(expression: &str) -> BTreeSet<&str> {
    let mut found = BTreeSet::new();
    for (_, rest) in expression
        .match_indices("by (")
        .map(|(at, by)| expression.split_at(at + by.len()))
    {
        found.extend(words(rest.split_once(')').unwrap().0));
    }
    for (_, rest) in expression
        .match_indices('{')
        .map(|(at, brace)| expression.split_at(at + brace.len()))
    {
        let matchers = rest.split_once('}').unwrap().0;
        found.extend(matchers.split(',').map(|matcher| words(matcher).next().unwrap()));
    }
    found
}

fn metrics(expression: &str) -> BTreeSet<&str> {
    words(expression)
        .filter(|word| word.starts_with("leasewarden_") || word.starts_with("leasewarden:"))
        .map(|word| word.trim_end_matches("_bucket"))
        .collect()
}

#[test]
fn the_dashboard_uses_existing_metrics_and_labels() {
    let known: BTreeMap<_, _> = METRICS.into_iter().collect();
    let dashboard = dashboard();
    // These only serve alerts.
    let mut queried = BTreeSet::from(
        [
            "leasewarden_stream_alert_labels",
            "leasewarden_stream_alert_input",
        ]
        .map(str::to_owned),
    );
    for expression in expressions(&dashboard)
        .iter()
        .flat_map(|query| query.split(" and on "))
    {
        let names = metrics(expression);
        assert_eq!(names.len(), 1, "{expression}");
        for name in names {
            let has = known.get(name).unwrap_or_else(|| panic!("there is no {name}"));
            for label in labels(expression) {
                assert!(
                    has.contains(&label) || OF_THE_SCRAPE.contains(&label),
                    "{name} has no {label}: {expression}"
                );
            }
            queried.insert(name.to_owned());
        }
        assert!(
            expression.contains("job=\"$job\""),
            "another installation's would count: {expression}"
        );
    }
    let all: BTreeSet<_> = METRICS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(queried, all, "what is shown, and what there is");
    for variable in dashboard["templating"]["list"].as_array().unwrap() {
        if let Some(query) = variable["query"]["query"].as_str() {
            assert!(
                metrics(query).iter().all(|name| known.contains_key(name)),
                "{query}"
            );
        }
    }
}

#[test]
fn the_operator_registers_the_listed_metrics() {
    let code = [
        "operator/collector",
        "operator/crash_takeover",
        "operator/metrics",
        "operator/reconcile",
        "operator/requests",
    ]
    .map(|file| {
        let path = root().join(format!("src/program/{file}.rs"));
        std::fs::read_to_string(path).unwrap()
    });
    let code = code.concat();
    let registered = |name: &str| code.contains(&format!("\"{name}\""));
    for (name, labels) in METRICS {
        let name = name.strip_prefix("leasewarden_").unwrap();
        // The metrics library adds `_total` to counters.
        assert!(registered(name.trim_end_matches("_total")), "{name}");
        for label in labels.iter().filter(|label| **label != "le") {
            assert!(registered(label), "{name}: {label}");
        }
    }
}

#[test]
fn alerts_use_existing_metrics_and_labels() {
    let mut known = BTreeMap::from(METRICS.map(|(name, labels)| (name, labels.to_vec())));
    let objects = render(
        &json!({"metrics": {"serviceMonitor": {"enabled": true}, "prometheusRule": {"enabled": true}}}),
    );
    for rule in one(&objects, "PrometheusRule")["spec"]["groups"][0]["rules"]
        .as_array()
        .unwrap()
    {
        let expression = rule["expr"].as_str().unwrap();
        assert!(!metrics(expression).is_empty(), "{expression}");
        let mut had = Vec::new();
        for name in metrics(expression) {
            had.extend_from_slice(
                known
                    .get(name)
                    .unwrap_or_else(|| panic!("no metric or earlier record is named {name}")),
            );
        }
        for label in labels(expression) {
            assert!(
                had.contains(&label) || OF_THE_SCRAPE.contains(&label),
                "{label}: {expression}"
            );
        }
        if let Some(record) = rule["record"].as_str() {
            known.insert(record, had);
        }
    }
}

#[test]
fn panels_have_titles_and_do_not_overlap() {
    let dashboard = dashboard();
    let panels = dashboard["panels"].as_array().unwrap();
    let mut taken = BTreeSet::new();
    for panel in panels {
        assert!(panel["title"].as_str().is_some_and(|title| !title.is_empty()));
        let at = |key: &str| panel["gridPos"][key].as_u64().unwrap();
        for x in at("x")..at("x") + at("w") {
            for y in at("y")..at("y") + at("h") {
                assert!(x < 24 && taken.insert((x, y)), "{} overlaps", panel["title"]);
            }
        }
    }
    let ids: BTreeSet<_> = panels.iter().map(|panel| panel["id"].as_u64().unwrap()).collect();
    assert_eq!(ids.len(), panels.len());
}
