//! One table of endings for all four stores, with and without a waiting standby. Each shows its true end, or admits that it is not known.

use std::{process::Stdio, sync::Arc, time::Duration};

use ::mongodb::bson::doc;
use futures_util::future::join_all;
use leasewarden::{LeaderElector, Leadership, LockService, Ttl, election::ElectionEvent};
use leasewarden_harness::{
    Containers, LIMIT, Mongo, Process, Redis, Signal, Standstill, Store, blocking, eventually, is_stopped,
    output, within,
};
use serde_json::Value;
use tokio::{select, sync::Notify, time::sleep};

use crate::support::{Dashboard, Streams};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Case {
    Finished,
    Stopped,
    Failed,
    Stalled,
    Killed,
    /// The leader stands still.
    Expired,
    /// The leader is killed, and its restarted container releases the lock.
    Restarted,
    /// Somebody deletes the record of the lock.
    Deleted,
}

/// A case, its ending on the page, the tag of the move after it, and the failure that `status` names.
type Row = (Case, &'static str, Option<&'static str>, Option<&'static str>);

const TABLE: [Row; 8] = [
    (Case::Finished, "Finished", None, None),
    (Case::Stopped, "Released", Some("PlannedMove"), None),
    (Case::Failed, "Failed", UNPLANNED, Some("no disk")),
    (Case::Stalled, "Stalled", UNPLANNED, Some("stalled")),
    (Case::Killed, "Expired", UNPLANNED, Some("old did not renew")),
    (Case::Expired, "Expired", UNPLANNED, Some("old did not renew")),
    (Case::Restarted, "Crashed", UNPLANNED, Some("crashed")),
    (Case::Deleted, "Changed", UNPLANNED, None),
];
const UNPLANNED: Option<&str> = Some("UnplannedMove");

struct Stage {
    streams: Streams,
    dashboard: Dashboard,
    leaders: Arc<dyn LockService>,
    standbys: Arc<dyn LockService>,
}

fn elector(locks: &Arc<dyn LockService>, name: &str) -> LeaderElector {
    let elector = LeaderElector::new(Arc::clone(locks)).name(name).unwrap();
    elector.ttl(Ttl::from_secs(3600).unwrap())
}

/// The first leadership of a stream on the page.
fn first_term(row: &Value) -> &Value {
    let last = row["terms"].as_array().and_then(|terms| terms.last());
    last.unwrap_or(&Value::Null)
}

impl Stage {
    /// Waits until the row of `stream` is as wanted. It is null if the page has none.
    async fn row(&self, stream: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let query = format!("search={stream}");
        let view = self.dashboard.view(&query, |view| is_wanted(&view["streams"][0]));
        view.await["streams"][0].clone()
    }

    async fn says(&self, arguments: &[&str], text: &str) {
        eventually((arguments, text), async || {
            let shown = output(&mut self.streams.command(arguments)).await.stdout;
            if shown.contains(text) { Ok(()) } else { Err(shown) }
        })
        .await;
    }

    /// Leads `stream` until `ready` completes, and then ends as the case says. Returns a process that must live on.
    async fn lead_and_end(
        &self,
        (case, stream): (Case, &str),
        ready: impl Future<Output = ()>,
        delete: &impl AsyncFn(&str),
        containers: &Containers,
    ) -> Option<Process> {
        let (store, leader) = (&self.streams.store, elector(&self.leaders, "old"));
        let run = |ttl: &str| {
            let mut run = store.command(&["run", stream, ttl, "--", "sleep", "3600"]);
            Process::start(run.env("POD_NAME", "old"))
        };
        match case {
            Case::Finished => {
                let mut job = store.command(&["run", stream, "--ttl=1h", "--", "cat"]);
                let mut job = Process::start(job.env("POD_NAME", "old").stdin(Stdio::piped()));
                ready.await;
                job.close_stdin();
                assert_eq!(job.code().await, Some(0));
            }
            Case::Failed => {
                let leadership = leader.lead(stream).await.unwrap();
                ready.await;
                leadership.fail("no disk");
                leadership.release().await;
            }
            Case::Stalled => {
                let leader = leader.watchdog(Duration::from_secs(15)).unwrap();
                let leadership = leader.lead(stream).await.unwrap();
                select! {
                    () = ready => {}
                    () = progress(&leadership) => {}
                }
                assert!(leadership.lost().await.is_stall());
                leadership.release().await;
            }
            Case::Stopped => {
                let mut leader = run("--ttl=1h");
                ready.await;
                leader.ends_after(Signal::TERM).await;
            }
            Case::Killed | Case::Expired | Case::Deleted => {
                let mut leader = run("--ttl=15s");
                ready.await;
                if case == Case::Expired {
                    freeze(&leader, store);
                    return Some(leader);
                }
                // A leader that lives on would notice the deletion, and end in a way of its own.
                leader.kill();
                if case == Case::Deleted {
                    delete(stream).await;
                }
            }
            Case::Restarted => {
                let start = |name: &str, start: &str| {
                    let script = format!("leasewarden run {stream} --ttl=1h -- sleep 3600");
                    let mut container = containers.command(start, &script);
                    Process::start(store.configure(&mut container).env("POD_NAME", name))
                };
                let leader = start("old", "pod/containers/worker/0a");
                ready.await;
                Containers::kill(leader).await;
                return Some(start("new", "pod/containers/worker/0b"));
            }
        }
        None
    }

    async fn check(&self, row: Row, has_standby: bool, delete: &impl AsyncFn(&str)) {
        let (case, ending, tag, failure) = row;
        let standstill = Standstill::watch_for(Duration::from_secs(2));
        let stream = &format!("{case:?}-{has_standby}").to_lowercase();
        let (is_on_leases, is_in_redis) = (
            self.streams.store.namespace().is_some(),
            self.streams.store.url().starts_with("redis"),
        );
        let has_asked = Arc::new(Notify::new());
        let asked = Arc::clone(&has_asked);
        let standby = elector(&self.standbys, "new").on_event(move |event| {
            if matches!(event, ElectionEvent::Request { .. }) {
                asked.notify_one();
            }
        });
        let mut next = None;
        let compete = || {
            let (standby, stream) = (standby.clone(), stream.clone());
            tokio::spawn(async move { standby.lead(stream.as_str()).await.unwrap() })
        };
        let ready = async {
            self.row(stream, |row| first_term(row)["token"].is_string()).await;
            if has_standby {
                next = Some(compete());
                within("the standby waits", has_asked.notified()).await;
            }
        };
        let containers = Containers::default();
        let _process = self
            .lead_and_end((case, stream), ready, delete, &containers)
            .await;

        if !has_standby && case != Case::Restarted {
            self.row(stream, |row| {
                row.is_null() || first_term(row)["ended"].is_string()
            })
            .await;
            self.shows_it_afterwards(case, stream).await;
            next = Some(compete());
        }
        let row = self
            .row(stream, |row| {
                row["terms"][0]["replica"] == "new" && row["terms"][0]["token"].is_string()
            })
            .await;
        let (term, tags) = (first_term(&row), &row["work"]["tags"]);
        assert_eq!(term["replica"], "old", "{row}");
        // Outside Leases, a release without a failure leaves no trace. Only Redis keeps one, until the next leader begins.
        let has_trace =
            is_on_leases || failure.is_some() || (is_in_redis && !has_standby && case != Case::Deleted);
        let found = (term["ending"].as_str().unwrap(), tags[0].as_str());
        let is_true = found == (ending, tag);
        let is_not_known = !has_trace && matches!(found, ("Freed" | "Unknown", Some("UnknownMove") | None));
        // On a slow machine, the lock may expire before its deletion, and the next leader may come so late that it counts as a job's next run.
        let was_slow = match case {
            Case::Deleted => found.0 == "Expired",
            Case::Stopped => !is_on_leases && found == (ending, None),
            _ => false,
        };
        assert!(
            is_true
                || is_not_known
                || was_slow
                || (found.0 == "Unknown" && standstill.excuses("a poll came too late to see the ending")),
            "{stream} shows {found:?}: {row}"
        );
        if case == Case::Restarted {
            assert_eq!(term["ended"], "Crashed(Restarted)");
        }
        if let Some(failure) = failure {
            self.says(&["status", stream, "-owide"], &format!("Failed once ({failure}"))
                .await;
        }
        // The handle keeps the next leadership until here.
        drop(next);
    }

    /// Checks the commands that start only after the end, while nobody leads.
    async fn shows_it_afterwards(&self, case: Case, stream: &str) {
        let (why, history) = match case {
            Case::Finished => (None, "Finished"),
            Case::Stopped => (None, "Stopped"),
            Case::Failed => (Some("Failed once (no disk)"), "Failed (no disk)"),
            Case::Stalled => (Some("Failed once (stalled"), "Stalled"),
            Case::Killed | Case::Expired => (Some("did not renew the lock in time"), "Expired"),
            Case::Restarted | Case::Deleted => return,
        };
        if let Some(why) = why {
            eventually((stream, why), async || {
                let list = output(&mut self.streams.command(&["status", "-owide"]))
                    .await
                    .stdout;
                let is_listed = list
                    .lines()
                    .any(|line| line.starts_with(stream) && line.contains(why));
                if is_listed { Ok(()) } else { Err(list) }
            })
            .await;
        }
        // The other stores have no history.
        if self.streams.store.namespace().is_some() {
            self.says(&["history", stream], history).await;
        }
    }
}

fn open_file(store: &Store) -> rusqlite::Connection {
    let file = rusqlite::Connection::open(store.folder().join("locks.db")).unwrap();
    file.busy_timeout(LIMIT).unwrap();
    file
}

/// Stops a leader outside its transactions. Within one, it would keep all others out of a lock file.
fn freeze(leader: &Process, store: &Store) {
    let file = store.url().starts_with("local:").then(|| open_file(store));
    if let Some(file) = &file {
        file.execute_batch("BEGIN EXCLUSIVE").unwrap();
    }
    leader.signal(Signal::STOP);
    // This blocks, because another case on this thread must not wait for the file meanwhile.
    blocking::eventually("the leader stands still", || is_stopped(leader.id()));
}

async fn progress(leadership: &Leadership) {
    loop {
        leadership.progress();
        sleep(Duration::from_millis(100)).await;
    }
}

async fn each_end_is_true_or_unknown(store: Store, delete: impl AsyncFn(&Store, &str)) {
    let streams = Streams::new(store);
    let stage = Stage {
        dashboard: streams.dashboard(&[]).await,
        leaders: streams.store.locks(),
        standbys: streams.store.locks(),
        streams,
    };
    let delete = async |stream: &str| delete(&stage.streams.store, stream).await;
    let cases = TABLE
        .into_iter()
        .flat_map(|row| [false, true].map(|has_standby| stage.check(row, has_standby, &delete)));
    join_all(cases).await;
}

#[tokio::test]
async fn in_a_file() {
    each_end_is_true_or_unknown(Store::file(), async |store, stream| {
        let file = open_file(store);
        file.execute("DELETE FROM locks WHERE stream = ?1", [stream])
            .unwrap();
    })
    .await;
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases() {
        each_end_is_true_or_unknown(Store::kubernetes().await, async |store, stream| {
            store.namespace().unwrap().delete(stream).await;
        })
        .await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn in_redis() {
        let server = Redis::start("").await;
        each_end_is_true_or_unknown(Store::at(&server.url(), ()), async |_, stream| {
            let keys = [format!("fw:lock:{stream}"), format!("{{fw:lock:{stream}}}:token")];
            server.ask::<()>(&["DEL", &keys[0], &keys[1]]).await;
        })
        .await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn in_mongodb() {
        let server = Mongo::start().await;
        each_end_is_true_or_unknown(Store::at(&server.url, ()), async |_, stream| {
            let locks = server.collection("_fw_locks").await;
            locks.delete_one(doc! { "_id": stream }).await.unwrap();
        })
        .await;
    }
}
