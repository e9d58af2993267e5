//! The alerts share their recording rules. So neither another release of the chart nor a disabled alert may change what an alert does.

use serde_json::{Value, json};

use crate::{
    operator::Scrape,
    queries::{names, on, rules},
    replay::{Replay, Series, selector, with_target},
    situations::{Holding::Held, Lock, Step::Then, Stories},
    stacks::{renamed, troubles},
    support::{FULLNAME, NAMESPACE, one, render_in},
};

/// The metrics in one Prometheus, and the alerts that they raise.
struct Prometheus {
    healthy: Vec<Scrape>,
    troubles: Vec<(&'static str, Vec<Scrape>)>,
    series: Series,
    alerts: Vec<Value>,
}

impl Prometheus {
    async fn new() -> Self {
        let mut stories = Stories::new().await;
        let healthy = stories
            .scrapes(&[Then(Lock(Held, "{}", "Leading"), 3600)], 0)
            .await;
        let troubles = troubles(&mut stories, &healthy).await;
        Self {
            healthy,
            troubles,
            series: Series::default(),
            alerts: Vec::new(),
        }
    }

    /// Adds the operator of a release. Each of its streams is named after an alert, and is healthy unless it `raises` that.
    fn scrape(&mut self, namespace: &str, raises: impl Fn(&str) -> bool) {
        let job = format!("{namespace}/{FULLNAME}");
        let target = json!({"job": job, "instance": "a"});
        for (at, healthy) in self.healthy.iter().enumerate() {
            let leads = u8::from(!raises("OperatorDown"));
            let mut lines = vec![format!("leasewarden_operator_leader{{}} {leads}")];
            lines.extend(raises("OperatorBlind").then(|| "leasewarden_request_failing{} 1".to_owned()));
            for (alert, scrapes) in &self.troubles {
                lines.extend(renamed(
                    if raises(alert) { &scrapes[at] } else { healthy },
                    "shop",
                    alert,
                ));
            }
            for line in lines {
                self.series.add(at, &line, |name| with_target(name, &target));
            }
        }
        let of_streams = self
            .troubles
            .iter()
            .map(|(alert, _)| (*alert, json!({"stream": alert})));
        let of_operator = ["OperatorDown", "OperatorBlind"].map(|alert| (alert, json!({})));
        for (alert, mut labels) in of_streams.chain(of_operator).filter(|(alert, _)| raises(alert)) {
            labels["job"] = job.as_str().into();
            labels["alertname"] = format!("Leasewarden{alert}").into();
            // A pause needs a day.
            labels["alertstate"] = if alert == "Paused" { "pending" } else { "firing" }.into();
            self.alerts.push(labels);
        }
    }

    fn check(&self, releases: &[Value], disabled: Option<&str>) {
        let alerts = self
            .alerts
            .iter()
            .filter(|labels| labels["alertname"].as_str() != disabled);
        let samples: Value = alerts
            .map(|labels| json!({"labels": selector(labels), "value": 1}))
            .collect();
        let query = json!({"expr": "count by (job, alertname, alertstate, stream) (ALERTS)", "eval_time": "16m", "exp_samples": samples});
        let mut replay = Replay::default();
        replay.add(
            &format!("disabled: {disabled:?}"),
            &self.series,
            json!({"promql_expr_test": [query]}),
        );
        replay.check_rules(releases);
    }
}

#[tokio::test]
async fn releases_in_one_prometheus_alert_only_for_their_own_streams() {
    let mut prometheus = Prometheus::new().await;
    prometheus.scrape("broken", |_| true);
    prometheus.scrape("healthy", |_| false);
    prometheus.scrape("behind", |alert| alert == "Lagging");
    let releases = ["broken", "healthy", "behind"]
        .map(|namespace| one(&render_in(namespace, &on()), "PrometheusRule")["spec"].clone());
    prometheus.check(&releases, None);
}

#[tokio::test]
async fn disabling_any_one_alert_breaks_no_other() {
    let mut prometheus = Prometheus::new().await;
    prometheus.scrape(NAMESPACE, |_| true);
    for alert in names(&rules(&on())) {
        let mut values = on();
        values["metrics"]["prometheusRule"]["disabled"] = json!([alert]);
        prometheus.check(&[rules(&values)], Some(&alert));
    }
}
