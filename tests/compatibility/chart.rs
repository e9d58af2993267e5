//! The values of the chart.

use std::path::{Path, PathBuf};

use leasewarden_harness::{Release, command, output};
use serde_json::Value;

use crate::facts::{self, Facts, assert_kept};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const CHART: &str = "charts/leasewarden";

fn today() -> PathBuf {
    Path::new(ROOT).join(CHART)
}

fn released() -> PathBuf {
    Release::previous().source().join(CHART)
}

/// The objects that `chart` creates from the values file of the release, with the role that each binding refers to.
async fn objects(chart: &Path, set: &str) -> Facts {
    let mut helm = command(leasewarden_controlplane::locate("helm").unwrap());
    helm.args(["template", "lw", "--namespace=system", "--set", set])
        .arg(chart);
    let yaml = output(helm.arg("--values").arg(released().join("values.yaml")))
        .await
        .success();
    let objects: Vec<Value> = serde_saphyr::from_multiple(&yaml).unwrap();
    let identity = |object: &Value| {
        [
            "/kind",
            "/metadata/namespace",
            "/metadata/name",
            "/roleRef/kind",
            "/roleRef/name",
        ]
        .map(|field| object.pointer(field).and_then(Value::as_str).unwrap_or_default())
        .join(" ")
    };
    objects.iter().map(identity).collect()
}

#[tokio::test]
async fn each_value_keeps_its_name_and_type() {
    let schema = |chart: &Path| {
        let text = std::fs::read_to_string(chart.join("values.schema.json")).unwrap();
        facts::schema(&serde_json::from_str(&text).unwrap(), "")
    };
    assert_kept(&schema(&released()), &schema(&today()));
}

#[tokio::test]
async fn the_released_values_create_the_same_objects() {
    let sets = [
        "",
        "scope=Namespaced,namespaces={shop},metrics.podMonitor.enabled=true,worker.leases[0].name=orders",
        "worker.serviceAccounts[0].name=shop,flowControl.enabled=true,networkPolicy.enabled=true,metrics.secure.enabled=true,\
         metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true,metrics.dashboard.enabled=true",
        "operator.allLeases=true,metrics.prometheusRule.enabled=true,metrics.prometheusRule.job=lw,metrics.prometheusRule.ignoredLabels={zone}",
        "worker.namespaces={shop,system},worker.serviceAccounts[0].name=mail,worker.serviceAccounts[0].namespace=mail",
        "worker.namespaces={shop},scope=Namespaced,namespaces={shop,mail}",
    ];
    for set in sets {
        assert_kept(&objects(&released(), set).await, &objects(&today(), set).await);
    }
}
