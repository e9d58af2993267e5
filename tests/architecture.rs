//! Checks the rules of `ARCHITECTURE.md` against the source.

// This is a test throughout.
#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

/// The path and the text of each source file in this folder of the repository.
fn sources(folder: impl AsRef<Path>) -> Vec<(PathBuf, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(sources(path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            found.push((path, text));
        }
    }
    found
}

/// Users filter logs by target. Without an explicit one, moving a file would change it.
#[test]
fn every_event_names_its_target() {
    let mut events = 0;
    for (path, source) in sources("src") {
        for level in ["trace", "debug", "info", "warn", "error"] {
            for event in source.split(&format!("tracing::{level}!(")).skip(1) {
                events += 1;
                assert!(
                    event.trim_start().starts_with("target:"),
                    "{}: {event:.60}",
                    path.display()
                );
            }
        }
    }
    assert!(events > 10, "found only {events}");
}

#[test]
fn only_the_root_of_the_library_knows_of_the_program() {
    let program: BTreeSet<_> = sources("src/program").into_iter().map(|(path, _)| path).collect();
    let mut library = sources("src");
    library.retain(|(path, _)| !program.contains(path) && !path.ends_with("src/lib.rs"));
    assert!(library.len() > 10);
    for (path, source) in library {
        for word in ["program::", "feature = \"cli\""] {
            assert!(!source.contains(word), "{} has {word}", path.display());
        }
    }
}

/// The first word of each path that follows `prefix`, also inside braces.
fn named_after<'a>(source: &'a str, prefix: &str) -> Vec<&'a str> {
    let word = |path: &'a str| {
        path.trim_start()
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
    };
    let mut names = Vec::new();
    for path in source.split(prefix).skip(1) {
        names.extend(word(path));
        let mut depth = 0;
        for (at, c) in path.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (0, _) => break,
                (1, '{' | ',') => names.extend(word(&path[at + 1..])),
                _ => {}
            }
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

#[test]
fn the_modules_of_the_program_import_each_other_in_no_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/program");
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for (path, source) in sources(&root) {
        let path = path.strip_prefix(&root).unwrap().with_extension("");
        let parts: Vec<_> = path.iter().map(|part| part.to_str().unwrap()).collect();
        let up = "super::".repeat(parts.len() - usize::from(parts[1..].ends_with(&["mod"])));
        let names = [named_after(&source, "program::"), named_after(&source, &up)].concat();
        let others = names.into_iter().filter(|name| *name != parts[0]);
        imports
            .entry(parts[0].to_owned())
            .or_default()
            .extend(others.map(str::to_owned));
    }
    assert!(imports["run"].contains("options") && imports["process"].contains("log"));
    // Removing each module that imports none of the rest leaves the cycles, and what imports them.
    for _ in 0..imports.len() {
        let left: BTreeSet<_> = imports.keys().cloned().collect();
        imports.retain(|_, names| {
            names.retain(|name| left.contains(name));
            !names.is_empty()
        });
    }
    assert!(imports.is_empty(), "{imports:#?}");
}

#[test]
fn support_imports_no_other_layer() {
    for (path, source) in sources("src/support") {
        let names = named_after(&source, "crate::");
        assert!(names.iter().all(|name| *name == "support"), "{}", path.display());
    }
}

/// Each line of code in a folder or file of `src`, with its path. This leaves out comments and tests.
fn code_of(module: &str) -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module);
    let mut lines = Vec::new();
    for (path, source) in sources("src") {
        let is_test = path.ends_with("tests.rs") || path.starts_with(root.join("model"));
        if path.with_extension("").starts_with(&root) && !is_test {
            let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
            lines.extend(code.map(|line| (path.clone(), line.to_owned())));
        }
    }
    assert!(lines.len() > 100, "{module} has moved");
    lines
}

#[test]
fn the_protocol_does_no_io_and_reads_no_clock() {
    for (path, line) in code_of("lease/protocol") {
        for word in [
            "tokio",
            "kube::",
            "async ",
            "::now()",
            "Clock",
            "super::super",
            "lease::",
        ] {
            assert!(!line.contains(word), "{}: {line}", path.display());
        }
    }
}

#[test]
fn an_instance_does_not_import_the_elector() {
    for (path, line) in code_of("election/instance") {
        for word in ["elector", "LeaderElector"] {
            assert!(!line.contains(word), "{}: {line}", path.display());
        }
    }
}

#[test]
fn each_file_and_test_of_the_audit_exists() {
    let page = include_str!("../ARCHITECTURE.md");
    let audit = page.split_once("\n## The map").unwrap().0;
    let all = [sources("src"), sources("tests")].concat();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut tests = 0;
    for name in audit.split('`').skip(1).step_by(2) {
        if name.contains('/') && !name.starts_with('/') {
            assert!(root.join(name).exists(), "{name}");
        } else if name.matches('_').count() > 3 {
            // The model declares its tests with a macro.
            let forms = [format!("fn {name}("), format!("    {name}: ")];
            let has_it = |source: &String| forms.iter().any(|form| source.contains(form));
            assert!(all.iter().any(|(_, source)| has_it(source)), "{name}");
            tests += 1;
        }
    }
    assert!(tests > 10, "found only {tests}");
}
