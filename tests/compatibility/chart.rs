//! The values of the chart.

use std::path::{Path, PathBuf};

use leasewarden_harness::{Release, command, output};
use serde_json::Value;

use crate::facts::{self, Facts, assert_kept};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const CHART: &str = "charts/leasewarden";

/// The chart of the oldest commit whose values must still work.
async fn oldest() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let archive = tempfile::NamedTempFile::new().unwrap();
    let tree = format!("bb5ed98e8fdf95f4c01dc0440c3889feca5f888d:{CHART}");
    let mut git = command("git");
    git.args(["-C", ROOT, "archive", &tree, "-o"]).arg(archive.path());
    output(&mut git).await.success();
    let mut tar = command("tar");
    output(tar.arg("-xf").arg(archive.path()).current_dir(&folder))
        .await
        .success();
    folder
}

fn today() -> PathBuf {
    Path::new(ROOT).join(CHART)
}

/// The objects that `chart` creates from the values file of `older`, with the role that each binding refers to. A binding of workers
/// counts by its subjects instead of its name. The released charts use one name for two roles, so an upgrade has to replace it.
async fn objects(chart: &Path, older: &Path, set: &str) -> Facts {
    let mut helm = command(leasewarden_controlplane::locate("helm").unwrap());
    helm.args(["template", "lw", "--namespace=system", "--set", set])
        .arg(chart);
    let yaml = output(helm.arg("--values").arg(older.join("values.yaml")))
        .await
        .success();
    let objects: Vec<Value> = serde_saphyr::from_multiple(&yaml).unwrap();
    let identity = |object: &Value| {
        let mut object = object.clone();
        if object["kind"] == "RoleBinding"
            && object["metadata"]["labels"]["app.kubernetes.io/component"] == "worker"
        {
            object["metadata"]["name"] = object["subjects"].to_string().into();
        }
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
    for release in Release::all() {
        assert_kept(&schema(&release.source().join(CHART)), &schema(&today()));
    }
}

#[tokio::test]
async fn the_released_values_create_the_same_objects() {
    let sets = [
        "",
        "scope=Namespaced,namespaces={shop},metrics.podMonitor.enabled=true,worker.leases[0].name=orders",
        "worker.serviceAccounts[0].name=shop,flowControl.enabled=true,networkPolicy.enabled=true,metrics.secure.enabled=true,\
         metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true,metrics.dashboard.enabled=true",
    ];
    for release in Release::all() {
        let released = release.source().join(CHART);
        let newer = "operator.allLeases=true,metrics.prometheusRule.enabled=true,metrics.prometheusRule.job=lw,metrics.prometheusRule.ignoredLabels={zone}";
        for set in sets
            .into_iter()
            .chain(release.is_at_least("0.1.3").then_some(newer))
        {
            assert_kept(
                &objects(&released, &released, set).await,
                &objects(&today(), &released, set).await,
            );
        }
    }
}

#[tokio::test]
async fn the_oldest_values_file_installs_what_todays_does() {
    let today = today();
    assert_eq!(
        objects(&today, oldest().await.path(), "").await,
        objects(&today, &today, "").await
    );
}

#[tokio::test]
async fn worker_namespaces_get_the_roles_that_the_oldest_chart_gave_them() {
    let oldest = oldest().await;
    for set in [
        "worker.namespaces={shop,system},worker.serviceAccounts[0].name=mail,worker.serviceAccounts[0].namespace=mail",
        "worker.namespaces={shop},scope=Namespaced,namespaces={shop,mail}",
    ] {
        let of_workers = async |chart: &Path| {
            let mut objects = objects(chart, oldest.path(), set).await;
            objects.retain(|object| object.contains("-worker"));
            objects
        };
        let roles = of_workers(&today()).await;
        assert!(
            roles.iter().any(|role| role.starts_with("Role shop ")),
            "{roles:?}"
        );
        assert_eq!(roles, of_workers(oldest.path()).await, "{set}");
    }
}
