//! The record of the work in Redis, MongoDB and a file, as `status` and `doctor` show it. The cases of a store share its server.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use leasewarden::{LeaderElector, Ttl, election::ElectionEvent, lock::Operation};
use leasewarden_harness::{Output, Process, Signal, Store, output, within};
use serde_json::Value;

use crate::{Mongo, Redis, eventually, orders};

const HOUR: Duration = Duration::from_secs(3600);
/// For cases that wait for a TTL. With a shorter one, `run` would end its command if the machine stood still for 4 s.
const SHORT_TTL: &str = "--ttl=9s";

struct User(Store);

impl User {
    async fn runs(&self, line: &str) -> Output {
        output(&mut self.0.command(&line.split(' ').collect::<Vec<_>>())).await
    }

    fn elector(&self, name: &str, ttl: u64) -> LeaderElector {
        let elector = LeaderElector::new(self.0.locks()).name(name).unwrap();
        elector.ttl(Ttl::from_secs(ttl).unwrap())
    }

    /// Runs a command that exits with this code.
    async fn job(&self, stream: &str, options: &[&str], code: i32) {
        let mut run = self.0.command(&["run", stream, "--ttl=1h"]);
        let run = run
            .args(options)
            .args(["--", "sh", "-c", &format!("exit {code}")]);
        output(run).await.assert(code, "");
    }

    /// The stream in the list of `status`, or null.
    async fn listed(&self, stream: &str) -> Value {
        let all = self.runs("status -ojson").await.json();
        let mut all = all.as_array().unwrap().iter();
        all.find(|row| row["stream"] == stream)
            .cloned()
            .unwrap_or_default()
    }

    /// Waits until the stream has this state, for this reason.
    async fn sees(&self, stream: &str, state: &str, why: &str) -> Value {
        eventually((stream, state, why), async || {
            let row = self.listed(stream).await;
            let is_shown = row["state"] == state && row["why"].as_str().unwrap().contains(why);
            if is_shown { Ok(row) } else { Err(row.to_string()) }
        })
        .await
    }

    /// One failure, with a release.
    async fn fails(&self) {
        let leadership = self.elector("a", 3600).lead("orders").await.unwrap();
        leadership.fail("no disk");
        leadership.release().await;
        self.sees("orders", "Failing", "Failed once (no disk)").await;
    }
}

async fn a_command_that_fails_at_each_start_is_failing_between_its_runs(user: &User) {
    user.job("broken", &[], 0).await;
    let watch = Process::start(&mut user.0.command(&["status", "--watch", "-owide"]));
    for _ in 0..3 {
        user.job("broken", &[], 3).await;
    }
    let row = user.sees("broken", "Failing", "Failed 3 times in a row").await;
    assert!(
        row["work"]["lastFailure"].as_str().unwrap().contains('3'),
        "{row}"
    );
    assert_eq!(row["holder"], Value::Null);
    eventually("the watch shows it", async || {
        watch.stdout().contains("Failed 3 times")
    })
    .await;
    drop(watch);
    // Scripts rely on this exit code while nobody leads.
    user.runs("status broken").await.assert(1, "Failing");
    user.runs("doctor broken --ttl=1h")
        .await
        .assert(1, "Failed 3 times");
    assert_eq!(user.0.locks().record(&"broken".parse().unwrap()).await, Ok(None));

    // A stop and a pause neither end the failures nor add to them.
    let mut run = user.0.command(&["run", "broken", "--ttl=1h", "--", "sh", "-c"]);
    let mut leader = Process::start(run.arg("echo works; exec sleep 600"));
    leader.prints("works").await;
    user.runs("pause broken --reason=repair").await.success();
    user.sees("broken", "Paused", "repair").await;
    user.runs("resume broken").await.success();
    user.sees("broken", "Failing", "Failed 3 times in a row").await;
    // After a shutdown, they only count again with the next leader.
    let mut leader = Process::start(&mut run);
    leader.prints("works").await;
    leader.signal(Signal::TERM);
    user.sees("broken", "Idle", "The last leader stopped").await;
    user.job("broken", &[], 3).await;
    user.sees("broken", "Failing", "Failed 4 times in a row").await;

    user.job("broken", &[], 0).await;
    assert_eq!(user.listed("broken").await, Value::Null);
}

