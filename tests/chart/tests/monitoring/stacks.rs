//! One evaluator has the metrics of several clusters, with the labels that common monitoring stacks give them. Meanwhile, another Pod of
//! the operator takes over.

use serde_json::{Value, json};

use crate::{
    operator::Scrape,
    queries::on,
    replay::{FAILING, NO_LEADER_TEXT, Replay, Series, annotations, failing_text, selector, with_target},
    situations::{
        Holding::{Expired, Held, Paused, Released},
        Lock,
        Step::{Lead, Then},
        Stories,
    },
    support::{FULLNAME, NAMESPACE},
};

/// The alert label of the streams, as it stands in a scrape.
const TEAM: &str = r#",team="shop""#;

/// How a stack labels the operator's series.
struct Stack {
    name: &'static str,
    /// The label that tells clusters apart.
    cluster: &'static str,
    /// Further labels that the alerts must keep, as `name=value`.
    kept: &'static str,
    /// Labels that differ between Pods, besides `instance`.
    of_the_pod: &'static str,
    /// Otherwise, it renames the stream's `namespace`.
    honors_labels: bool,
}

const STACKS: [Stack; 5] = [
    Stack {
        name: "the Prometheus operator, with Thanos, Mimir or VictoriaMetrics",
        cluster: "cluster",
        kept: "prometheus=monitoring/k8s",
        of_the_pod: "pod prometheus_replica",
        honors_labels: true,
    },
    Stack {
        name: "OpenShift, or Google's managed Prometheus",
        cluster: "cluster",
        kept: "project_id=p location=europe-west1",
        of_the_pod: "pod",
        honors_labels: false,
    },
    Stack {
        name: "annotations, with all labels of the Pod",
        cluster: "cluster",
        kept: "app_kubernetes_io_name=leasewarden team=platform",
        of_the_pod: "pod node pod_template_hash app_kubernetes_io_version helm_sh_chart",
        honors_labels: true,
    },
    Stack {
        name: "the OpenTelemetry collector",
        cluster: "k8s_cluster_name",
        kept: "k8s_deployment_name=leasewarden",
        of_the_pod: "k8s_pod_name k8s_pod_uid k8s_node_name k8s_replicaset_name server_address service_instance_id",
        honors_labels: true,
    },
    Stack {
        name: "labels that the chart does not know",
        cluster: "tenant",
        kept: "",
        of_the_pod: "pod zone",
        honors_labels: true,
    },
];

impl Stack {
    fn labels(&self, cluster: &str) -> Value {
        let mut labels = json!({"job": format!("{NAMESPACE}/{FULLNAME}"), self.cluster: cluster});
        for (name, value) in self.kept.split(' ').filter_map(|label| label.split_once('=')) {
            labels[name] = value.into();
        }
        labels
    }

    fn stored(&self, exported: &str, cluster: &str, pod: &str) -> String {
        let mut target = self.labels(cluster);
        // The Pods of two clusters may have the same address.
        (target["instance"], target["namespace"]) = (pod.into(), NAMESPACE.into());
        for name in self.of_the_pod.split(' ') {
            target[name] = format!("{cluster}-{pod}").into();
        }
        if self.honors_labels {
            with_target(exported, &target)
        } else {
            with_target(&exported.replace("{namespace=", "{exported_namespace="), &target)
        }
    }

    /// The labels of an alert. Streams named `…-routed` have a team.
    fn alert(&self, cluster: &str, stream: Option<&str>) -> Value {
        let mut labels = self.labels(cluster);
        labels["severity"] = "warning".into();
        if let Some(stream) = stream {
            (labels["name"], labels["stream"]) = (stream.into(), stream.into());
            labels["namespace"] = "shop".into();
            if !self.honors_labels {
                (labels["namespace"], labels["exported_namespace"]) = (NAMESPACE.into(), "shop".into());
            }
            if stream.ends_with("-routed") {
                labels["team"] = "shop".into();
            }
        }
        labels
    }
}

