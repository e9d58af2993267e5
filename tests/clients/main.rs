//! The packages in `clients/`, installed as their users install them, and what they rely on in `leasewarden serve`.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::pedantic, missing_docs)]

/// Runs each case with today's guides and examples, and with those of the previous release. Both get today's clients and server.
macro_rules! with_both_manuals {
    ($($case:ident),* $(,)?) => {
        mod today {$(
            #[tokio::test]
            async fn $case() {
                super::$case(None).await;
            }
        )*}

        mod previous_release {$(
            #[tokio::test]
            async fn $case() {
                super::$case(Some(&leasewarden_harness::Release::previous())).await;
            }
        )*}
    };
}

mod alembic;
mod cancellation;
mod client;
mod conformance;
mod follower;
mod guides;
mod jobs;
mod kept;
mod languages;
mod losses;
mod migrations;
mod mistakes;
mod node_and_java;
mod promises;
mod protocol;
mod python;
mod rust_examples;
mod scripted;
mod server;
mod slots;
mod table;
mod work;

mod nightly {
    mod django;
    mod group;
    mod recipes;
}
