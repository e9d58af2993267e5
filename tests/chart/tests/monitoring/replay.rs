//! Lets promtool evaluate the chart's rules on scrapes of one stream, as if they had taken half an hour or more.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{
    operator::Scrape,
    queries::{on, rules},
    support::{FULLNAME, NAMESPACE, output, program, values_file},
};

/// The seconds between two scrapes, as in the chart's monitors.
pub(crate) const INTERVAL: usize = 30;

pub(crate) const FAILING: &str = "LeasewardenWorkFailing";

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
        let start = "The work of the stream orders (ChangeStreamLeader shop/orders) has been failing for more than 5 of the last 15 \
                     minutes, or has begun to fail at least 3 times in the last hour.";
        Self::new(FAILING, within_minutes)
            .saying("The work of the stream orders fails", &format!("{start} {end}"))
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
        let mut series = BTreeMap::<_, BTreeMap<_, _>>::new();
        for at in 0..self.scrapes() {
            let lines = scrapes[at.min(scrapes.len() - 1)].0.iter().map(String::as_str);
            for line in lines.chain(["leasewarden_operator_leader{} 1"]) {
                let (exported, value) = line.rsplit_once(' ').unwrap();
                for writer in writers(at) {
                    series
                        .entry(as_stored(exported, writer))
                        .or_default()
                        .insert(at, value);
                }
            }
        }
        let input = series.iter().map(|(series, values)| {
            // Prometheus marks a series as stale in the first scrape that lacks it.
            let ends: BTreeSet<_> = values.keys().map(|at| at + 1).collect();
            let missing = |at| if ends.contains(&at) { "stale" } else { "_" };
            let values: Vec<_> = (0..self.scrapes())
                .map(|at| values.get(&at).copied().unwrap_or(missing(at)))
                .collect();
            json!({"series": series, "values": values.join(" ")})
        });
        let mut case = expectations(alert, self.minutes);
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
        let rules = values_file(&rules(values));
        let tests = values_file(
            &json!({"rule_files": [rules.path()], "evaluation_interval": "1m", "tests": self.cases}),
        );
        output(program("promtool").args(["test", "rules"]).arg(tests.path()))
            .unwrap_or_else(|said| panic!("{said}"));
    }
}

/// Adds the labels of the chart's `ServiceMonitor`, which honors those of the operator.
fn as_stored(exported: &str, pod: &str) -> String {
    let (job, service) = (format!("{NAMESPACE}/{FULLNAME}"), format!("{FULLNAME}-metrics"));
    let target = [
        ("job", &*job),
        ("service", &service),
        ("namespace", NAMESPACE),
        ("instance", pod),
        ("pod", pod),
        ("container", "operator"),
        ("endpoint", "metrics"),
    ];
    let added = target
        .iter()
        .filter(|(name, _)| !exported.contains(&format!("{name}=\"")));
    let added: Vec<_> = added.map(|(name, value)| format!("{name}={value:?}")).collect();
    exported.replacen('{', &format!("{{{},", added.join(",")), 1)
}

fn expectations(alert: Option<&Alert>, minutes: usize) -> Value {
    let end = format!("{minutes}m");
    let evaluations = |seconds| format!("count_over_time(ALERTS{{alertstate=\"firing\"}}[{seconds}s])");
    let ever = evaluations(minutes * 60 + 30);
    let Some(alert) = alert else {
        return json!({"promql_expr_test": [{"expr": ever, "eval_time": end, "exp_samples": []}]});
    };
    let labels = alert.labels.as_object().unwrap().iter();
    let labels: Vec<_> = labels.map(|(name, value)| format!("{name}={value}")).collect();
    let labels = format!(
        "{{alertname={:?},alertstate=\"firing\",{}}}",
        alert.name,
        labels.join(",")
    );
    let is = |expr, at: &str, value| json!({"expr": expr, "eval_time": at, "exp_samples": [{"labels": labels, "value": value}]});
    let last = alert.ends.map_or(minutes, |(firing, _)| firing);
    let (rest, last) = (last - alert.within_minutes, format!("{last}m"));
    let mut queries = vec![
        is(format!("{ever} > bool 0"), &end, 1),
        is(evaluations(rest * 60 + 30), &last, rest + 1),
    ];
    if let Some((_, silent)) = alert.ends {
        let since = evaluations((minutes - silent) * 60 + 30);
        queries.push(json!({"expr": since, "eval_time": end, "exp_samples": []}));
    }
    let texts = alert.text.iter().map(|[summary, description]| {
        let url = format!(
            "https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/{}.md",
            alert.name
        );
        let annotations = json!({"summary": summary, "description": description, "runbook_url": url});
        json!({
            "eval_time": last, "alertname": alert.name,
            "exp_alerts": [{"exp_labels": alert.labels, "exp_annotations": annotations}],
        })
    });
    json!({
        "promql_expr_test": queries,
        "alert_rule_test": texts.collect::<Value>(),
    })
}
