//! Lets promtool evaluate the chart's rules on scrapes of one stream, as if they had taken half an hour or more.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{
    operator::Scrape,
    queries::{on, rules},
    support::{FULLNAME, NAMESPACE, output, program, values_file},
};

/// The seconds between two scrapes, and between two evaluations of the rules, as in the chart.
pub(crate) const INTERVAL: usize = 30;

pub(crate) const FAILING: &str = "LeasewardenWorkFailing";

/// The summary and the description of `LeasewardenNoLeader`.
pub(crate) const NO_LEADER_TEXT: [&str; 2] = [
    "Nobody leads the stream orders",
    "For 5 minutes no replica has led the stream orders (ChangeStreamLeader shop/orders), so nobody processes it. If its application is \
     gone for good, end this alert with `kubectl delete --namespace shop --ignore-not-found \
     lease/$(kubectl get --namespace shop csleaders/orders -o 'jsonpath={.status.leaseName}') csleaders/orders`.",
];

/// Those of `LeasewardenWorkFailing`, whose description ends like this.
pub(crate) fn failing_text(end: &str) -> [String; 2] {
    let start = "The work of the stream orders (ChangeStreamLeader shop/orders) has been failing for more than 5 of the last 15 \
                 minutes, or has begun to fail at least 3 times in the last hour.";
    [
        "The work of the stream orders fails".to_owned(),
        format!("{start} {end}"),
    ]
}

/// The only alert that fires. It fires without a break, and never changes its labels.
#[derive(Clone)]
pub(crate) struct Alert {
    name: &'static str,
    within_minutes: usize,
    /// The last minute in which it must fire, and the first in which it must not. Otherwise it never ends.
    ends: Option<(usize, usize)>,
    labels: Value,
    /// Its summary and description at the end.
    text: Option<[String; 2]>,
}

impl Alert {
    pub(crate) fn new(name: &'static str, within_minutes: usize) -> Self {
        let labels = json!({
            "severity": "warning", "job": format!("{NAMESPACE}/{FULLNAME}"),
            "namespace": "shop", "name": "orders", "stream": "orders",
        });
        Self {
            name,
            within_minutes,
            ends: None,
            labels,
            text: None,
        }
    }

    /// `LeasewardenWorkFailing`, whose description ends like this.
    pub(crate) fn failing(within_minutes: usize, end: &str) -> Self {
        let [summary, description] = failing_text(end);
        Self::new(FAILING, within_minutes).saying(&summary, &description)
    }

    pub(crate) fn saying(mut self, summary: &str, description: &str) -> Self {
        self.text = Some([summary.to_owned(), description.to_owned()]);
        self
    }

    pub(crate) fn ending_between(mut self, firing: usize, silent: usize) -> Self {
        self.ends = Some((firing, silent));
        self
    }

    pub(crate) fn labelled(mut self, labels: &Value) -> Self {
        let own = self.labels.as_object_mut().unwrap();
        own.extend(labels.as_object().unwrap().clone());
        self
    }
}

/// The values of each series, by the number of the scrape.
#[derive(Default)]
pub(crate) struct Series(BTreeMap<String, BTreeMap<usize, String>>);

impl Series {
    /// Adds a line of a scrape. `stored` gives its series the labels that it has in Prometheus.
    pub(crate) fn add(&mut self, at: usize, line: &str, stored: impl Fn(&str) -> String) {
        let (exported, value) = line.rsplit_once(' ').unwrap();
        self.0
            .entry(stored(exported))
            .or_default()
            .insert(at, value.to_owned());
    }
}

/// Cases for one run of promtool.
pub(crate) struct Replay {
    cases: Vec<Value>,
    /// How long the next case takes.
    pub(crate) minutes: usize,
}

impl Default for Replay {
    fn default() -> Self {
        Self {
            cases: Vec::new(),
            minutes: 30,
        }
    }
}

impl Replay {
    pub(crate) fn scrapes(&self) -> usize {
        self.minutes * 60 / INTERVAL + 1
    }

    /// Adds a case with one replica of the operator. The last scrape repeats until the end.
    pub(crate) fn case(&mut self, name: &str, scrapes: &[Scrape], alert: Option<&Alert>) {
        self.case_of_replicas(name, scrapes, |_| &["a"], alert);
    }

