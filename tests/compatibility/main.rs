//! The promises of `docs/upgrading.md`. Most tests ask the previous release and this version the same, and check that nothing of the first
//! answer is missing in the second. Others let both work side by side. `stored` opens the data of all releases, and `tests/clients` has the
//! released clients.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

/// Makes four tests of each function that takes a `Store`.
macro_rules! on_each_store {
    ($($case:ident),* $(,)?) => {
        mod each_store {
            on_each_store!(kubernetes = Store::kubernetes().await; $($case),*);
            on_each_store!(file = Store::file(); $($case),*);
            on_each_store!(redis = Store::redis().await; $($case),*);
            on_each_store!(mongodb = Store::mongodb().await; $($case),*);
        }
    };
    ($module:ident = $store:expr; $($case:ident),*) => {
        mod $module {
            use leasewarden_harness::Store;

            $(#[tokio::test]
            async fn $case() {
                super::super::$case($store).await;
            })*
        }
    };
}

mod chart;
mod checkpoints;
mod command_line;
mod examples;
mod expires;
mod facts;
mod http;
mod labels;
mod leases;
mod operator;
mod other_tools;
mod placement;
mod reading;
mod reports;
mod stored;
mod support;
mod takeovers;