async fn a_minimum_hold_shows_how_the_job_ended(user: &User) {
    let hold = ["--no-wait", "--min-hold=1h"];
    user.job("backup", &hold, 3).await;
    user.sees("backup", "Failing", "Failed once").await;
    user.runs("release backup --yes --force").await.success();
    user.sees("backup", "Failing", "Failed once").await;
    user.job("backup", &hold, 0).await;
    user.sees("backup", "Idle", "The last run finished").await;
    user.sees("backup", "Idle", "stays held for its minimum hold")
        .await;
}

async fn a_minimum_hold_that_runs_out_is_no_crash(user: &User) {
    // The job must end within its hold, or it would only release the lock.
    user.job("short", &["--no-wait", "--min-hold=12s"], 0).await;
    eventually("the hold has run out", async || {
        user.runs("who short").await.code() == Some(1)
    })
    .await;
    let row = user.listed("short").await;
    if user.0.url().starts_with("redis") {
        // Redis keeps no record of successful runs.
        assert_eq!(row, Value::Null);
    } else {
        assert_eq!([&row["state"], &row["why"]], ["Idle", "The last run finished."]);
    }
    // After a crash, the next leader would inherit a failure.
    let _next = user.elector("b", 3600).lead("short").await.unwrap();
    assert_eq!(user.listed("short").await["state"], "Leading");
}

async fn a_stalled_leader_is_failing_while_it_holds_the_lock(user: &User) {
    let elector = user
        .elector("a", 3600)
        .watchdog(Duration::from_millis(100))
        .unwrap();
    let leadership = elector.lead("stuck").await.unwrap();
    let row = user.sees("stuck", "Failing", "Failed once (stalled").await;
    assert_eq!(row["holder"], leadership.instance());
    // The release has the same outcome, which counts once.
    leadership.release().await;
    let row = user.sees("stuck", "Failing", "Failed once (stalled").await;
    assert_eq!(row["holder"], Value::Null);
}

async fn a_standby_replaces_a_leader_whose_thread_is_blocked(user: &User) {
    let elector = user.elector("a", 6).watchdog(Duration::from_millis(100)).unwrap();
    let blocked = elector.lead("blocked").await.unwrap();
    let next = within("it leads", user.elector("b", 3600).lead("blocked"))
        .await
        .unwrap();
    assert!(blocked.lost().await.is_stall());
    assert!(next.token() > blocked.token());
    // Its late release changes nothing.
    blocked.release().await;
    let row = user.sees("blocked", "Leading", "Failed once (stalled").await;
    assert_eq!(row["holder"], next.instance());
    next.release().await;
    assert_eq!(user.listed("blocked").await, Value::Null);
}

async fn a_killed_leader_counts_as_a_failure(user: &User) {
    let mut run = user.0.command(&[
        "run",
        "killed",
        SHORT_TTL,
        "--",
        "sh",
        "-c",
        "echo works; exec sleep 600",
    ]);
    let mut first = Process::start(&mut run);
    first.prints("works").await;
    first.kill();
    let _next = within("it leads", user.elector("b", 3600).lead("killed"))
        .await
        .unwrap();
    user.sees("killed", "Leading", "did not renew the lock in time")
        .await;
}

async fn doctor_knows_whether_a_watchdog_is_set(user: &User) {
    let elector = user.elector("a", 3600);
    let _unwatched = elector.lead("unwatched").await.unwrap();
    let _watched = elector.watchdog(HOUR).unwrap().lead("watched").await.unwrap();
    user.runs("doctor unwatched --ttl=1h")
        .await
        .assert(0, "nothing watches the work");
    user.runs("doctor watched --ttl=1h")
        .await
        .assert(0, "with a watchdog of 3600s");
}

async fn a_move_that_waits_for_the_work_is_failing(user: &User) {
    let deaf = "trap '' TERM; echo works; exec sleep 600";
    let mut leader = Process::start(
        &mut user
            .0
            .command(&["run", "slow", SHORT_TTL, "--", "sh", "-c", deaf]),
    );
    leader.prints("works").await;
    let _pause = Process::start(&mut user.0.command(&["pause", "slow", "--reason=x", "--timeout=1h"]));
    let row = user
        .sees("slow", "Failing", "neither ends nor shows progress")
        .await;
    assert!(row["holder"].is_string(), "{row}");
}

