//! Tests of `leasewarden::change_stream` and of the programs in `docs/change-streams.md`, on real servers.

#![cfg(all(feature = "cli", target_os = "linux"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod batches;
mod blame;
mod command_line;
mod delivery;
mod faults;
mod forms;
mod guide;
mod lag;
mod recovery;
#[allow(dead_code, reason = "`tests/interop` uses the parts for Python")]
mod replicas;
mod reports;
mod scenarios;
mod shop;
mod watchdog;

mod long {
    mod moves;
    mod proof;
    mod random;

    use crate::scenarios::{Language, run};

    #[tokio::test]
    async fn rust_passes_the_scenarios_on_mongodb() {
        run(Language::Rust, "long::rust_passes_the_scenarios_on_mongodb").await;
    }
}

#[test]
fn the_guides_show_the_tested_programs() {
    for (guide, program) in [
        (
            include_str!("../../docs/change-streams.md"),
            include_str!("../../examples/mirror.rs"),
        ),
        (
            include_str!("../../docs/change-streams-python.md"),
            include_str!("../../examples/follow.py"),
        ),
        (
            include_str!("../../docs/change-streams-python.md"),
            include_str!("../../examples/mirror.py"),
        ),
    ] {
        let (_comment, code) = program.split_once("\n\n").unwrap();
        assert!(guide.contains(code), "the guide does not show this:\n{code}");
    }
    let audit = include_str!("../../examples/follow.rs");
    let function = &audit[audit.find("async fn follow").unwrap()..];
    assert!(include_str!("../../docs/change-streams.md").contains(function));
}
