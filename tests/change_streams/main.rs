//! Tests of `leasewarden::change_stream`, on real servers. They are all long. `tests/change_stream_guides` has the quick ones.

#![cfg(all(feature = "cli", target_os = "linux"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

mod batches;
mod blame;
mod command_line;
mod delivery;
mod faults;
mod forms;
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
    mod parts;
    mod proof;
    mod random;

    use crate::scenarios::{Language, run};

    #[tokio::test]
    async fn rust_passes_the_scenarios_on_mongodb() {
        run(Language::Rust).await;
    }
}