async fn doctor_tells_a_job_from_a_typo_and_from_a_lost_lock(user: &User) {
    let doctor = async |stream: &str| user.runs(&format!("doctor {stream} --ttl=1h")).await;
    user.job("report", &[], 0).await;
    doctor("report").await.assert(0, "hint  nobody leads report");
    doctor("rebort").await.assert(
        0,
        "there is no stream \"rebort\" in this store. Did you mean \"report\"?",
    );

    user.job("report", &["--no-wait", "--min-hold=84h"], 0).await;
    let findings = doctor("report").await.assert(0, "ok    report: Idle");
    assert!(!findings.contains("even if it has crashed"), "{findings}");

    // MongoDB deletes an expired lock at a time of its own.
    if !user.0.url().starts_with("mongodb") {
        let mut run = user.0.command(&["run", "lost", SHORT_TTL, "--", "sh", "-c"]);
        let mut leader = Process::start(run.arg("echo works; exec sleep 600"));
        leader.prints("works").await;
        leader.kill();
        eventually("the lock is free", async || {
            user.runs("who lost").await.code() == Some(1)
        })
        .await;
        doctor("lost").await.assert(1, "fix   lost: NoLeader");
    }
}

/// The cases in which it matters how a store lists, frees and forgets its locks.
async fn cases_of_each_store(user: &User) {
    tokio::join!(
        async {
            a_command_that_fails_at_each_start_is_failing_between_its_runs(user).await;
            a_minimum_hold_shows_how_the_job_ended(user).await;
        },
        a_minimum_hold_that_runs_out_is_no_crash(user),
        doctor_tells_a_job_from_a_typo_and_from_a_lost_lock(user),
    );
}

/// `damage` overwrites the report of `orders`, while it is released and while it is held.
async fn survives(user: &User, damage: impl AsyncFn()) {
    user.fails().await;
    damage().await;
    assert_eq!(user.listed("orders").await, Value::Null);
    let leadership = user.elector("a", 9).lead("orders").await.unwrap();
    user.sees("orders", "Leading", "without a watchdog").await;
    damage().await;
    // The next renewal writes the report again.
    user.sees("orders", "Leading", "without a watchdog").await;
    assert!(leadership.is_valid());
    damage().await;
    leadership.release().await;
    assert_eq!(user.0.locks().record(&orders()).await, Ok(None));
}

/// Leads with a watchdog, and releases the lock. Returns how many renewals were answered. One more may have been under way.
async fn leads_and_renews(store: &Store) -> u64 {
    let renewals = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&renewals);
    // A lock that is lost on a busy machine would end the renewals.
    let elector = LeaderElector::new(store.locks()).ttl(Ttl::from_secs(9).unwrap());
    let elector = elector.watchdog(HOUR).unwrap().on_event(move |event| {
        if let ElectionEvent::Request {
            operation: Operation::Renew,
            ..
        } = event
        {
            counted.fetch_add(1, Relaxed);
        }
    });
    let leadership = elector.lead("orders").await.unwrap();
    eventually("it has renewed twice", async || renewals.load(Relaxed) >= 2).await;
    leadership.release().await;
    renewals.load(Relaxed)
}

mod file {
    use super::*;

    mod long {
        use super::*;

        #[tokio::test]
        async fn shows_how_the_work_is_doing() {
            let user = &User(Store::file());
            // One store is enough for the others, because `src/stores/work/tests.rs` shows that all keep the same records.
            tokio::join!(
                cases_of_each_store(user),
                async {
                    a_stalled_leader_is_failing_while_it_holds_the_lock(user).await;
                    doctor_knows_whether_a_watchdog_is_set(user).await;
                },
                a_standby_replaces_a_leader_whose_thread_is_blocked(user),
                a_killed_leader_counts_as_a_failure(user),
                a_move_that_waits_for_the_work_is_failing(user),
            );
        }

        #[tokio::test]
        async fn an_unreadable_report_never_costs_the_lock() {
            let user = User(Store::file());
            for garbage in ["CAST(x'ff00' AS TEXT)", r#"'{"failures": "many"}'"#] {
                survives(&user, async || {
                    let file = rusqlite::Connection::open(user.0.folder().join("locks.db")).unwrap();
                    file.execute(&format!("UPDATE locks SET work = {garbage}"), [])
                        .unwrap();
                })
                .await;
            }
        }
    }
}

mod long {
    use super::*;

    mod redis {
        use super::*;

