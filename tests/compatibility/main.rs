//! The promises of `docs/upgrading.md`. Most tests ask a release and this version the same, and check that nothing of the first
//! answer is missing in the second. Others let both work side by side. `tests/clients` has the released clients.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

/// Makes a test of each function that takes a `Release`. It gets all chosen releases, those since or before a version, or those without reports.
macro_rules! with_each_release {
    ($($case:ident),+ $(,)?) => {
        with_each_release! { since "0.1.0": $($case),+ }
    };
    (since $oldest:literal: $($case:ident),+ $(,)?) => {$(
        mod $case {
            with_each_release!(@test with_each_release, since($oldest), $case);
        }
    )+};
    (before $version:literal: $($case:ident),+ $(,)?) => {$(
        mod $case {
            with_each_release!(@test with_each_release, before($version), $case);
        }
    )+};
    (without_reports: $($case:ident),+ $(,)?) => {$(
        mod $case {
            with_each_release!(@test with_each_release, without_reports(), $case);
        }
    )+};
    (@test $name:ident, $choose:ident($($version:literal)?), $case:ident $(, $store:expr)?) => {
        #[tokio::test]
        async fn $name() {
            for release in leasewarden_harness::Release::$choose($($version)?) {
                println!("with {release:?}");
                super::$case(&release $(, $store)?).await;
            }
        }
    };
}

/// Makes four tests of a function that takes a `Release` and a `Store`.
macro_rules! on_each_store {
    (since $oldest:literal: $case:ident) => {
        mod $case {
            use leasewarden_harness::Store;

            with_each_release!(@test leases, since($oldest), $case, Store::kubernetes().await);
            with_each_release!(@test file, since($oldest), $case, Store::file());
            with_each_release!(@test redis, since($oldest), $case, Store::redis().await);
            with_each_release!(@test mongodb, since($oldest), $case, Store::mongodb().await);
        }
    };
}

mod chart;
mod checkpoints;
mod command_line;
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
mod stores;
mod support;
mod takeovers;
mod work;
