//! The subcommands behave alike on all four stores. The cases of a store share its server.

use std::{process::Stdio, sync::Arc, time::Duration};

use leasewarden::{
    LeaseLockService, LockService, StreamName, Ttl,
    stores::{MongoLockService, RedisLockService, SqliteLockService},
};
use leasewarden_controlplane::ControlPlane;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::{sleep, timeout},
};

use crate::{LIMIT, Mongo, Redis, instance, redis::support::answer};

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasewarden");
const HOUR: u64 = 3600;

/// A store, and the options that choose it.
struct Store {
    locks: Arc<dyn LockService>,
    options: Vec<String>,
    folder: tempfile::TempDir,
}

impl Store {
    /// Keeps the URL in a file with a relative path.
    fn at(url: &str, locks: impl LockService + 'static) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("url"), url).unwrap();
        Self {
            locks: Arc::new(locks),
            options: vec!["--store=@url".to_owned()],
            folder,
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command
            .args(line.split(' '))
            .args(&self.options)
            .current_dir(&self.folder);
        // A subcommand that ignores the options must not find a cluster.
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", self.folder.path());
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn says(&self, line: &str, code: i32, text: &str) -> String {
        says(&mut self.command(line), code, text).await
    }

    /// Returns the token.
    async fn acquire(&self, stream: &str, holder: &str, ttl: u64) -> i64 {
        let (stream, ttl) = (StreamName::new(stream).unwrap(), Ttl::from_secs(ttl).unwrap());
        let grant = answer(async || self.locks.try_acquire(&stream, &instance(holder), ttl).await).await;
        grant.unwrap().token.unwrap().get()
    }

    async fn release(&self, stream: &str, holder: &str) {
        answer(async || {
            self.locks
                .release(&stream.parse().unwrap(), &instance(holder))
                .await
        })
        .await
        .unwrap();
    }

    fn watch(&self) -> Watch {
        let mut process = self
            .command("status --watch -owide")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Watch {
            lines: BufReader::new(process.stdout.take().unwrap()).lines(),
            _process: process,
        }
    }
}

/// Checks the exit code, and that one of the outputs has the text. Returns standard output.
async fn says(command: &mut Command, code: i32, text: &str) -> String {
    let output = timeout(LIMIT, command.output()).await.expect(text).unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(
        output.status.code() == Some(code) && (out.contains(text) || err.contains(text)),
        "{text}: {command:?}: {output:?}"
    );
    out.into_owned()
}

struct Watch {
    lines: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

impl Watch {
    /// The first two columns of the next line.
    async fn next(&mut self) -> String {
        let line = timeout(LIMIT, self.lines.next_line())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        line.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
    }

    /// MongoDB writes the holder before the token, so a watch may show a holder twice.
    async fn next_after(&mut self, last: &str) -> String {
        let line = self.next().await;
        if line == last { self.next().await } else { line }
    }
}

/// `holder` is where the JSON of `status` has the holder of its first stream.
async fn all_cases(store: &Store, holder: &str) {
    status_has_all_formats(store, holder).await;
    a_watch_shows_each_change(store).await;
    scripts_learn_who_leads(store).await;
    verify_finds_the_store_of_run(store).await;
    a_long_hold_needs_force(store).await;
    tokio::join!(
        a_silent_leader_is_released(store),
        a_leader_that_renews_keeps_its_lock(store)
    );
}

async fn status_has_all_formats(store: &Store, pointer: &str) {
    let empty = store.says("status -ojson", 0, "found no").await;
    assert_eq!(
        serde_json::from_str::<Value>(&empty).unwrap().pointer(pointer),
        None
    );
    store.says("status orders", 1, "leasewarden: ").await;
    let holder = "a\u{202e}: \"b\"";
    store.acquire("payments", "p", HOUR).await;
    let token = store.acquire("orders", holder, HOUR).await.to_string();
    for format in ["table", "wide", "json", "yaml"] {
        let text = store.says(&format!("status -o{format}"), 0, &token).await;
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
    assert_eq!(
        store.says("status -oname", 0, "orders\n").await.lines().count(),
        2
    );
    store.release("orders", holder).await;
}

async fn a_watch_shows_each_change(store: &Store) {
    store.acquire("orders", "a", HOUR).await;
    let mut watch = store.watch();
    for line in ["STREAM HOLDER", "orders a", "payments p"] {
        assert_eq!(watch.next().await, line);
    }
    store.release("orders", "a").await;
    assert_eq!(watch.next().await, "orders <none>");
    store.acquire("orders", "b", HOUR).await;
    assert_eq!(watch.next().await, "orders b");
    // The lock expires.
    let shorten = answer(async || {
        store
            .locks
            .renew(&crate::orders(), &instance("b"), Ttl::from_secs(1).unwrap())
            .await
    })
    .await;
    assert_eq!(watch.next_after("orders b").await, "orders <none>", "{shorten:?}");
}

async fn scripts_learn_who_leads(store: &Store) {
    store.says("who mail", 1, "Nobody leads").await;
    store.says("wait mail --for=free", 0, "Nobody leads").await;
    let old = store.acquire("mail", "pod_1", HOUR).await;
    let verify = format!("verify mail {old}");
    assert_eq!(store.says("who mail", 0, "pod_1").await, "pod_1\n");
    store.says(&verify, 0, "current leader, pod_1").await;
    store
        .says("wait mail --for=free --timeout=0", 1, "pod_1 leads")
        .await;
    tokio::join!(
        store.says("wait mail --for=holder=new --timeout=1h", 0, "new_2 leads"),
        async {
            store.release("mail", "pod_1").await;
            store.says(&verify, 1, "Nobody leads").await;
            store.acquire("mail", "new_2", HOUR).await;
        }
    );
    store.says(&verify, 1, "new_2 leads with token").await;
}

async fn verify_finds_the_store_of_run(store: &Store) {
    // The second question is about another stream, although one of its words is the name of ours.
    let script = r#"cd /
        "$0" verify "$LEASEWARDEN_STREAM" "$LEASEWARDEN_TOKEN" || exit 11
        LEASEWARDEN_STORE=nonsense "$0" verify other 7"#;
    let mut run = store.command("run 7 --ttl=1h");
    says(
        run.args(["--", "sh", "-c", script, PROGRAM]),
        2,
        "--store must be",
    )
    .await;
}

async fn a_long_hold_needs_force(store: &Store) {
    let job = async |code, text| {
        let mut run = store.command("run backup --no-wait --ttl=1m --min-hold=23h");
        says(run.args(["--", "printenv", "LEASEWARDEN_TOKEN"]), code, text)
            .await
            .trim()
            .parse::<i64>()
            .ok()
    };
    let first = job(0, "").await.unwrap();
    store.says("release backup --yes", 1, "use --force").await;
    store.says("release backup --force", 1, "add --yes").await;
    job(75, "is held by").await;
    store
        .says("release backup --yes --force", 0, "two instances will work")
        .await;
    store.says("release backup --yes", 0, "nothing to release").await;
    assert!(job(0, "").await.unwrap() > first);

    store.acquire("forever", "dead", 365 * 24 * HOUR).await;
    let report = store.says("doctor --ttl=1h", 1, "fix   dead holds").await;
    assert!(report.contains("fast enough for a TTL"), "{report}");
}

async fn a_silent_leader_is_released(store: &Store) {
    let old = store.acquire("silent", "gone", 30).await;
    store
        .says("release silent --yes", 0, "released the lock of gone")
        .await;
    assert!(store.acquire("silent", "new", HOUR).await > old);
}

async fn a_leader_that_renews_keeps_its_lock(store: &Store) {
    let token = store.acquire("alive", "a", HOUR).await;
    let renewals = async {
        loop {
            sleep(Duration::from_millis(500)).await;
            store.acquire("alive", "a", HOUR).await;
        }
    };
    tokio::select! {
        _ = store.says("release alive --yes", 1, "a still renews the lock, so it was not released") => {}
        () = renewals => {}
    }
    store
        .says(&format!("verify alive {token}"), 0, "current leader")
        .await;
}

async fn all_cases_outside_kubernetes(store: &Store) {
    store.says("doctor --ttl=1h", 0, "ok    the store responds").await;
    store.says("doctor --as=me", 1, "only for kubernetes").await;
    store
        .says("history orders", 1, "needs Leases and the operator")
        .await;
    all_cases(store, "/0/holder").await;
}

#[tokio::test]
async fn all_work_on_leases() {
    let plane = ControlPlane::shared().await;
    let namespace = plane.namespace("commands").await.unwrap();
    let locks = LeaseLockService::builder(plane.kube_config()).namespace(namespace.name());
    let mut store = Store::at("kubernetes", locks.build().unwrap());
    store
        .options
        .push(format!("--kubeconfig={}", plane.kubeconfig_path().display()));
    store.options.push(format!("--namespace={}", namespace.name()));
    all_cases(&store, "/items/0/status/holderIdentity").await;

    // More than a page.
    for number in 0..260 {
        store.acquire(&format!("many-{number}"), "a", HOUR).await;
    }
    assert_eq!(
        store
            .says("status -oname", 0, "orders")
            .await
            .matches("/many-")
            .count(),
        260
    );

    store.options.pop();
    for line in ["status", "who", "history", "release -y", "verify 1"] {
        store
            .says(&format!("{line} 1 -nmissing"), 1, "there is no namespace missing")
            .await;
    }
}

#[tokio::test]
async fn all_work_on_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let locks = Arc::new(SqliteLockService::open(folder.path().join("locks.db")).unwrap());
    let options = vec!["--store=local:locks.db".to_owned()];
    all_cases_outside_kubernetes(&Store {
        locks,
        options,
        folder,
    })
    .await;
}

#[tokio::test]
async fn all_work_on_redis() {
    let server = Redis::start("").await;
    let store = Store::at(&server.url(), RedisLockService::new(&server.url()).unwrap());
    all_cases_outside_kubernetes(&store).await;
    drop(server);
    for (line, code) in [
        ("who mail", 2),
        ("wait mail --for=free", 2),
        ("verify mail 1", 2),
        ("status", 1),
        ("doctor", 1),
    ] {
        store.says(line, code, "Redis").await;
    }
}

/// nextest runs the tests of such modules before the machine gets busy.
mod mongodb {
    use super::*;

    #[tokio::test]
    async fn all_work() {
        let server = Mongo::start().await;
        all_cases_outside_kubernetes(&Store::at(
            &server.url,
            MongoLockService::new(&server.url).unwrap(),
        ))
        .await;
    }
}

#[tokio::test]
async fn a_watch_of_redis_forgets_released_locks_and_agrees_with_run() {
    let server = Redis::start("").await;
    let store = Store::at(&server.url(), RedisLockService::new(&server.url()).unwrap());
    let jobs: Vec<_> = (100..400).map(|number| format!("job-{number}")).collect();
    for job in &jobs {
        store.acquire(job, "a", HOUR).await;
    }
    let mut watch = store.watch();
    for _ in 0..=jobs.len() {
        watch.next().await;
    }
    for job in &jobs {
        store.release(job, "a").await;
    }
    for _ in &jobs {
        assert!(watch.next().await.ends_with(" <none>"));
    }

    server.ask::<()>(&["CONFIG", "RESETSTAT"]).await;
    store.acquire("orders", "a", HOUR).await;
    assert_eq!(watch.next().await, "orders a");
    server.ask::<()>(&["DEL", "fw:lock:orders"]).await;
    store.acquire("payments", "p", HOUR).await;
    assert_eq!(watch.next().await, "payments p");
    let calls: String = server.ask(&["INFO", "commandstats"]).await;
    let scripts = calls.lines().filter(|line| line.starts_with("cmdstat_eval"));
    let scripts: usize = scripts
        .map(|line| line.split(['=', ',']).nth(1).unwrap().parse::<usize>().unwrap())
        .sum();
    assert!(scripts < jobs.len(), "{calls}");

    says(
        store.command("run orders --no-wait").args(["--", "true"]),
        75,
        "held by a",
    )
    .await;
    store.says("status -ojson", 0, r#""holder": "a""#).await;

    // The watch outlasts a fault, and has not reported that orders is free.
    assert!(server.ask::<usize>(&["CLIENT", "KILL", "TYPE", "pubsub"]).await > 0);
    store.says("release payments --yes --force", 0, "released").await;
    assert_eq!(watch.next().await, "payments <none>");
}
