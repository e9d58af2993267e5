//! A real operator, whose metrics the tests of the alerts replay.

use std::process::Command;

use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Namespace, Process, eventually, http, install_crd, leasewarden};
use serde_json::{Value, json};

use crate::support::{APPLY, output, values_file};

/// Metrics that need no login have this text in place of a failure's message.
pub(crate) const HIDDEN_CAUSE: &str = "see `kubectl describe csleaders orders --namespace shop`";

/// The lines of `/metrics` about one stream.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scrape(pub(crate) Vec<String>);

impl Scrape {
    pub(crate) fn value(&self, metric: &str) -> Option<u32> {
        let start = format!("leasewarden_stream_{metric}{{");
        let line = self.0.iter().find(|line| line.starts_with(&start))?;
        line.rsplit_once(' ')?.1.parse().ok()
    }

    /// The metrics as with `--metrics-secure`. Our operator cannot have that option, because it must keep to its namespace.
    pub(crate) fn with_cause(self, cause: &Value) -> Self {
        let (hidden, shown) = (format!("{HIDDEN_CAUSE:?}"), cause.to_string());
        Self(self.0.iter().map(|line| line.replace(&hidden, &shown)).collect())
    }

    pub(crate) fn is(&self, state: &str) -> bool {
        let end = format!(",state={state:?}}} 1");
        self.0
            .iter()
            .any(|line| line.starts_with("leasewarden_stream_state{") && line.ends_with(&end))
    }
}

pub(crate) struct Operator {
    pub(crate) namespace: Namespace,
    process: Process,
}

impl Operator {
    pub(crate) async fn start() -> Self {
        Self::of(leasewarden(&[])).await
    }

    pub(crate) async fn of(mut program: Command) -> Self {
        let namespace = Namespace::new("alerts").await;
        install_crd(&namespace.client).await;
        namespace
            .configure(&mut program)
            .args(["operator", "--log-format=json", "--leader-election=false"])
            .args([
                "--metrics-bind-address=127.0.0.1:0",
                "--health-probe-bind-address=",
            ]);
        let process = Process::start(&mut program);
        Self { namespace, process }
    }

    /// The `HOST:PORT` of its metrics.
    pub(crate) async fn address(&self) -> String {
        self.process.address().await
    }

    /// Applies an object in the operator's namespace.
    pub(crate) async fn apply(&self, object: &Value) -> Result<String, String> {
        let file = values_file(object);
        let mut kubectl = ControlPlane::shared().await.kubectl();
        kubectl.args(APPLY).args(["--namespace", self.namespace.name()]);
        output(kubectl.arg("-f").arg(file.path()))
    }

    pub(crate) async fn declare(&self, stream: &str, alert_labels: &Value) -> Result<String, String> {
        self.apply(&json!({
            "apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader",
            "metadata": {"name": stream}, "spec": {"streamName": stream, "alertLabels": alert_labels},
        }))
        .await
    }

    /// The metrics of a stream. In them, it is `shop/orders`.
    pub(crate) async fn scrape(&self, stream: &str) -> Scrape {
        let page = http::get(&format!("http://{}/metrics", self.address().await)).await;
        let namespace = self.namespace.name();
        let own = format!("{{namespace={namespace:?},name={stream:?},stream={stream:?}");
        let lines = page.body.lines().filter(|line| line.contains(&own));
        let renamed = r#"{namespace="shop",name="orders",stream="orders""#;
        let cause = format!("see `kubectl describe csleaders {stream} --namespace {namespace}`");
        let rename = |line: &str| line.replace(&own, renamed).replace(&cause, HIDDEN_CAUSE);
        Scrape(lines.map(rename).collect())
    }

    /// Waits for metrics of a stream that fit.
    pub(crate) async fn shows(&self, stream: &str, fits: impl Fn(&Scrape) -> bool) -> Scrape {
        eventually(("the metrics of", stream), async || {
            let scrape = self.scrape(stream).await;
            if fits(&scrape) { Ok(scrape) } else { Err(scrape) }
        })
        .await
    }
}