/// The lines of a scrape, as if they were about this stream.
pub(crate) fn renamed<'a>(
    scrape: &'a Scrape,
    namespace: &str,
    stream: &str,
) -> impl Iterator<Item = String> + use<'a> {
    let (namespace, stream) = (format!("namespace={namespace:?}"), format!("{stream:?}"));
    let is_routed = stream.ends_with("-routed\"");
    let lines = scrape.0.iter();
    lines
        .filter(move |line| is_routed || !line.contains("alert_labels"))
        .map(move |line| {
            line.replace(r#"namespace="shop""#, &namespace)
                .replace(TEAM, if is_routed { TEAM } else { "" })
                .replace(r#""orders""#, &stream)
        })
}

/// For each alert about streams, scrapes that raise it.
pub(crate) async fn troubles(stories: &mut Stories, healthy: &[Scrape]) -> Vec<(&'static str, Vec<Scrape>)> {
    let failed = r#"{"outcome": "failed", "failures": 4, "failure": "panicked"}"#;
    let mut troubles = Vec::new();
    for (alert, step) in [
        ("WorkFailing", Then(Lock(Released, failed, "Failing"), 3600)),
        ("NoLeader", Then(Lock(Expired, "{}", "NoLeader"), 3600)),
        ("Lagging", Then(Lock(Held, r#"{"lag_s": 600}"#, "Leading"), 3600)),
        ("LeaderFlapping", Lead(Lock(Held, "{}", "Leading"), 60)),
        ("Paused", Then(Lock(Paused, "{}", "Paused"), 3600)),
    ] {
        troubles.push((alert, stories.scrapes(&[step], 0).await));
    }
    for (alert, state, value) in [
        ("NoStandby", "Standbys", 0),
        ("TTLTooLong", "TTLTooLong", 1),
        ("SkippingEvents", "Skips", 37),
    ] {
        let line = format!(
            r#"leasewarden_stream_alert_input{{namespace="shop",name="orders",stream="orders",state="{state}"{TEAM}}} {value}"#
        );
        let mut scrapes = healthy.to_vec();
        for scrape in &mut scrapes {
            scrape.0.push(line.clone());
        }
        troubles.push((alert, scrapes));
    }
    troubles
}

/// Each stream is named after the alert that it raises in `east`. Its namesakes in `west` and in another namespace are healthy, but for one
/// that fails for another reason. `north` loses its operator.
#[tokio::test]
async fn alerts_keep_the_labels_of_their_cluster_and_outlast_a_pod_of_the_operator() {
    let mut stories = Stories::new().await;
    stories.declared = Some(json!({"team": "shop"}));
    stories.replay.minutes = 22;
    let healthy = stories
        .scrapes(&[Then(Lock(Held, "{}", "Leading"), 3600)], 0)
        .await;
    let other = Lock(Held, r#"{"failures": 4, "failure": "no disk"}"#, "Failing");
    let other = stories.scrapes(&[Then(other, 3600)], 0).await;
    let troubles = troubles(&mut stories, &healthy).await;

    let (mut streams, mut alerts) = (
        Vec::new(),
        vec![("WorkFailing", "west", "WorkFailing".to_owned())],
    );
    for (alert, scrapes) in &troubles {
        for stream in [(*alert).to_owned(), format!("{alert}-routed")] {
            let in_west = if stream == "WorkFailing" { &other } else { &healthy };
            streams.push(("east", "shop", stream.clone(), scrapes));
            streams.push(("east", "bank", stream.clone(), &healthy));
            streams.push(("west", "shop", stream.clone(), in_west));
            alerts.push((alert, "east", stream));
        }
    }
    let mut replay = Replay::default();
    replay.minutes = stories.replay.minutes;
    for stack in &STACKS {
        let mut series = Series::default();
        for at in 0..replay.scrapes() {
            // From the 17th minute, two scrapes find no Pod that writes.
            let pod = match at {
                0..34 => "a",
                34..36 => continue,
                _ => "b",
            };
            let mut add = |cluster, line: &str| series.add(at, line, |name| stack.stored(name, cluster, pod));
            for (cluster, namespace, stream, scrapes) in &streams {
                renamed(&scrapes[at], namespace, stream).for_each(|line| add(cluster, &line));
            }
            for cluster in ["east", "west", "north"]
                .into_iter()
                .take(if at < 10 { 3 } else { 2 })
            {
                add(cluster, "leasewarden_operator_leader{} 1");
            }
            add(
                "west",
                r#"leasewarden_request_failing{verb="list",resource="pods"} 1"#,
            );
        }
        replay.add(stack.name, &series, expectations(stack, &alerts));
    }
    let mut values = on();
    values["metrics"]["prometheusRule"]["ignoredLabels"] = json!(["zone"]);
    replay.check_with(&values);
}

/// Exactly these alerts and those about the operator fire, in each evaluation from the 16th minute on.
fn expectations(stack: &Stack, alerts: &[(&str, &str, String)]) -> Value {
    let mut blind = stack.alert("west", None);
    (blind["verb"], blind["resource"]) = ("list".into(), "pods".into());
    let of_streams = alerts.iter();
    let samples = of_streams
        .map(|(alert, cluster, stream)| (*alert, stack.alert(cluster, Some(stream))))
        .chain([
            ("OperatorDown", stack.alert("north", None)),
            ("OperatorBlind", blind),
        ])
        .map(|(alert, mut labels)| {
            labels["alertname"] = format!("Leasewarden{alert}").into();
            // A pause needs a day.
            labels["alertstate"] = if alert == "Paused" { "pending" } else { "firing" }.into();
            json!({"labels": selector(&labels), "value": 13})
        });
    let counts = r#"count_over_time(ALERTS{alertstate="firing"}[375s]) or count_over_time(ALERTS{alertname="LeasewardenPaused"}[375s])"#;
    let texts = [FAILING, "LeasewardenNoLeader"].map(|name| {
        let alerts = alerts.iter().filter(|(alert, ..)| name.ends_with(alert));
        let alerts = alerts.map(|(_, cluster, stream)| {
            let cause = if *cluster == "east" { "panicked" } else { "no disk" };
            let text = if name == FAILING {
                failing_text(&format!("Failures in a row: 4. Cause: {cause}"))
            } else {
                NO_LEADER_TEXT.map(str::to_owned)
            };
            let text = text.map(|text| text.replace("orders", stream));
            json!({"exp_labels": stack.alert(cluster, Some(stream)), "exp_annotations": annotations(name, &text)})
        });
        json!({"eval_time": "22m", "alertname": name, "exp_alerts": alerts.collect::<Value>()})
    });
    json!({
        "promql_expr_test": [{"expr": counts, "eval_time": "22m", "exp_samples": samples.collect::<Value>()}],
        "alert_rule_test": texts,
    })
}
