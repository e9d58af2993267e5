//! The alerts and the Grafana dashboard, as the chart renders them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::{one, render};

/// The rules that the chart renders.
pub(crate) fn rules(values: &Value) -> Value {
    one(&render(values), "PrometheusRule")["spec"].clone()
}

pub(crate) fn on() -> Value {
    json!({"metrics": {"serviceMonitor": {"enabled": true}, "prometheusRule": {"enabled": true}}})
}

/// Leaves out the recording rules.
pub(crate) fn alerts(rules: &Value) -> impl Iterator<Item = &Value> {
    let rules = rules["groups"][0]["rules"].as_array().unwrap().iter();
    rules.filter(|rule| rule["alert"].is_string())
}

pub(crate) fn names(rules: &Value) -> BTreeSet<String> {
    alerts(rules)
        .map(|rule| rule["alert"].as_str().unwrap().to_owned())
        .collect()
}

pub(crate) fn dashboard() -> Value {
    let objects = render(&json!({"metrics": {"dashboard": {"enabled": true}}}));
    let config_map = one(&objects, "ConfigMap");
    assert_eq!(config_map["metadata"]["labels"]["grafana_dashboard"], "1");
    serde_json::from_str(config_map["data"]["leasewarden.json"].as_str().unwrap()).unwrap()
}

pub(crate) fn expressions(dashboard: &Value) -> Vec<String> {
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    targets
        .map(|target| target["expr"].as_str().unwrap().to_owned())
        .collect()
}
