//! A discovered object belongs to the person who applies it or changes its spec.

use kube::{ResourceExt, api::DeleteParams};
use leasewarden::crd::{HELD, WORKING};
use leasewarden_harness::command;

use super::{permissions::grant, serving::SERVES, *};

const TTL: Duration = Duration::from_secs(600);

/// The object of the alert recipe, for this stream.
fn recipe(stream: &str) -> Value {
    let page = include_str!("../../../docs/observability.md");
    let line = page.lines().find(|line| line.starts_with(r#"{"apiVersion""#));
    serde_json::from_str(&line.unwrap().replace("orders", stream)).unwrap()
}

impl Stage {
    /// Lets `a` lead the stream, and returns the uid of its discovered object.
    async fn discovered(&self, stream: &str) -> Option<String> {
        self.instance("a").acquire(stream, TTL).await;
        self.holder_is(stream, Some("a")).await;
        self.objects().get(stream).await.unwrap().uid()
    }

    /// `FILE` stands for the recipe.
    async fn with_recipe(&self, stream: &str, line: &str) {
        let file = self.ns.folder().join("object.json");
        std::fs::write(&file, recipe(stream).to_string()).unwrap();
        let line = line.replace("FILE", file.to_str().unwrap());
        let mut kubectl = kubectl(self.control_plane, &["-n", self.ns.name()]);
        output(kubectl.args(line.split(' '))).await.success();
    }

    /// Stops the stream and deletes its Lease. A declared object misses the leader, and stays.
    async fn is_declared(&self, name: &str, stream: &str) -> ChangeStreamLeader {
        eventually((name, "has nothing of the operator's"), async || {
            let object = self.objects().get(name).await.unwrap();
            let has_label = object
                .labels()
                .iter()
                .any(|(key, value)| key.contains("discovered") || value == "leasewarden");
            (!has_label && object.owner_references().is_empty())
                .then_some(())
                .ok_or(object.metadata)
        })
        .await;
        self.stop(stream).await;
        self.says(name, WORKING, "NoLeader").await;
        self.leases()
            .delete(stream, &DeleteParams::default())
            .await
            .unwrap();
        self.says(name, HELD, "LeaseNotFound").await;
        self.objects().get(name).await.unwrap()
    }

    /// Frees the lock.
    async fn stop(&self, stream: &str) {
        self.patch_lease(stream, json!({"spec": {"holderIdentity": null}, "metadata": {"annotations": {"leasewarden.dev/term": null}}}))
            .await;
    }
}

#[tokio::test]
async fn metadata_that_a_controller_adds_does_not_adopt_the_object() {
    let stage = Stage::new("no-adoption").await;
    stage.discovered("orders").await;
    let metadata = json!({"labels": {"cost-centre": "7"}, "annotations": {"scanned": "yes"}});
    let patch =
        json!({"apiVersion": "leasewarden.dev/v1beta1", "kind": "ChangeStreamLeader", "metadata": metadata});
    let (params, patch) = (PatchParams::apply("a-controller"), Patch::Apply(patch));
    stage.objects().patch("orders", &params, &patch).await.unwrap();
    stage.stop("orders").await;
    stage.says("orders", WORKING, "Idle").await;
    stage
        .leases()
        .delete("orders", &DeleteParams::default())
        .await
        .unwrap();
    stage.object_goes("orders").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn each_way_to_apply_or_change_a_spec_adopts_the_object() {
        let mut stage = Stage::empty("adoption").await;
        stage.start(&SERVES);
        for (stream, line) in [
            ("client", "apply --validate=false -f FILE"),
            ("server", "apply --validate=false --server-side -f FILE"),
            // As Flux and Argo CD do.
            (
                "forced",
                "apply --validate=false --server-side --force-conflicts --field-manager=kustomize-controller -f FILE",
            ),
            (
                "patched",
                r#"patch csl patched --type=merge --patch={"spec":{"statusPolicy":"Full"}}"#,
            ),
            ("unlabelled", "label csl unlabelled leasewarden.dev/discovered-"),
        ] {
            let uid = stage.discovered(stream).await;
            stage.with_recipe(stream, line).await;
            let object = stage.is_declared(stream, stream).await;
            assert_eq!(object.uid(), uid, "{stream}");
            assert_eq!(object.status.unwrap().history.len(), 1, "{stream}");
            let labels = format!(
                "namespace={:?},name={stream:?},stream={stream:?}",
                stage.ns.name()
            );
            let alerting = format!("leasewarden_stream_state{{{labels},state=\"NoLeader\"}}");
            let operator = stage.operator();
            eventually(&alerting, || operator.metric(&alerting)).await;
        }
    }

    #[tokio::test]
    async fn without_the_permission_to_patch_the_stream_is_declared_and_the_log_names_the_permission() {
        let mut stage = Stage::empty("adoption-forbidden").await;
        let user = format!("operator-of-{}", stage.ns.name());
        grant(&stage, Some(("patch", "changestreamleaders")), &user).await;
        let (_folder, kubeconfig) = kubeconfig_of(stage.control_plane, &user);
        let args = [&["--namespace", stage.ns.name()][..], &SERVES].concat();
        stage.operator = Some(Program::operator(&kubeconfig, &args));
        stage.discovered("orders").await;
        stage
            .with_recipe("orders", "apply --validate=false --server-side -f FILE")
            .await;
        stage.stop("orders").await;
        stage.says("orders", WORKING, "NoLeader").await;
        let operator = stage.operator();
        operator
            .says("missing permission (403): patch changestreamleaders")
            .await;
        eventually("it is ready", async || operator.get("/readyz").await.0 == 200).await;
        grant(&stage, None, &user).await;
        stage.operator().says("no longer deleted with its Lease").await;
    }

    mod helm3 {
        use super::*;

        #[tokio::test]
        async fn helm3_and_4_declare_a_stream_that_runs_as_the_docs_say() {
            let stage = Stage::new("adoption-helm").await;
            let options = |version: &str| {
                let mut rows = include_str!("../../../docs/status.md").lines();
                let row = rows.find_map(|row| row.strip_prefix(&format!("| {version} | `")));
                row.unwrap().trim_end_matches("` |")
            };
            let helm4 = leasewarden_controlplane::locate("helm").unwrap();
            for (helm, stream, name, options) in [
                (Path::new("helm3"), "a3", "a3-stream", ""),
                (Path::new("helm3"), "b3", "b3", options("3.19")),
                (helm4.as_path(), "a4", "a4-stream", ""),
                (helm4.as_path(), "b4", "b4", options("4")),
            ] {
                let chart = stage.ns.folder().join(stream);
                let mut object = recipe(stream);
                object["metadata"]["name"] = name.into();
                std::fs::create_dir_all(chart.join("templates")).unwrap();
                std::fs::write(
                    chart.join("Chart.yaml"),
                    "{apiVersion: v2, name: shop, version: 1.0.0}",
                )
                .unwrap();
                std::fs::write(chart.join("templates/stream.yaml"), object.to_string()).unwrap();
                let upgrade = async |options: &str| {
                    let mut helm = command(helm);
                    helm.args([
                        "upgrade",
                        "--install",
                        "--disable-openapi-validation",
                        "-n",
                        stage.ns.name(),
                        stream,
                    ])
                    .arg(&chart)
                    .args(options.split_whitespace())
                    .env("KUBECONFIG", stage.control_plane.kubeconfig_path())
                    .env("HOME", stage.ns.folder());
                    output(&mut helm).await.success();
                };
                let uid = stage.discovered(stream).await;
                upgrade(options).await;
                stage.holder_is(name, Some("a")).await;
                assert_eq!(stage.is_declared(name, stream).await.uid() == uid, name == stream);
                if name == stream {
                    upgrade("").await;
                }
            }
        }
    }
}
