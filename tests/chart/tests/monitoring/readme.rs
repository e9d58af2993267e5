//! helm-docs makes the chart's README from its values.

use crate::support::{chart, output, program, read};

#[test]
fn the_readme_is_up_to_date() {
    let mut helm_docs = program("helm-docs");
    helm_docs
        .args(["--dry-run", "--log-level", "warning", "--chart-search-root"])
        .arg(chart());
    let made = output(&mut helm_docs).unwrap();
    assert!(
        read("charts/leasewarden/README.md") == made,
        "README.md differs from values.yaml; run: make generate"
    );
}