    /// `writers` says which replicas of the operator have the metrics, by the number of the scrape.
    pub(crate) fn case_of_replicas(
        &mut self,
        name: &str,
        scrapes: &[Scrape],
        writers: impl Fn(usize) -> &'static [&'static str],
        alert: Option<&Alert>,
    ) {
        let mut series = Series::default();
        for at in 0..self.scrapes() {
            let lines = scrapes[at.min(scrapes.len() - 1)].0.iter().map(String::as_str);
            for line in lines.chain(["leasewarden_operator_leader{} 1"]) {
                for writer in writers(at) {
                    series.add(at, line, |exported| as_stored(exported, writer));
                }
            }
        }
        self.add(name, &series, expectations(alert, self.minutes));
    }

    /// Adds a case, which has promtool's expectations so far.
    pub(crate) fn add(&mut self, name: &str, series: &Series, mut case: Value) {
        let input = series.0.iter().map(|(series, values)| {
            // Prometheus marks a series as stale in the first scrape that lacks it.
            let ends: BTreeSet<_> = values.keys().map(|at| at + 1).collect();
            let missing = |at| if ends.contains(&at) { "stale" } else { "_" };
            let values: Vec<_> = (0..self.scrapes())
                .map(|at| values.get(&at).map_or(missing(at), String::as_str))
                .collect();
            json!({"series": series, "values": values.join(" ")})
        });
        case["name"] = name.into();
        case["interval"] = format!("{INTERVAL}s").into();
        case["input_series"] = input.collect();
        self.cases.push(case);
    }

    pub(crate) fn check(self) {
        self.check_with(&on());
    }

    /// Checks the rules that the chart renders from these values.
    pub(crate) fn check_with(self, values: &Value) {
        self.check_rules(&[rules(values)]);
    }

    /// Checks the rules of several releases in one Prometheus.
    pub(crate) fn check_rules(self, releases: &[Value]) {
        let files: Vec<_> = releases.iter().map(values_file).collect();
        let paths: Vec<_> = files.iter().map(tempfile::NamedTempFile::path).collect();
        // promtool ignores the interval of a group.
        let interval = &releases[0]["groups"][0]["interval"];
        let tests =
            values_file(&json!({"rule_files": paths, "evaluation_interval": interval, "tests": self.cases}));
        output(program("promtool").args(["test", "rules"]).arg(tests.path()))
            .unwrap_or_else(|said| panic!("{said}"));
    }
}

/// Adds the labels of the chart's `ServiceMonitor`.
fn as_stored(exported: &str, pod: &str) -> String {
    let target = json!({
        "job": format!("{NAMESPACE}/{FULLNAME}"), "service": format!("{FULLNAME}-metrics"), "namespace": NAMESPACE,
        "instance": pod, "pod": pod, "container": "operator", "endpoint": "metrics",
    });
    with_target(exported, &target)
}

/// Adds those labels of a target that the series does not have.
pub(crate) fn with_target(exported: &str, target: &Value) -> String {
    let mut added = target.clone();
    let has = |name: &str| {
        ['{', ',']
            .iter()
            .any(|before| exported.contains(&format!("{before}{name}=\"")))
    };
    added.as_object_mut().unwrap().retain(|name, _| !has(name));
    exported.replacen('{', &selector(&added).replace('}', ","), 1)
}

/// Labels as Prometheus writes them.
pub(crate) fn selector(labels: &Value) -> String {
    let labels = labels.as_object().unwrap().iter();
    let labels: Vec<_> = labels.map(|(name, value)| format!("{name}={value}")).collect();
    format!("{{{}}}", labels.join(","))
}

pub(crate) fn annotations(alert: &str, [summary, description]: &[String; 2]) -> Value {
    let url = format!("https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/{alert}.md");
    json!({"summary": summary, "description": description, "runbook_url": url})
}

fn expectations(alert: Option<&Alert>, minutes: usize) -> Value {
    let end = format!("{minutes}m");
    let evaluations = |seconds| format!("count_over_time(ALERTS{{alertstate=\"firing\"}}[{seconds}s])");
    let ever = evaluations(minutes * 60 + 15);
    let Some(alert) = alert else {
        return json!({"promql_expr_test": [{"expr": ever, "eval_time": end, "exp_samples": []}]});
    };
    let mut labels = alert.labels.clone();
    (labels["alertname"], labels["alertstate"]) = (alert.name.into(), "firing".into());
    let labels = selector(&labels);
    let is = |expr, at: &str, value| json!({"expr": expr, "eval_time": at, "exp_samples": [{"labels": labels, "value": value}]});
    let last = alert.ends.map_or(minutes, |(firing, _)| firing);
    let (rest, last) = (last - alert.within_minutes, format!("{last}m"));
    let mut queries = vec![
        is(format!("{ever} > bool 0"), &end, 1),
        is(evaluations(rest * 60 + 15), &last, rest * 2 + 1),
    ];
    if let Some((_, silent)) = alert.ends {
        let since = evaluations((minutes - silent) * 60 + 15);
        queries.push(json!({"expr": since, "eval_time": end, "exp_samples": []}));
    }
    let texts = alert.text.iter().map(|text| {
        json!({
            "eval_time": last, "alertname": alert.name,
            "exp_alerts": [{"exp_labels": alert.labels, "exp_annotations": annotations(alert.name, text)}],
        })
    });
    json!({
        "promql_expr_test": queries,
        "alert_rule_test": texts.collect::<Value>(),
    })
}
