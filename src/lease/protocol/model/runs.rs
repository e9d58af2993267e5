//! The situations that are searched, with all rules and without each rule.

use std::{rc::Rc, time::Instant};

use super::{
    bounds::{Bounds, Candidate, Clocks, FAST, SLOW},
    edits::EDITS,
    rules::Rule,
    search::search,
    world::{FREE, NO_REVIVAL, ONE_LEADER, PROOF, TOKENS},
};

pub(super) fn writes(process: usize, writes: u8) -> Candidate {
    Candidate {
        process,
        writes,
        releases: true,
    }
}

/// A contender that never releases the lock.
fn stays(process: usize, count: u8) -> Candidate {
    Candidate {
        releases: false,
        ..writes(process, count)
    }
}

/// A leads, and B has seen that. Calls fail, and their requests arrive late, twice or never.
fn renewing() -> Bounds {
    Bounds {
        name: "a leader that renews, and a contender",
        processes: vec![SLOW, FAST],
        contenders: vec![stays(0, 2), stays(1, 1)],
        raw: false,
        one_id: false,
        led: true,
        seen: true,
        tick: 1000,
        end: 3000,
        faults: 1,
        watch_events: 0,
        edits: 0,
        editor: &[],
        slow_reads: false,
        crashes: false,
        holds: false,
        off: None,
    }
}

fn releasing() -> Bounds {
    Bounds {
        name: "contenders that give up and release the lock",
        contenders: vec![writes(0, 1), writes(1, 1)],
        end: 0,
        faults: 2,
        ..renewing()
    }
}

fn watching() -> Bounds {
    Bounds {
        name: "a leader whose wall clock stands still, and a watch",
        processes: vec![Clocks { wall_rate: 0, ..SLOW }, FAST],
        faults: 0,
        watch_events: 1,
        ..renewing()
    }
}

fn starting() -> Bounds {
    Bounds {
        name: "no Lease yet",
        contenders: vec![stays(0, 2), stays(0, 1), writes(1, 1)],
        led: false,
        end: 0,
        faults: 0,
        ..renewing()
    }
}

fn neighbours() -> Bounds {
    Bounds {
        name: "two contenders in one process, and a third elsewhere",
        contenders: vec![stays(0, 0), stays(0, 2), stays(1, 2)],
        end: 4000,
        ..renewing()
    }
}

fn editing() -> Bounds {
    Bounds {
        name: "a leader, a contender, and somebody who edits the Lease",
        contenders: vec![stays(0, 1), stays(1, 1)],
        faults: 0,
        edits: 1,
        editor: &EDITS,
        ..renewing()
    }
}

/// The contract of the lock service allows a program to use an id again after its release, and to change the TTL.
fn calling() -> Bounds {
    Bounds {
        name: "a program that calls the lock service itself, and a contender",
        contenders: vec![stays(0, 2), stays(1, 1)],
        raw: true,
        end: 2000,
        ..renewing()
    }
}

fn calling_again() -> Bounds {
    Bounds {
        name: "a program that releases the lock and acquires it again with the same id",
        contenders: vec![writes(0, 2), stays(1, 1)],
        raw: true,
        end: 0,
        ..renewing()
    }
}

fn one_id() -> Bounds {
    Bounds {
        name: "two processes with the same id",
        contenders: vec![stays(0, 2), stays(1, 2)],
        raw: true,
        one_id: true,
        led: false,
        end: 0,
        ..renewing()
    }
}

/// No time passes, so B can lead only after the operator's release.
fn crashing() -> Bounds {
    Bounds {
        name: "a leader that crashes and restarts, a contender, and the operator",
        crashes: true,
        end: 0,
        ..renewing()
    }
}

/// No time passes, so the lock changes hands only by a replacement or a release.
fn holding() -> Bounds {
    Bounds {
        name: "a leader that begins a minimum hold, a contender, and a pause",
        processes: vec![SLOW, FAST, FAST],
        contenders: vec![writes(0, 1), stays(1, 1), stays(2, 2)],
        holds: true,
        end: 0,
        faults: 0,
        ..renewing()
    }
}

fn server_time() -> Bounds {
    let ahead = |millis| Clocks {
        server_ahead: Some(millis),
        wall_ahead: millis,
        ..FAST
    };
    Bounds {
        name: "an expiry proven by API servers whose clocks differ by 5 s",
        processes: vec![SLOW, ahead(5000)],
        contenders: vec![stays(0, 1), stays(1, 1)],
        seen: false,
        tick: 2000,
        end: 6000,
        ..renewing()
    }
}

fn server_clock_set() -> Bounds {
    let mut bounds = server_time();
    bounds.name = "an API server whose clock was set 15 s forward";
    (bounds.processes[1].server_ahead, bounds.processes[1].wall_ahead) = (Some(15_000), 0);
    bounds
}

fn node_clock() -> Bounds {
    let mut bounds = server_time();
    bounds.name = "a contender whose wall clock is 20 s ahead";
    (bounds.processes[1].server_ahead, bounds.processes[1].wall_ahead) = (Some(0), 20_000);
    bounds
}

