//! No upgrade changes a field that the API server refuses to change. That holds for each pair of renderings, in both directions, if all of
//! them agree on these fields. `upgrades` tries some of the pairs with Helm.

use std::collections::HashMap;

use leasewarden_harness::Release;
use serde_json::Value;

use crate::{
    docs::documented_values,
    long::upgrades::with_worker,
    support::{NAMESPACE, kind, name, objects, render, template_of},
};

/// For each object, its immutable fields, and the rendering that had it first.
#[derive(Default)]
pub(crate) struct Immutable(HashMap<String, (Vec<Option<Value>>, String)>);

impl Immutable {
    /// Checks a rendering against all earlier ones.
    pub(crate) fn agrees_with(&mut self, source: &str, objects: &[Value]) {
        // Helm never updates a hook.
        let updated = objects
            .iter()
            .filter(|object| object["metadata"]["annotations"]["helm.sh/hook"].is_null());
        for object in updated {
            let id = format!(
                "{} {} in {}",
                kind(object),
                name(object),
                object["metadata"]["namespace"]
            );
            let fields = immutable_fields(kind(object)).iter();
            let fields: Vec<_> = fields.map(|field| object.pointer(field).cloned()).collect();
            let (earlier, other) = self
                .0
                .entry(id.clone())
                .or_insert((fields.clone(), source.to_owned()));
            assert_eq!(
                *earlier, fields,
                "{id} cannot be upgraded from {other} to {source}"
            );
        }
    }
}

fn immutable_fields(kind: &str) -> &'static [&'static str] {
    match kind {
        "RoleBinding" | "ClusterRoleBinding" => &["/roleRef"],
        "Deployment" => &["/spec/selector"],
        "Service" => &["/spec/clusterIP", "/spec/clusterIPs", "/spec/ipFamilies"],
        "CustomResourceDefinition" => &[
            "/spec/group",
            "/spec/scope",
            "/spec/names/kind",
            "/spec/names/plural",
        ],
        "ConfigMap" => &["/immutable"],
        "Role"
        | "ClusterRole"
        | "ServiceAccount"
        | "Lease"
        | "PodDisruptionBudget"
        | "NetworkPolicy"
        | "FlowSchema"
        | "PriorityLevelConfiguration"
        | "ServiceMonitor"
        | "PodMonitor"
        | "PrometheusRule" => &[],
        _ => panic!("add the immutable fields of a {kind} here"),
    }
}

mod previous_release {
    use super::*;

    #[test]
    fn no_upgrade_from_this_or_the_previous_release_changes_an_immutable_field() {
        let released = Release::previous().source().join("charts/leasewarden");
        let mut all = Immutable::default();
        for values in documented_values().into_iter().map(with_worker) {
            all.agrees_with(&values.to_string(), &render(&values));
            let source = format!("the previous release with {values}");
            match template_of(&released, NAMESPACE, &values) {
                Ok(yaml) => all.agrees_with(&source, &objects(&yaml)),
                // The release does not have this value yet.
                Err(said) => assert!(said.contains("additional properties"), "{source}: {said}"),
            }
        }
    }
}
