//! One table of scenarios for the followers of both languages. `tests/change_streams` runs it with Rust, and `tests/interop` with Python.
//!
//! A row gets a [`Scene`], and starts consumers in it: `consumer.rs` and `consumer.py` are the same program, with the same settings.
//! To run only some rows, set `LEASEWARDEN_TEST_ROWS` to a part of their names.

mod consumer;
mod continuing;
mod failures;
mod mistakes;
mod names;
mod overload;
mod positions;
mod proxy;
mod reading;
mod scene;
mod sources;
mod watchdog;

use std::{env, panic::AssertUnwindSafe, time::Instant};

use futures_util::{FutureExt, StreamExt, future::LocalBoxFuture, stream};

pub(crate) use self::scene::Language;
use self::{
    Variant::{Plain, Quiet, Swapped, Transactions},
    continuing::*,
    failures::*,
    mistakes::*,
    names::*,
    overload::*,
    positions::*,
    reading::*,
    scene::{Scene, Servers},
    sources::*,
    watchdog::*,
};
use super::{replicas, shop};

/// Rows mostly wait. More of them would starve each other on two processors.
const ROWS_AT_ONCE: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Variant {
    /// Consumers use `run`.
    Plain,
    /// Like `Plain`, but they [resume](Scene::resume) without a backlog.
    Quiet,
    /// They use `run_in_transactions`.
    Transactions,
    /// Like `Transactions`, but Rust begins, and the language of the run is the other one.
    Swapped,
}

type Row = (&'static str, Variant, fn(Scene<'_>) -> LocalBoxFuture<'_, ()>);

macro_rules! table {
    ($($row:ident: $($variant:ident),+;)+) => {
        &[$($((stringify!($row), $variant, |scene| $row(scene).boxed_local()),)+)+]
    };
}