fn check(bounds: Bounds) {
    let began = Instant::now();
    let bounds = Rc::new(bounds);
    let found = search(&bounds);
    let row = format!("| {} | {} |", bounds.name, found.states);
    eprintln!("{row} {:.1?}, {:?}", began.elapsed(), found.reached);
    if let Some((property, schedule)) = found.broken {
        panic!("not true: {property}\n  {}", schedule.join("\n  "));
    }
    assert!(
        found.reached.contains("a second leader"),
        "this proves nothing, because there was never a second leader"
    );
    is_on_the_page("docs/dev/proof.md", &row);
}

/// Switches a rule off. The shortest schedule in which a property fails must be the one that the page shows.
fn check_without(rule: Rule, bounds: Bounds, property: &str) {
    let bounds = Rc::new(Bounds {
        off: Some(rule),
        ..bounds
    });
    let found = search(&bounds);
    let (broken, schedule) = found.broken.expect("nothing goes wrong without this rule");
    assert_eq!(broken, property);
    let steps = schedule
        .iter()
        .enumerate()
        .map(|(n, step)| format!("{}. {step}\n", n + 1));
    let steps: String = steps.collect();
    let trace = format!(
        "Without this rule (`{rule:?}`), this property fails: *{property}*. Example: {}.\n\n{steps}",
        bounds.name
    );
    is_on_the_page("src/lease/protocol/model/traces.md", &trace);
}

fn is_on_the_page(path: &str, text: &str) {
    let page = std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    assert!(page.contains(text), "{path} must say:\n\n{text}");
}

/// Each situation is searched with all rules, and then without each rule that is listed under it. The searches differ in nothing
/// else. So if the model never reads a rule, one of the two tests fails.
macro_rules! situations {
    ($(mod $tier:ident { $($holds:ident: $bounds:ident { $($breaks:ident: $rule:ident breaks $property:ident;)* })* })*) => {
        $(mod $tier {
            use super::*;
            $(
                #[test] fn $holds() { check($bounds()); }
                $(#[test] fn $breaks() { check_without(Rule::$rule, $bounds(), $property); })*
            )*
        })*
        // This does not compile if a rule has no test.
        const _: fn(Rule) = |rule| match rule { $($($(Rule::$rule => (),)*)*)* };
    };
}

situations! {
    mod quick {
        a_leader_that_renews_is_alone: renewing {
            without_conflict_causes_read: ConflictCausesRead breaks PROOF;
            without_deadline_from_first_send: DeadlineFromFirstSend breaks ONE_LEADER;
            without_confirmed_by_renew_time: ConfirmedByRenewTime breaks ONE_LEADER;
            without_holder_stops_early: HolderStopsEarly breaks ONE_LEADER;
        }
        a_lease_is_created_and_acquired_once: starting {
            without_write_names_version: WriteNamesVersion breaks TOKENS;
            without_late_not_found_is_ignored: LateNotFoundIsIgnored breaks PROOF;
        }
        processes_with_one_id_never_share_a_token: one_id {
            without_id_per_lead: IdPerLead breaks ONE_LEADER;
            without_writer_tells_processes_apart: WriterTellsProcessesApart breaks TOKENS;
        }
        a_release_after_a_crash_makes_no_second_leader: crashing {
            without_crash_matches_by_mark: CrashMatchesByMark breaks ONE_LEADER;
            without_crash_release_names_version: CrashReleaseNamesVersion breaks ONE_LEADER;
        }
    }
    mod long {
        a_pause_replaces_no_leader_that_works: holding {
            without_hold_after_work: HoldAfterWork breaks ONE_LEADER;
            without_only_hold_is_replaced: OnlyHoldIsReplaced breaks ONE_LEADER;
            without_replacement_names_token: ReplacementNamesToken breaks ONE_LEADER;
        }
        server_time_proves_no_expiry_too_early: server_time {
            without_server_clocks_may_differ: ServerClocksMayDiffer breaks ONE_LEADER;
        }
        setting_an_api_servers_clock_steals_nothing: server_clock_set {
            without_server_clock_proves_nothing: ServerClockProvesNothing breaks ONE_LEADER;
        }
        contenders_that_give_up_leave_nothing_behind: releasing {
            without_drop_releases: DropReleases breaks FREE;
            without_release_after_work: ReleaseAfterWork breaks ONE_LEADER;
            without_release_writes_over_unanswered: ReleaseWritesOverUnanswered breaks FREE;
        }
        a_watch_does_no_harm: watching {
            without_own_renew_time: OwnRenewTime breaks ONE_LEADER;
        }
        contenders_of_one_process_are_two: neighbours {}
        edits_make_no_second_leader: editing {
            without_write_names_uid: WriteNamesUid breaks TOKENS;
            without_wiped_holder_counts: WipedHolderCounts breaks PROOF;
            without_deleted_holder_counts: DeletedHolderCounts breaks ONE_LEADER;
        }
        programs_may_call_the_lock_service_themselves: calling {
            without_late_renewal_grants_nothing: LateRenewalGrantsNothing breaks NO_REVIVAL;
            without_shorter_ttl_counts_at_once: ShorterTtlCountsAtOnce breaks ONE_LEADER;
        }
        an_id_may_be_used_again_after_its_release: calling_again {
            without_grant_ends_before_release: GrantEndsBeforeRelease breaks NO_REVIVAL;
        }
        a_wall_clock_that_is_ahead_steals_nothing: node_clock {
            without_node_clocks_prove_nothing: NodeClocksProveNothing breaks ONE_LEADER;
        }
    }
}
