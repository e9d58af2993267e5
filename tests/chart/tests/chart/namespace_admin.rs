//! The commands of the manual work for somebody who has only the built-in role `admin`, in some namespaces.

use std::{path::Path, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, ResourceExt,
    api::{ListParams, Patch, PatchParams},
};
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::eventually;
use serde_json::{Value, json};

use crate::support::{name, objects, read, render, shell, values_file};

const HOME: &str = "shop-leaders";

/// The first command of the page that begins like this, with the replacements that the page asks for.
fn printed(page: &str, start: &str) -> String {
    let (_, rest) = page.split_once(start).unwrap_or_else(|| panic!("no {start}"));
    let rest = rest.replace("\\\n", "");
    let command = start.to_owned() + rest.split(['\n', '`']).next().unwrap();
    command
        .replace("leasewarden-system", HOME)
        .replace("--all-namespaces", "--namespace shop")
}

/// There is no node, so this reports that the operator is ready and that the test has passed. Their logs are empty.
async fn stand_in_for_the_kubelet(pods: Api<Pod>) {
    let pending = ListParams::default().fields("status.phase=Pending");
    loop {
        for pod in pods.list(&pending).await.into_iter().flatten() {
            let status = if pod.name_any().ends_with("-selftest") {
                json!({"phase": "Succeeded"})
            } else {
                json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})
            };
            let patch = Patch::Merge(json!({"status": status}));
            let _ = pods
                .patch_status(&pod.name_any(), &PatchParams::default(), &patch)
                .await;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

#[test]
fn view_and_edit_get_the_same_permissions_as_from_the_chart() {
    let (chart, file) = (render(&json!({})), objects(&read("docs/namespace-admins.yaml")));
    let rules = |objects: &[Value], part: &str| {
        let role = objects.iter().find(|object| name(object).contains(part));
        role.unwrap()["rules"].clone()
    };
    for role in ["-view", "-edit"] {
        assert_eq!(rules(&file, role), rules(&chart, role), "{role}");
    }
}

mod long {
    use super::*;

    mod helm3 {
        use super::*;

        /// The control plane is its own, because the page changes the built-in roles.
        #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
        async fn helm3_and_4_install_test_upgrade_and_uninstall_after_one_step_of_an_administrator() {
            let pages = ["docs/install.md", "docs/upgrading.md", "docs/operator.md"];
            let page = pages
                .map(read)
                .concat()
                .replace("oci://ghcr.io/leasewarden/charts/", "charts/");
            let (_, section) = page.split_once("\n## Install for single namespaces\n").unwrap();
            let (_, block) = section.split_once("```yaml\n").unwrap();
            let mut values = objects(block.split("```").next().unwrap()).remove(0);
            // These add to the Roles that the chart grants.
            let shop = json!({"namespaces": ["shop"]});
            values["operator"] =
                json!({"pause": shop, "crashTakeover": shop, "deleteUnusedLeasesAfter": "24h"});
            let values = values_file(&values);

            let plane = ControlPlane::builder().start().await.unwrap();
            let folder = tempfile::tempdir().unwrap();
            let kim = folder.path().join("kubeconfig");
            plane.write_kubeconfig_for_user(&kim, "kim", &[]).unwrap();
            let run = |helm, kubeconfig: &Path, script: &str| {
                let script = script.replace("values.yaml", values.path().to_str().unwrap());
                shell(&plane, helm, kubeconfig, &script).map_err(|said| format!("{helm}: {script}: {said}"))
            };
            let administer = |script: &str| run("helm", plane.kubeconfig_path(), script).unwrap();
            let may = async |what: &str| {
                let question = format!("kubectl auth can-i {what} --namespace {HOME}");
                eventually(what, async || run("helm", &kim, &question)).await;
            };
            for namespace in ["shop", "billing", HOME] {
                administer(&format!(
                    "kubectl create namespace {namespace}
             kubectl create rolebinding kim --namespace {namespace} --clusterrole admin --user kim"
                ));
            }
            let pods = Api::namespaced(plane.client().unwrap(), HOME);
            let kubelet = tokio::spawn(stand_in_for_the_kubelet(pods));
            let install = printed(section, "helm install ");
            let uninstall = printed(&page, "helm uninstall ");

            // The controller manager fills the role in steps: `view` reaches it through `edit`.
            may("list serviceaccounts").await;
            let said = run("helm", &kim, &install).unwrap_err();
            // docs/troubleshooting.md quotes this.
            assert!(
                said.contains("attempting to grant RBAC permissions not currently held"),
                "{said}"
            );
            run("helm", &kim, &uninstall).unwrap();

            administer(&printed(section, "kubectl apply "));
            for what in ["list", "create", "update --subresource status"] {
                may(&format!("{what} changestreamleaders.leasewarden.dev")).await;
            }
            for helm in ["helm3", "helm"] {
                let as_kim = |script: &str| run(helm, &kim, script).unwrap();
                let notes = as_kim(&install);
                for start in ["kubectl get ", "helm test "] {
                    as_kim(&printed(&notes, start));
                }
                let bind = printed(&notes, "kubectl create rolebinding ");
                as_kim(&bind.replace("SERVICE-ACCOUNT", "inventory"));
                as_kim("kubectl delete rolebinding leasewarden-worker --namespace billing");
                for start in ["helm upgrade leasewarden ", "kubectl get rolebindings "] {
                    as_kim(&printed(&page, start));
                }
                as_kim(&uninstall);
                for (start, deleted) in [
                    ("kubectl delete pods ", "leasewarden-selftest"),
                    ("kubectl delete roles ", "leasewarden-worker.shop-leaders"),
                ] {
                    let said = as_kim(&printed(&page, start));
                    assert!(said.contains(deleted), "{said}");
                }
            }
            kubelet.abort();
        }
    }
}
