//! The subcommands behave alike on all four stores. The cases of a store share its server.

use std::{process::Command, sync::Arc, time::Duration};

use leasewarden::{LockService, StreamName, Ttl};
use leasewarden_harness::{
    Process, Store, built, http::Request, leasewarden, output, resend_after_standstill,
};
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    Redis, call, instance, output_with_redis,
    redis::{has_timed_out, start_watch},
};

const HOUR: u64 = 3600;

/// A person who chooses a store by options, and takes locks in it by hand.
struct User {
    locks: Arc<dyn LockService>,
    options: Vec<String>,
    store: Store,
}

impl User {
    /// Keeps the URL in a file with a relative path.
    fn of(store: Store) -> Self {
        std::fs::write(store.folder().join("url"), store.url()).unwrap();
        Self {
            locks: store.locks(),
            options: vec!["--store=@url".to_owned()],
            store,
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = leasewarden(&[]);
        command.args(line.split(' ')).args(&self.options);
        command
            .current_dir(self.store.folder())
            .env("HOME", self.store.folder());
        command
    }

    async fn says(&self, line: &str, code: i32, text: &str) -> String {
        output(&mut self.command(line)).await.assert(code, text)
    }

    /// Returns the token.
    async fn acquire(&self, stream: &str, holder: &str, ttl: u64) -> i64 {
        let (stream, ttl) = (StreamName::new(stream).unwrap(), Ttl::from_secs(ttl).unwrap());
        let grant = call(async || self.locks.try_acquire(&stream, &instance(holder), ttl).await).await;
        grant.unwrap().token.unwrap().get()
    }

    async fn release(&self, stream: &str, holder: &str) {
        let stream = StreamName::new(stream).unwrap();
        call(async || self.locks.release(&stream, &instance(holder)).await)
            .await
            .unwrap();
    }

    async fn watch(&self) -> Watch {
        Watch(start_watch(&mut self.command("status --watch -owide")).await)
    }
}

struct Watch(Process);

impl Watch {
    /// The first two columns of the next line.
    async fn next(&mut self) -> String {
        let line = self.0.line().await;
        line.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
    }

