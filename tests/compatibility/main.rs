//! The promises of `docs/guarantees.md`. Most tests ask a release and this version the same, and check that nothing of the first
//! answer is missing in the second. Others let both work side by side. `tests/clients` has the released clients.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

/// Makes two tests of each function that takes a `Release`. `make test` runs only those of the latest release.
macro_rules! with_each_release {
    ($($case:ident),+ $(,)?) => {
        mod latest_release {$(
            #[tokio::test]
            async fn $case() {
                super::$case(&leasewarden_harness::Release::latest()).await;
            }
        )+}
        mod earlier_releases {$(
            #[tokio::test]
            async fn $case() {
                for release in leasewarden_harness::Release::earlier() {
                    println!("with {release:?}");
                    super::$case(&release).await;
                }
            }
        )+}
    };
}

mod chart;
mod checkpoints;
mod command_line;
mod facts;
mod http;
mod leases;
mod operator;
mod placement;
mod reading;
mod rust;
mod stored;
mod stores;
mod support;
mod takeovers;
mod work;
