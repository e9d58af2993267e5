//! The generated files are up to date.

use crate::support::read;

#[test]
fn the_schema_is_up_to_date() {
    let schema = leasewarden_chart::schema(&read("charts/leasewarden/values.yaml")).unwrap();
    let file = read("charts/leasewarden/values.schema.json");
    assert!(
        file == schema && read("charts/leasewarden/files/values.schema.json") == schema,
        "values.schema.json differs from values.yaml; run: make generate"
    );
}

/// Another test compares crds/ with `leasewarden crd`.
#[test]
fn the_crd_is_up_to_date() {
    let own = read("crds/changestreamleaders.leasewarden.dev.yaml");
    assert!(
        read("charts/leasewarden/files/crd.yaml") == own,
        "files/crd.yaml differs from crds/; run: make generate"
    );
}

#[test]
fn the_readme_describes_every_value() {
    let readme = read("charts/leasewarden/README.md");
    let rows = readme.lines().filter(|line| line.starts_with("| `"));
    // A bar in a description would end its cell.
    assert!(rows.clone().all(|row| row.matches('|').count() == 5));
    let undescribed: Vec<_> = rows
        .filter(|row| row.split(" | ").nth(3).is_none_or(|text| text.len() < 4))
        .collect();
    assert!(undescribed.is_empty(), "{undescribed:?}");
}