        const KEY: &str = "{fw:lock:orders}:token";

        #[tokio::test]
        async fn shows_how_the_work_is_doing() {
            cases_of_each_store(&User(Store::redis().await)).await;
        }

        #[tokio::test]
        async fn an_unreadable_report_never_costs_the_lock() {
            let server = Redis::start("").await;
            let user = User(Store::at(&server.url(), ()));
            for garbage in ["{", "7", r#"{"token": "TOKEN", "record": [], "earlier": {}}"#] {
                survives(&user, async || {
                    let token: String = server.ask(&["HGET", KEY, "token"]).await;
                    server
                        .ask::<()>(&["HSET", KEY, "work", &garbage.replace("TOKEN", &token)])
                        .await;
                })
                .await;
            }
        }

        #[tokio::test]
        async fn a_failure_expires_with_the_token_and_is_not_that_of_flowwarden() {
            let server = Redis::start("").await;
            let user = User(Store::at(&server.url(), ()));
            user.fails().await;
            let left: Vec<i64> = server.ask(&["HTTL", KEY, "FIELDS", "1", "work"]).await;
            assert!((80_000..=86_400).contains(&left[0]), "{left:?}");
            server
                .ask::<()>(&["HSET", "fw:lock:orders", "instanceId", "java"])
                .await;
            user.sees("orders", "Leading", "does not report").await;
        }

        #[tokio::test]
        async fn a_report_takes_no_request_of_its_own() {
            let server = Redis::start("").await;
            let renewals = leads_and_renews(&Store::at(&server.url(), ())).await;
            // Each script is tried by its hash first.
            let scripts = crate::redis::statistic(&server, "evalsha", "calls").await;
            assert!(
                (2..=3).contains(&(scripts - renewals)),
                "{scripts} for {renewals}"
            );
        }
    }

    mod mongodb {
        use ::mongodb::bson::{Document, bson, doc};

        use super::*;

        #[tokio::test]
        async fn shows_how_the_work_is_doing() {
            cases_of_each_store(&User(Store::mongodb().await)).await;
        }

        #[tokio::test]
        async fn an_unreadable_report_never_costs_the_lock_and_none_is_that_of_flowwarden() {
            let mongo = Mongo::start().await;
            let user = User(Store::at(&mongo.url, ()));
            let (locks, tokens) = (
                mongo.collection("_fw_locks").await,
                mongo.collection("_leasewarden_tokens").await,
            );
            let orders = || doc! { "_id": "orders" };
            for garbage in [
                bson!("text"),
                bson!([{ "record": 7, "count": "many", "failure": {} }]),
            ] {
                survives(&user, async || {
                    let fields = doc! { "leasewarden.work": &garbage, "leasewarden.earlier": &garbage };
                    locks.update_one(orders(), doc! { "$set": fields }).await.unwrap();
                    tokens
                        .update_one(orders(), doc! { "$set": { "released": &garbage } })
                        .await
                        .unwrap();
                })
                .await;
            }

            user.job("orders", &["--no-wait", "--min-hold=1h"], 3).await;
            user.sees("orders", "Failing", "Failed once").await;
            // FlowWarden keeps our field when it takes over.
            locks
                .update_one(orders(), doc! { "$set": { "instanceId": "java" } })
                .await
                .unwrap();
            user.sees("orders", "Leading", "does not report").await;
        }

        #[tokio::test]
        async fn a_report_takes_no_request_of_its_own() {
            // The profiler sees only the store's database. `serverStatus` would also count the commands with which MongoDB stores its
            // sessions. It does so when it has started, and here each second.
            let arguments = ["--profile=2", "--setParameter=logicalSessionRefreshMillis=1000"];
            let mongo = Mongo::start_with(&arguments).await;
            let renewals = leads_and_renews(&Store::at(&mongo.url, ())).await;
            let profile = mongo.collection("system.profile").await;
            let count = async |filter: Document| profile.count_documents(filter).await.unwrap();
            // An acquisition takes three writes.
            let writes = count(doc! { "command.findAndModify": { "$exists": true } }).await;
            assert!((3..=4).contains(&(writes - renewals)), "{writes} for {renewals}");
            for (operation, expected) in [("remove", 1), ("update", 0), ("query", 0)] {
                assert_eq!(count(doc! { "op": operation }).await, expected, "{operation}");
            }
        }
    }
}