/// The slowest rows come first.
const TABLE: &[Row] = table! {
    no_event_is_lost_if_a_mistake_is_rolled_back: Plain, Transactions;
    a_member_that_stops_replicating_is_left: Plain;
    an_overload_that_hides_the_server_is_retried: Plain;
    a_frozen_connection_is_given_up: Plain;
    the_watchdog_spares_a_slow_hook_and_its_pause: Plain;
    the_watchdog_spares_slow_attempts_but_not_a_hang: Transactions;
    the_watchdog_spares_the_search_for_a_bad_event: Plain;
    a_quiet_stream_shows_its_skips_and_its_lag_and_does_not_stall: Plain;
    a_handler_that_fails_now_and_then_keeps_its_lock: Plain, Transactions;
    transient_errors_behind_an_index_build_cost_no_event: Transactions;
    transient_errors_as_text_cost_no_event: Transactions;
    an_overload_costs_no_event_and_no_attempt: Plain, Transactions;
    an_overload_in_a_hook_is_retried: Plain;
    a_lost_position_is_rebuilt_only_on_request: Plain;
    the_copy_of_a_quiet_database_is_refused: Plain;
    the_copy_of_a_busy_database_is_refused: Transactions;
    an_aborted_transaction_is_not_repeated_without_end: Transactions;
    transient_errors_of_a_commit_use_up_no_attempts: Transactions;
    transient_errors_after_a_swallowed_one_are_bounded: Transactions;
    transient_errors_as_text_are_bounded_too: Transactions;
    without_the_stage_the_error_names_it: Plain;
    a_split_event_arrives_whole: Plain, Transactions;
    a_checkpoint_inside_a_split_event_repeats_it_whole: Plain;
    it_goes_on_if_the_last_event_no_longer_passes: Plain, Quiet;
    it_goes_on_inside_the_events_of_a_transaction: Plain, Transactions, Quiet;
    documents_arrive_as_they_are_stored: Plain;
    what_cannot_be_decoded_reaches_the_hook: Plain;
    required_images_work_on_a_database: Transactions;
    a_projection_and_a_local_read_concern_work: Plain, Transactions;
    it_goes_on_after_skip_and_from_now: Plain, Quiet;
    the_command_line_works_beside_a_busy_follower: Plain, Transactions;
    a_missing_image_reaches_the_hook: Plain;
    an_expression_that_throws_reaches_the_hook: Transactions;
    a_client_with_the_strict_api_finds_a_bad_event: Transactions;
    the_hook_retries_stops_and_skips: Plain, Transactions;
    the_checkpoint_waits_for_the_dead_letter: Plain, Transactions;
    dead_letters_are_replayed_by_both_languages: Plain, Swapped;
    a_replay_reads_pages_and_notices_a_deletion: Plain;
    a_panic_is_a_failure_like_any_other: Transactions;
    a_dead_letter_holds_more_than_16_mb: Plain, Swapped;
    a_dead_letter_holds_invalid_text: Plain;
    a_starting_point_applies_only_without_a_position: Plain, Quiet;
    a_new_leader_logs_where_it_resumes: Plain, Quiet;
    a_new_stream_continues_at_the_oldest_position: Plain, Transactions, Quiet;
    streams_that_cannot_be_continued_are_named: Plain;
    a_typo_in_the_only_continued_stream_saves_no_position: Plain;
    without_any_checkpoint_to_continue_it_warns_and_rebuilds: Plain;
    without_any_checkpoint_to_continue_a_starting_point_applies: Plain;
    a_part_goes_on_after_an_event_of_another_part: Plain, Quiet;
    a_part_continues_a_stream_of_the_whole_database: Plain, Quiet;
    a_part_continues_inside_a_transaction_of_two_collections: Plain;
    another_source_is_refused: Plain, Swapped;
    a_typo_in_the_first_start_keeps_its_position: Plain;
    another_source_does_not_finish_a_rebuild: Plain;
    the_command_line_accepts_another_source: Plain, Quiet;
    a_dropped_database_waits_for_a_person: Plain, Transactions;
    a_dropped_database_waits_for_a_person_if_all_of_it_is_followed: Plain;
    a_standby_notices_that_the_database_was_dropped: Plain;
    a_stop_restores_the_checkpoint_of_a_dropped_database: Plain;
    a_drop_before_the_start_does_not_count: Plain;
    a_deleted_checkpoint_is_restored: Plain, Transactions;
    work_in_the_background_is_waited_for: Plain, Transactions;
    a_stop_passes_only_the_events_that_the_pipeline_leaves_out: Plain, Transactions, Quiet;
    a_missing_source_is_a_warning: Plain;
    a_replay_for_an_unknown_stream_is_a_warning: Plain;
    a_view_is_an_error: Plain;
    only_the_first_start_rebuilds: Transactions;
    a_killed_rebuild_is_repeated_at_the_same_position: Plain, Swapped;
    a_rebuild_that_returns_at_a_stop_is_repeated: Plain;
    a_pipeline_without_the_position_is_no_reason_to_rebuild: Plain;
    the_checkpoint_can_be_on_another_client: Plain, Transactions, Quiet;
    the_languages_hand_over_to_each_other: Plain, Swapped;
};

/// Runs the table. The calling test is run again as the consumer in Rust.
pub(crate) async fn run(language: Language) {
    if env::var_os(replicas::REPLICA).is_some() {
        return consumer::main().await;
    }
    let servers = Servers::start().await;
    let part = env::var("LEASEWARDEN_TEST_ROWS").unwrap_or_default();
    let rows = TABLE.iter().enumerate().filter(|(_, (name, variant, _))| {
        name.contains(&part) && (*variant, language) != (Swapped, Language::Rust)
    });
    let outcomes = stream::iter(rows).map(async |(number, &(name, variant, row))| {
        let languages = match variant {
            Swapped => [Language::Rust, language],
            _ => [language, Language::Rust],
        };
        let begun = Instant::now();
        let scene = Scene::new(&servers, number, languages, variant).await;
        let has_failed = AssertUnwindSafe(row(scene)).catch_unwind().await.is_err();
        let outcome = if has_failed { "FAILED" } else { "ok" };
        eprintln!("{outcome}: {name} ({variant:?}, {:.1?})", begun.elapsed());
        has_failed.then_some((name, variant))
    });
    let outcomes: Vec<_> = outcomes.buffer_unordered(ROWS_AT_ONCE).collect().await;
    assert!(!outcomes.is_empty(), "no row has {part:?} in its name");
    let failed: Vec<_> = outcomes.into_iter().flatten().collect();
    assert!(failed.is_empty(), "these rows fail in {language:?}: {failed:?}");
}
