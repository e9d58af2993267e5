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
    assert!(said.contains(" 19 rules found"), "{said}");
}

#[test]
fn each_alert_fires_when_it_should_and_is_silent_when_it_should() {
    let rules = rules(&on());
    let all: Value = serde_saphyr::from_str(include_str!("alerts.test.yaml")).unwrap();
    let (mut fires, mut silent) = (BTreeSet::new(), BTreeSet::new());
    for test in all["tests"].as_array().unwrap() {
        let expectations = test["alert_rule_test"].as_array().unwrap();
        for expected in expectations {
            let alert = expected["alertname"].as_str().unwrap().to_owned();
            let none = expected["exp_alerts"].as_array().is_none_or(Vec::is_empty);
            if none { &mut silent } else { &mut fires }.insert(alert);
        }
    }
    let file = values_file(&rules);
    let tests = values_file(
        &json!({"rule_files": [file.path()], "evaluation_interval": "1m", "tests": all["tests"]}),
    );
    output(program("promtool").args(["test", "rules"]).arg(tests.path()))
        .unwrap_or_else(|said| panic!("{said}"));

    // Each alert needs both kinds of tests.
    assert_eq!(fires, names(&rules));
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

#[test]
fn the_time_that_a_lock_has_left_is_right_between_two_scrapes_and_for_each_cluster() {
    let expressions = expressions(&dashboard());
    let left = expressions
        .iter()
        .find(|expr| expr.contains("expiration"))
        .unwrap();
    let left = left.replace("$job", "x").replace("$namespace", ".*");
    let (mut series, mut samples) = (Vec::new(), Vec::new());
    for (cluster, seconds) in [("east", 10), ("west", 4)] {
        let labels = format!("cluster={cluster:?},namespace=\"shop\",name=\"orders\",stream=\"orders\"");
        let name = format!("leasewarden_stream_expiration_timestamp_seconds{{job=\"x\",{labels}}}");
        series.push(json!({"series": name, "values": format!("{seconds}+30x3")}));
        samples.push(json!({"labels": format!("{{{labels}}}"), "value": seconds}));
    }
    let query = json!({"expr": left, "eval_time": "55s", "exp_samples": samples});
    let file = values_file(
        &json!({"tests": [{"interval": "30s", "input_series": series, "promql_expr_test": [query]}]}),
    );
    output(program("promtool").args(["test", "rules"]).arg(file.path()))
        .unwrap_or_else(|said| panic!("{said}"));
}

#[test]
fn a_stream_that_works_again_after_one_failure_needs_no_attention() {
    let dashboard = dashboard();
    let mut panels = dashboard["panels"].as_array().unwrap().iter();
    let table = panels.find(|panel| panel["title"] == "Needs attention").unwrap();
    let mut series = Vec::new();
    for (name, state) in [("orders", "Leading"), ("report", "Failing")] {
        let state = format!("state={state:?}");
        for (metric, label) in [
            ("state", &*state),
            ("failures", ""),
            ("failure_info", "message=\"crashed\""),
        ] {
            let name = format!("leasewarden_stream_{metric}{{job=\"x\",name={name:?},{label}}}");
            series.push(json!({"series": name, "values": "1"}));
        }
    }
    // Grafana shows a row for the result of any query.
    let queries = table["targets"].as_array().unwrap().iter().map(|query| {
        let query = query["expr"].as_str().unwrap().replace("$job", "x").replace("$namespace", ".*");
        json!({"expr": format!("count by (name) ({query})"), "exp_samples": [{"labels": "{name=\"report\"}", "value": 1}]})
    });
    let queries: Vec<_> = queries.collect();
    let file = values_file(&json!({"tests": [{"input_series": series, "promql_expr_test": queries}]}));
    output(program("promtool").args(["test", "rules"]).arg(file.path()))
        .unwrap_or_else(|said| panic!("{said}"));
}

#[test]
fn the_guides_alert_fires_25_hours_after_the_last_finished_run_also_while_the_operator_restarts() {
    let guide = include_str!("../../../../docs/scheduled-jobs.md");
    let alert = guide.lines().find(|line| line.starts_with("time() - ")).unwrap();
    // The job finishes at 0 h. The operator's Pod ends at 26 h, and the next one begins at 28 h.
    let series = [("a", "0x26 stale"), ("b", "_x28 0x2")].map(|(pod, values)| {
        let name =
            format!("leasewarden_stream_last_finished_timestamp_seconds{{pod={pod:?},stream=\"report\"}}");
        json!({"series": name, "values": values})
    });
    let queries = [24, 25, 26, 27, 30].map(|hours| {
        let firing = (hours > 25).then(|| json!({"labels": "{stream=\"report\"}", "value": hours * 3600}));
        json!({"expr": alert, "eval_time": format!("{hours}h"), "exp_samples": Vec::from_iter(firing)})
    });
    let file = values_file(
        &json!({"tests": [{"interval": "1h", "input_series": series, "promql_expr_test": queries}]}),
    );
    output(program("promtool").args(["test", "rules"]).arg(file.path()))
        .unwrap_or_else(|said| panic!("{said}"));
}