    /// MongoDB writes the holder before the token, so a watch may show a holder twice.
    async fn next_after(&mut self, last: &str) -> String {
        let line = self.next().await;
        if line == last { self.next().await } else { line }
    }
}

/// `holder` is where the JSON of `status` has the holder of its first stream.
async fn all_cases(user: &User, holder: &str) {
    status_has_all_formats(user, holder).await;
    a_watch_shows_each_change(user).await;
    scripts_learn_who_leads(user).await;
    verify_finds_the_store_of_run(user).await;
    a_long_hold_needs_force(user).await;
    tokio::join!(
        a_silent_leader_is_released(user),
        a_leader_that_renews_keeps_its_lock(user)
    );
}

async fn status_has_all_formats(user: &User, pointer: &str) {
    let empty = user.says("status -ojson", 0, "found no").await;
    assert_eq!(
        serde_json::from_str::<Value>(&empty).unwrap().pointer(pointer),
        None
    );
    user.says("status orders", 1, "leasewarden: ").await;
    let holder = "a\u{202e}: \"b\"";
    user.acquire("payments", "p", HOUR).await;
    let token = user.acquire("orders", holder, HOUR).await.to_string();
    for format in ["table", "wide", "json", "yaml"] {
        let text = user.says(&format!("status -o{format}"), 0, &token).await;
        assert!(text.contains("202e") && !text.contains('\u{202e}'), "{text}");
        assert!(text.find("orders") < text.find("payments"), "{text}");
        let document: Value = match format {
            "json" => serde_json::from_str(&text).unwrap(),
            "yaml" if text.contains("kind: List") => serde_saphyr::from_str(&text).unwrap(),
            "yaml" => text
                .split("---\n")
                .skip(1)
                .map(|text| serde_saphyr::from_str::<Value>(text).unwrap())
                .collect(),
            _ => continue,
        };
        assert_eq!(document.pointer(pointer).unwrap(), holder);
        assert_eq!(document.pointer(&pointer.replace('0', "1")).unwrap(), "p");
    }
    assert_eq!(user.says("status -oname", 0, "orders\n").await.lines().count(), 2);
    user.release("orders", holder).await;
}

async fn a_watch_shows_each_change(user: &User) {
    user.acquire("orders", "a", HOUR).await;
    let mut watch = user.watch().await;
    for line in ["STREAM HOLDER", "orders a", "payments p"] {
        assert_eq!(watch.next().await, line);
    }
    user.release("orders", "a").await;
    assert_eq!(watch.next().await, "orders <none>");
    user.acquire("orders", "b", HOUR).await;
    assert_eq!(watch.next().await, "orders b");
    // The lock expires.
    let shorten = user
        .locks
        .renew(&crate::orders(), &instance("b"), Ttl::from_secs(1).unwrap())
        .await;
    assert_eq!(watch.next_after("orders b").await, "orders <none>", "{shorten:?}");
}

async fn scripts_learn_who_leads(user: &User) {
    user.says("who mail", 1, "Nobody leads").await;
    user.says("wait mail --for=free", 0, "Nobody leads").await;
    let old = user.acquire("mail", "pod_1", HOUR).await;
    let verify = format!("verify mail {old}");
    assert_eq!(user.says("who mail", 0, "pod_1").await, "pod_1\n");
    user.says(&verify, 0, "current leader, pod_1").await;
    user.says("wait mail --for=free --timeout=0", 1, "pod_1 leads")
        .await;
    tokio::join!(
        user.says("wait mail --for=holder=new --timeout=1h", 0, "new_2 leads"),
        async {
            user.release("mail", "pod_1").await;
            user.says(&verify, 1, "Nobody leads").await;
            user.acquire("mail", "new_2", HOUR).await;
        }
    );
    user.says(&verify, 1, "new_2 leads with token").await;
}

async fn verify_finds_the_store_of_run(user: &User) {
    // The second question is about another stream, although one of its words is the name of ours.
    let script = r#"cd /
        "$0" verify "$LEASEWARDEN_STREAM" "$LEASEWARDEN_TOKEN" || exit 11
        LEASEWARDEN_STORE=nonsense "$0" verify other 7"#;
    let mut run = user.command("run 7 --ttl=1h");
    run.args(["--", "sh", "-c", script]).arg(built("leasewarden"));
    output(&mut run).await.assert(2, "--store must be");
}

async fn a_long_hold_needs_force(user: &User) {
    let job = async |code, text| {
        let mut run = user.command("run backup --no-wait --ttl=1m --min-hold=23h");
        output(run.args(["--", "printenv", "LEASEWARDEN_TOKEN"]))
            .await
            .assert(code, text)
            .trim()
            .parse::<i64>()
            .ok()
    };
    let first = job(0, "").await.unwrap();
    user.says("release backup --yes", 1, "use --force").await;
    user.says("release backup --force", 1, "add --yes").await;
    job(75, "is held by").await;
    user.says("release backup --yes --force", 0, "may run it again")
        .await;
    user.says("release backup --yes", 0, "nothing to release").await;
    assert!(job(0, "").await.unwrap() > first);

    // As ShedLock holds a lock while its job runs.
    let server = Process::start(&mut user.command("serve --listen=127.0.0.1:0 --log-format=json"));
    let url = format!("http://{}/v1/streams/report/acquire", server.address().await);
    let request = Request::new("POST", &url).header("Leasewarden-Reports", "outcome, never-renews");
    request
        .body(r#"{"instance": "shop", "ttl_ms": 600000}"#)
        .send()
        .await;
    user.says("release report --yes", 1, "shop never renews").await;
    user.says("release report --yes --force", 0, "two instances will work")
        .await;

    user.acquire("forever", "dead", 365 * 24 * HOUR).await;
    let report = user.says("doctor --ttl=1h", 1, "fix   dead holds").await;
    assert!(report.contains("fast enough for a TTL"), "{report}");
}

async fn a_silent_leader_is_released(user: &User) {
    let old = user.acquire("silent", "gone", 30).await;
    user.says("release silent --yes", 0, "released the lock of gone")
        .await;
    assert!(user.acquire("silent", "new", HOUR).await > old);
}

async fn a_leader_that_renews_keeps_its_lock(user: &User) {
    let token = user.acquire("alive", "a", HOUR).await;
    let renewals = async {
        loop {
            sleep(Duration::from_millis(500)).await;
            user.acquire("alive", "a", HOUR).await;
        }
    };
    tokio::select! {
        _ = user.says("release alive --yes", 1, "a still renews the lock, so it was not released") => {}
        () = renewals => {}
    }
    user.says(&format!("verify alive {token}"), 0, "current leader")
        .await;
}

async fn all_cases_outside_kubernetes(user: &User) {
    let report = user.says("doctor --ttl=1h", 0, "ok    the store responds").await;
    assert!(report.contains("accepts writes"), "{report}");
    user.says("doctor --as=me", 2, "only for kubernetes").await;
    user.says("history orders", 1, "needs Leases and the operator")
        .await;
    all_cases(user, "/0/holder").await;
}

#[tokio::test]
async fn all_work_on_a_file() {
    let mut user = User::of(Store::file());
    user.options = vec!["--store=local:locks.db".to_owned()];
    all_cases_outside_kubernetes(&user).await;
}

mod long {
    use super::*;

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn all_work() {
            all_cases_outside_kubernetes(&User::of(Store::mongodb().await)).await;
        }
    }

    mod redis {
        use super::*;

        #[tokio::test]
        async fn a_watch_of_redis_forgets_released_locks_and_agrees_with_run() {
            let server = Redis::start("").await;
            let user = User::of(Store::at(&server.url(), ()));
            let jobs: Vec<_> = (100..400).map(|number| format!("job-{number}")).collect();
            for job in &jobs {
                user.acquire(job, "a", HOUR).await;
            }
            let mut watch = user.watch().await;
            for _ in 0..=jobs.len() {
                watch.next().await;
            }
            for job in &jobs {
                user.release(job, "a").await;
            }
            for _ in &jobs {
                assert!(watch.next().await.ends_with(" <none>"));
            }

            server.ask::<()>(&["CONFIG", "RESETSTAT"]).await;
            user.acquire("orders", "a", HOUR).await;
            assert_eq!(watch.next().await, "orders a");
            server.ask::<()>(&["DEL", "fw:lock:orders"]).await;
            user.acquire("payments", "p", HOUR).await;
            assert_eq!(watch.next().await, "payments p");
            let calls: String = server.ask(&["INFO", "commandstats"]).await;
            let scripts = calls.lines().filter(|line| line.starts_with("cmdstat_eval"));
            let scripts: usize = scripts
                .map(|line| line.split(['=', ',']).nth(1).unwrap().parse::<usize>().unwrap())
                .sum();
            assert!(scripts < jobs.len(), "{calls}");

            output(user.command("run orders --no-wait").args(["--", "true"]))
                .await
                .assert(75, "held by a");
            output_with_redis(&mut user.command("status -ojson"))
                .await
                .assert(0, r#""holder": "a""#);

            // The watch outlasts a fault, and has not reported that orders is free.
            assert!(server.ask::<usize>(&["CLIENT", "KILL", "TYPE", "pubsub"]).await > 0);
            let mut tries = 0;
            let release = async || {
                tries += 1;
                output(&mut user.command("release payments --yes --force")).await
            };
            let released = resend_after_standstill(release, has_timed_out).await;
            // A release that has timed out may have been applied.
            let was_applied = tries > 1 && released.to_string().contains("nothing to release");
            released.assert(0, if was_applied { "" } else { "released" });
            assert_eq!(watch.next().await, "payments <none>");
        }

        #[tokio::test]
        async fn all_work_on_redis() {
            let server = Redis::start("").await;
            let user = User::of(Store::at(&server.url(), ()));
            all_cases_outside_kubernetes(&user).await;
            drop(server);
            for (line, code) in [
                ("who mail", 2),
                ("wait mail --for=free", 2),
                ("verify mail 1", 2),
                ("status", 1),
                ("doctor", 1),
            ] {
                user.says(line, code, "Redis").await;
            }
        }
    }

    mod kubernetes {
        use super::*;

        #[tokio::test]
        async fn all_work_on_leases() {
            let mut user = User::of(Store::kubernetes().await);
            user.options.extend(user.store.options());
            all_cases(&user, "/items/0/status/holderIdentity").await;

            // More than a page.
            for number in 0..260 {
                user.acquire(&format!("many-{number}"), "a", HOUR).await;
            }
            assert_eq!(
                user.says("status -oname", 0, "orders")
                    .await
                    .matches("/many-")
                    .count(),
                260
            );

            user.options.pop();
            for line in ["status", "who", "history", "release -y", "verify 1"] {
                user.says(&format!("{line} 1 -nmissing"), 1, "there is no namespace missing")
                    .await;
            }
        }
    }
}
