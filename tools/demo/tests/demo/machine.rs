//! What `make demo` decides before it compiles. Scripts stand in for the compiler and the installer.

use std::os::unix::fs::PermissionsExt;

use leasewarden_harness::{Output, command, output};

const CARGO: &str = r#"[ "$1" != build ] || echo "{\"executable\":\"${0%/*}/leasewarden\"}""#;

/// Runs `make demo` on a bare machine that also has these scripts.
async fn make_demo(scripts: &[(&str, &str)], variables: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let always = [("cargo", CARGO), ("leasewarden-demo", r#"echo "runs with $1""#)];
    for (name, script) in always.iter().chain(scripts) {
        let file = folder.path().join(name);
        std::fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(file, PermissionsExt::from_mode(0o755)).unwrap();
    }
    let mut make = command("bash");
    make.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .args([
            "hack/bare.sh",
            "sh",
            "-c",
            &format!("unset CC RUSTC; {variables} PATH=$0:$PATH make demo"),
        ])
        .arg(folder.path())
        .env("CLUSTER", "production");
    output(&mut make).await
}

#[tokio::test]
async fn without_an_api_server_it_says_how_to_get_one_and_uses_a_file() {
    for (scripts, advice) in [
        (&[][..], "install micromamba"),
        (&[("go", "exit 1")], "make demo LEASEWARDEN_KUBERNETES="),
        (&[("micromamba", "echo no network; exit 1")], "installer's error"),
    ] {
        let demo = make_demo(scripts, "").await;
        assert_eq!(
            demo.stderr.contains("no network"),
            advice.contains("error"),
            "{demo}"
        );
        let said = demo.assert(0, "runs with --store=local");
        let (before, _) = said.split_once("Compiling").unwrap();
        assert!(before.contains(advice) && before.lines().count() == 1, "{said}");
    }
}

#[tokio::test]
async fn it_names_a_folder_of_servers_that_is_gone() {
    let demo = make_demo(&[], "KUBEBUILDER_ASSETS=/gone").await;
    let said = demo.assert(0, "runs with --store=local");
    assert!(said.contains("/gone/kube-apiserver is no program"), "{said}");
}

#[tokio::test]
async fn the_path_of_the_cache_may_have_a_space() {
    let demo = make_demo(&[], "LEASEWARDEN_CACHE='/my home/cache'").await;
    assert_eq!((demo.code(), &*demo.stderr), (Some(0), ""), "{demo}");
}

#[tokio::test]
async fn it_does_not_start_to_compile_if_it_cannot_finish() {
    for (script, advice) in [
        (("rustc", "echo rustc 1.9.0"), "too old"),
        (("rustc", "exit 1"), "Rust is missing"),
        (("cc", "exit 1"), "build-essential"),
    ] {
        let said = make_demo(&[script], "").await.assert(2, advice);
        assert!(!said.contains("Compiling"), "{said}");
    }
}
