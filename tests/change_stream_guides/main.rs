//! The programs of the guides to change streams. They have a target of their own, so that `make test` need not compile `tests/change_streams`.

#![cfg(all(feature = "cli", target_os = "linux"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod mongodb;
#[path = "../change_streams/shop.rs"]
#[allow(dead_code, reason = "`tests/change_streams` uses the rest")]
mod shop;

#[test]
fn the_guides_show_the_tested_programs() {
    let rust = include_str!("../../docs/change-streams.md");
    let python = include_str!("../../docs/change-streams-python.md");
    let parts = include_str!("../../docs/change-stream-parts.md");
    let shows =
        |guide: &str, code: &str| assert!(guide.contains(code), "the guide does not show this:\n{code}");
    for (guide, program) in [
        (rust, include_str!("../../examples/changes.rs")),
        (python, include_str!("../../examples/changes.py")),
        (python, include_str!("../../examples/follow.py")),
        (parts, include_str!("../../examples/parts.rs")),
        (parts, include_str!("../../examples/parts.py")),
    ] {
        let (_comment, code) = program.split_once("\n\n").unwrap();
        shows(guide, code);
    }
    shows(
        include_str!("../../docs/change-streams-kubernetes.md"),
        include_str!("../../examples/shipping/src/main.rs"),
    );
    let copies = include_str!("../../examples/mirror.py");
    let hook = copies.find("def rebuild").unwrap()..copies.find("\n\ndef copy").unwrap();
    shows(python, &copies[hook]);
    let audit = include_str!("../../examples/follow.rs");
    shows(rust, &audit[audit.find("async fn follow").unwrap()..]);

    // The reader keeps the first program's `main`, and adds the rest of this one in steps.
    let mirror = include_str!("../../examples/mirror.rs");
    let part = |from, to| &mirror[mirror.find(from).unwrap()..mirror.find(to).unwrap()];
    let rebuild = part("\n    let all", "\n    follower\n");
    let replay = part("\n    if std::env::args", "\n    let coordinator");
    shows(rust, part("#[derive", "#[tokio::main]"));
    shows(
        rust,
        &part("async fn follow", "\nasync fn copy_all").replace(rebuild, ""),
    );
    shows(rust, &replay.replace("\n    ", "\n"));
    shows(rust, &mirror[mirror.find("async fn copy_all").unwrap()..]);
    shows(rust, &rebuild.replace("\n    ", "\n"));
}
