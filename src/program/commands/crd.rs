//! `leasewarden crd`: prints the `ChangeStreamLeader` CRD, so that a binary alone is enough to install it.
//!
//! `crds/changestreamleaders.leasewarden.dev.yaml` has the same content. A test compares them.

const HEADER: &str = "\
# The CRD of the operator. `leasewarden crd` prints it. `kubectl get csleaders` then shows the leader of each stream.
---
";

/// Print the CRD of the operator, ChangeStreamLeader, as YAML.
///
/// Install it with: leasewarden crd | kubectl apply --server-side -f -
///
/// Exit codes: 0 for success, 2 for wrong usage.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {}

pub(crate) fn yaml() -> anyhow::Result<String> {
    let definition = serde_saphyr::to_string(&crate::crd::definition())?;
    Ok(format!("{HEADER}{definition}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_in_crds_is_up_to_date() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/crds/changestreamleaders.leasewarden.dev.yaml"
        );
        let file = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            file == yaml().unwrap(),
            "{path} differs from src/crd.rs; regenerate it with `make generate` \
             (cargo run --features cli -- crd > crds/changestreamleaders.leasewarden.dev.yaml)"
        );
    }
}
