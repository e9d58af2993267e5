//! The chart accepts the values that the pages show, and a namespace with a quota accepts their manifests.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::{container, read, render, root};

const PAGES: [&str; 5] = [
    "docs/install.md",
    "docs/operator.md",
    "docs/upgrading.md",
    "docs/platforms.md",
    "docs/observability.md",
];

/// From this heading on, the YAML is that of Argo CD and Flux.
const GITOPS: &str = "\n## GitOps\n";

/// The YAML code blocks of a page.
fn blocks(page: &str) -> Vec<String> {
    page.split("```yaml\n")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap().to_owned())
        .collect()
}

/// Each set of values that any page shows, as YAML or with `--set`. The first one is empty.
pub(crate) fn documented_values() -> Vec<Value> {
    let defaults: Value = serde_saphyr::from_str(&read("charts/leasewarden/values.yaml")).unwrap();
    let files = std::fs::read_dir(root().join("docs")).unwrap();
    let mut pages: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    pages.sort();
    let mut sets = vec![json!({})];
    for page in pages.into_iter().map(read) {
        let documents = blocks(&page).into_iter();
        let documents = documents.filter_map(|block| serde_saphyr::from_str(&block).ok());
        for values in documents.chain(page.lines().map(set_options)) {
            let is_for_the_chart = values
                .as_object()
                .is_some_and(|values| values.keys().all(|key| defaults.get(key).is_some()));
            if is_for_the_chart && !sets.contains(&values) {
                sets.push(values);
            }
        }
    }
    assert!(sets.len() > 12, "{sets:?}");
    sets
}

/// The values of all `--set` in a line.
fn set_options(line: &str) -> Value {
    let mut values = json!({});
    for rest in line.split("--set ").skip(1) {
        let option = rest.split([' ', '`']).next().unwrap().trim_matches('\'');
        let (path, value) = option.split_once('=').unwrap();
        let place = path.split('.').fold(&mut values, |group, key| &mut group[key]);
        *place = serde_saphyr::from_str(&value.replace('{', "[").replace('}', "]")).unwrap();
    }
    values
}

#[test]
fn values_that_the_pages_show_render() {
    let mut shown = 0;
    for page in PAGES {
        for block in blocks(read(page).split(GITOPS).next().unwrap()) {
            let values: Value =
                serde_saphyr::from_str(&block).unwrap_or_else(|error| panic!("{page}: {error}"));
            render(&values);
            shown += 1;
        }
    }
    assert_eq!(shown, 9);
}

#[test]
fn the_pages_build_and_load_the_image_that_the_chart_uses() {
    let objects = render(&json!({}));
    let image = container(&objects)["image"].as_str().unwrap();
    let (_, tag) = image.rsplit_once(':').unwrap();
    for page in ["README.md", "docs/install.md"] {
        let text = read(page);
        assert!(
            text.contains(&format!("\ndocker build --tag {image} .\n")),
            "{page}"
        );
        assert!(
            text.contains(&format!("kind load docker-image {image}")),
            "{page}"
        );
        for rest in text.split("/leasewarden:").skip(1) {
            assert_eq!(rest.split([' ', '`', '\n']).next(), Some(tag), "{page}");
        }
    }
}

#[test]
fn the_values_of_the_argo_cd_application_render() {
    let page = read("docs/platforms.md");
    let (_, page) = page.split_once(GITOPS).unwrap();
    let application: Value = serde_saphyr::from_str(&blocks(page)[0]).unwrap();
    let values = &application["spec"]["source"]["helm"]["valuesObject"];
    assert!(values.is_object());
    render(values);
    for block in blocks(page) {
        serde_saphyr::from_str::<Value>(&block).unwrap();
    }
}

#[test]
fn every_value_that_a_page_names_exists() {
    let schema: Value = serde_json::from_str(&read("charts/leasewarden/values.schema.json")).unwrap();
    let exists = |path: &str| {
        let mut at = &schema;
        path.split('.').all(|key| {
            if at["additionalProperties"] == true {
                return true;
            }
            at = &at["properties"][key];
            at.is_object()
        })
    };
    let roots: Vec<_> = schema["properties"].as_object().unwrap().keys().collect();
    let mut named = 0;
    let folder = std::fs::read_dir(root().join("docs/runbooks")).unwrap();
    let runbooks =
        folder.map(|entry| format!("docs/runbooks/{}", entry.unwrap().file_name().to_string_lossy()));
    let more = [
        "docs/troubleshooting.md",
        "docs/security-model.md",
        "docs/choose-a-ttl.md",
        "docs/crash-takeover.md",
    ];
    for page in PAGES.into_iter().chain(more).map(str::to_owned).chain(runbooks) {
        let text = read(&page);
        for code in text.split('`').skip(1).step_by(2) {
            let path = code.split(['=', ':']).next().unwrap();
            let of_the_chart = path
                .split_once('.')
                .is_some_and(|(root, _)| roots.iter().any(|key| *key == root));
            if of_the_chart && path.chars().all(|c| c.is_ascii_alphanumeric() || c == '.') {
                assert!(exists(path), "{page} names {path}");
                named += 1;
            }
        }
    }
    assert!(named > 40, "{named}");
}

/// The YAML files in a folder, and the YAML code blocks of its pages.
fn manifests(folder: &Path) -> Vec<String> {
    let paths = std::fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().path());
    let of_path = |path: &Path| match path.extension().and_then(|extension| extension.to_str()) {
        Some("md") => blocks(&read(path)),
        Some("yaml") => vec![read(path)],
        None if path.is_dir() && !path.ends_with("target") && !path.ends_with("node_modules") => {
            manifests(path)
        }
        _ => Vec::new(),
    };
    paths.flat_map(|path| of_path(&path)).collect()
}

fn containers(value: &Value) -> Vec<&Value> {
    let fields = value.as_object().into_iter().flatten();
    let found = fields.flat_map(|(key, value)| match key.as_str() {
        "containers" | "initContainers" => value.as_array().unwrap().iter().collect(),
        _ => containers(value),
    });
    found.collect()
}

/// A quota refuses a Pod if one of its containers does not request the resources that the quota limits.
#[test]
fn each_container_of_the_manual_and_the_examples_has_requests() {
    let mut checked = 0;
    let manifests = ["docs", "examples"].map(|folder| manifests(&root().join(folder)));
    for manifest in manifests
        .concat()
        .iter()
        .filter(|text| text.to_lowercase().contains("containers:"))
    {
        let objects: Vec<Value> = serde_saphyr::from_multiple(manifest).unwrap();
        for container in objects.iter().flat_map(containers) {
            let requests = &container["resources"]["requests"];
            assert!(
                requests["cpu"].is_string() && requests["memory"].is_string(),
                "{container}"
            );
            checked += 1;
        }
    }
    assert!(checked >= 8, "{checked}");
}
