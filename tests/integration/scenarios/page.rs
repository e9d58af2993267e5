//! Checks that each scenario in `README.md` has a test with its number, and the other way round.

use std::{collections::BTreeSet, fs, path::Path};

/// The numbers in the names of tests, such as `scenario_03_…`.
fn numbers_of_tests(folder: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            numbers_of_tests(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            for line in fs::read_to_string(&path).unwrap().lines() {
                let name = line.trim_start().trim_start_matches("async ").strip_prefix("fn ");
                let mut words = name.unwrap_or_default().split('_');
                while let Some(word) = words.next() {
                    if word == "scenario" {
                        let number = words.next().unwrap_or_default().trim_start_matches('0');
                        if number.ends_with(|c: char| c.is_ascii_digit()) {
                            found.insert(number.to_owned());
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn each_listed_scenario_has_a_test_and_each_test_is_of_a_listed_scenario() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut tested = BTreeSet::new();
    numbers_of_tests(&root.join("tests"), &mut tested);
    numbers_of_tests(&root.join("src"), &mut tested);
    let page = fs::read_to_string(root.join("tests/integration/scenarios/README.md")).unwrap();
    let number = |line: &str| Some(line.strip_prefix("| ")?.split_once(" |")?.0.to_owned());
    let is_number = |number: &String| number.contains(|c: char| c.is_ascii_digit());
    let listed: BTreeSet<_> = page.lines().filter_map(number).filter(is_number).collect();
    assert_eq!(
        listed, tested,
        "left: the scenarios on the page; right: those with a test"
    );
    assert!(listed.len() >= 30, "{listed:?}");
}
