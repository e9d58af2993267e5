//! Prometheus understands the alerts and the dashboard's queries. Each alert must fire, and must also stay silent.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    queries::{dashboard, expressions, names, on, rules},
    support::{output, program, values_file},
};

#[test]
fn promtool_accepts_the_rules() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yaml");
    std::fs::write(&file, rules(&on()).to_string()).unwrap();
    let said = output(
        program("promtool")
            .args(["check", "rules", "--lint=all", "--lint-fatal"])
            .arg(&file),
    )
    .unwrap();
    assert!(said.contains("9 rules found"), "{said}");
}

#[test]
fn each_alert_fires_when_it_should_and_is_silent_when_it_should() {
    let folder = tempfile::tempdir().unwrap();
    let tests = include_str!("alerts.test.yaml");
    std::fs::write(folder.path().join("rules.yaml"), rules(&on()).to_string()).unwrap();
    std::fs::write(folder.path().join("alerts.test.yaml"), tests).unwrap();
    let mut promtool = program("promtool");
    promtool
        .args(["test", "rules", "alerts.test.yaml"])
        .current_dir(&folder);
    output(&mut promtool).unwrap_or_else(|said| panic!("{said}"));

    // Each alert needs both kinds of tests.
    let tests: Value = serde_saphyr::from_str(tests).unwrap();
    let (mut fires, mut silent) = (BTreeSet::new(), BTreeSet::new());
    for test in tests["tests"].as_array().unwrap() {
        for expected in test["alert_rule_test"].as_array().unwrap() {
            let alert = expected["alertname"].as_str().unwrap().to_owned();
            let none = expected["exp_alerts"].as_array().is_none_or(Vec::is_empty);
            if none { &mut silent } else { &mut fires }.insert(alert);
        }
    }
    assert_eq!(fires, names(&rules(&on())));
    assert_eq!(silent, fires);
}

#[test]
fn prometheus_understands_every_query() {
    let mut rules = Vec::new();
    for expression in expressions(&dashboard()) {
        let expression = [
            ("$__rate_interval", "5m"),
            ("$__range", "1h"),
            ("$job", "x"),
            ("$namespace", ".*"),
        ]
        .iter()
        .fold(expression, |text, (variable, value)| {
            text.replace(variable, value)
        });
        assert!(!expression.contains('$'), "{expression}");
        rules.push(json!({"record": format!("query_{}", rules.len()), "expr": expression}));
    }
    let file = values_file(&json!({"groups": [{"name": "dashboard", "rules": rules}]}));
    let checked = output(program("promtool").args(["check", "rules"]).arg(file.path()));
    let said = checked.unwrap_or_else(|said| panic!("{said}\n{rules:#?}"));
    assert!(said.contains(&format!(" {} rules found", rules.len())), "{said}");
}
