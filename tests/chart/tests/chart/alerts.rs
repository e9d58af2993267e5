//! The runbooks, the labels and the length of the alerts.

use std::collections::BTreeSet;

use serde_json::json;

use crate::{
    queries::{alerts, names, on, rules},
    support::{NAMESPACE, RELEASE, one, read, render, root},
};

#[test]
fn each_alert_has_a_runbook_and_each_runbook_has_an_alert() {
    let rules = rules(&on());
    for rule in alerts(&rules) {
        let url = rule["annotations"]["runbook_url"].as_str().unwrap();
        let (_, path) = url.split_once("/blob/main/").unwrap();
        let page = read(path);
        let alert = rule["alert"].as_str().unwrap();
        assert!(page.starts_with(&format!("# {alert}\n")), "{path}");
        for part in ["## What it means", "## What to do"] {
            assert!(page.contains(part), "{path} has no {part}");
        }
        for key in ["summary", "description"] {
            assert!(
                rule["annotations"][key]
                    .as_str()
                    .is_some_and(|text| !text.is_empty()),
                "{alert}: {key}"
            );
        }
        assert!(["info", "warning", "critical"].contains(&rule["labels"]["severity"].as_str().unwrap()));
    }
    let pages = std::fs::read_dir(root().join("docs/runbooks")).unwrap();
    let pages: BTreeSet<_> = pages
        .map(|entry| {
            entry
                .unwrap()
                .path()
                .file_stem()
                .unwrap()
                .to_string_lossy()
                .into_owned()
        })
        .collect();
    assert_eq!(pages, names(&rules));
}

#[test]
fn alerts_select_metrics_by_the_label_that_the_monitors_set() {
    for kind in ["serviceMonitor", "podMonitor"] {
        let objects =
            render(&json!({"metrics": {kind: {"enabled": true}, "prometheusRule": {"enabled": true}}}));
        let monitor = objects
            .iter()
            .find(|o| o["kind"].as_str().unwrap().ends_with("Monitor"))
            .unwrap();
        let spec = &monitor["spec"];
        let endpoint = if kind == "podMonitor" {
            &spec["podMetricsEndpoints"][0]
        } else {
            &spec["endpoints"][0]
        };
        let job = json!({"targetLabel": "job", "replacement": format!("{NAMESPACE}/{RELEASE}-leasewarden")});
        assert_eq!(endpoint["relabelings"][0], job);
        let rules = one(&objects, "PrometheusRule")["spec"].clone();
        for rule in rules["groups"][0]["rules"].as_array().unwrap() {
            let selector = format!("job=\"{}\"", job["replacement"].as_str().unwrap());
            let expr = rule["expr"].as_str().unwrap();
            assert_eq!(
                expr.matches("leasewarden_").count() + expr.matches("leasewarden:").count(),
                expr.matches(&selector).count(),
                "{expr}"
            );
        }
    }
}

#[test]
fn alerts_can_be_left_out_and_labelled() {
    let values = json!({"metrics": {"prometheusRule": {
        "enabled": true, "job": "mine", "alertLabels": {"team": "a", "severity": "page"},
        "disabled": ["LeasewardenNoLeader"], "runbookUrl": "https://example.com/",
    }}});
    let rules = rules(&values);
    assert_eq!(names(&rules).len(), 9);
    assert!(!names(&rules).contains("LeasewardenNoLeader"));
    for rule in alerts(&rules) {
        // A stream may name another team. `../monitoring` tests that with promtool.
        let team = if rule["alert"].as_str().unwrap().contains("Operator") {
            "a"
        } else {
            r#"{{ with index $labels "team" }}{{ . }}{{ else }}a{{ end }}"#
        };
        assert_eq!(
            rule["labels"],
            json!({"job": "mine", "team": team, "severity": "page"})
        );
        let url = format!("https://example.com/{}.md", rule["alert"].as_str().unwrap());
        assert_eq!(rule["annotations"]["runbook_url"], url);
        assert!(rule["expr"].as_str().unwrap().contains("job=\"mine\""));
    }
}

#[test]
fn the_person_on_call_can_read_each_rule() {
    for rule in rules(&on())["groups"][0]["rules"].as_array().unwrap() {
        // Some records list the labels of Pods, which alone take about 400 characters.
        let limit = if rule["alert"].is_string() { 400 } else { 1000 };
        let expr = rule["expr"].as_str().unwrap();
        assert!(expr.len() <= limit, "{} characters: {expr}", expr.len());
    }
}

/// By default, Mimir refuses a larger group (`ruler_max_rules_per_rule_group`).
#[test]
fn no_group_has_more_than_20_rules() {
    for group in rules(&on())["groups"].as_array().unwrap() {
        let count = group["rules"].as_array().unwrap().len();
        assert!(count <= 20, "{} has {count} rules", group["name"]);
    }
}

/// Prometheus keeps the state of an alert by the name of its group, and orders rules only within a group.
#[test]
fn an_upgrade_moves_no_rule_to_another_group() {
    for group in rules(&on())["groups"].as_array().unwrap() {
        assert_eq!(group["name"], "leasewarden");
    }
}

/// Labels on records broke the rules in <https://github.com/prometheus-community/helm-charts/issues/3396>.
#[test]
fn the_values_for_alerts_leave_the_records_alone() {
    let mut records = rules(&on());
    let mut values = on();
    values["metrics"]["prometheusRule"] = json!({
        "enabled": true, "disabled": names(&records), "alertLabels": {"team": "a"}, "ignoredLabels": ["job", "state"],
    });
    let all = records["groups"][0]["rules"].as_array_mut().unwrap();
    all.retain(|rule| rule["record"].is_string());
    assert_eq!(rules(&values), records);
}

#[test]
fn the_operator_exports_each_input_that_the_rules_select() {
    let collector = read("src/program/operator/collector.rs");
    for rule in rules(&on())["groups"][0]["rules"].as_array().unwrap() {
        for rest in rule["expr"].as_str().unwrap().split(":stream_input:").skip(1) {
            if let Some((_, state)) = rest.split_once('}').unwrap().0.split_once("state=") {
                assert!(collector.contains(&format!("({state}, ")), "{state}");
            }
        }
    }
}
