//! Spreading, transfers and pauses of real programs, on all four stores. Redis gives them only the rights that locks need.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use leasewarden_harness::{
    Output, Process, Signal, Store, command, eventually_within, happens_within, output_within,
};
use serde_json::Value;

use crate::Redis;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasewarden");
/// On a busy machine, a claim may fail. Its replica then waits for a minute or two.
const PATIENCE: Duration = Duration::from_secs(400);

/// `flock` fails while another command works on the stream. After SIGTERM, the work goes on until the file `slow` is gone.
const WORK: &str = r#"exec 9> "$LEASEWARDEN_STREAM.lock"; flock --nonblock 9 || echo two >> errors
    trap 'touch draining; while [ -e slow ]; do sleep 0.1; done; rm "$LEASEWARDEN_STREAM.worker"; exit' TERM
    echo "$POD_NAME" > "$LEASEWARDEN_STREAM.worker"; sleep 3600 9>&- & wait"#;

/// Commands that share a folder for the files of [`WORK`].
struct Site {
    options: Vec<String>,
    folder: tempfile::TempDir,
}

impl Site {
    fn new(options: &[String]) -> Self {
        Self {
            options: options.to_vec(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn with_a_file() -> Self {
        Self::new(&["--store=local:locks.db".to_owned()])
    }

    fn command(&self, program: impl AsRef<Path>, line: &str) -> Command {
        let mut command = command(program.as_ref());
        command.args(line.split(' ')).args(&self.options);
        command.current_dir(&self.folder).env("USER", "kim");
        command
    }

    fn run(&self, pod: &str, line: &str) -> Process {
        let mut command = self.command(PROGRAM, &format!("run {line} --ttl=10m"));
        Process::start(command.args(["--", "sh", "-c", WORK]).env("POD_NAME", pod))
    }

    async fn output(&self, line: &str) -> Output {
        output_within(PATIENCE, &mut self.command(PROGRAM, line)).await
    }

    async fn says(&self, line: &str, code: i32, text: &str) -> String {
        self.output(line).await.assert(code, text)
    }

    fn worker(&self, stream: &str) -> Option<String> {
        let name = fs::read_to_string(self.folder.path().join(format!("{stream}.worker"))).ok()?;
        name.strip_suffix('\n').map(str::to_owned)
    }

    async fn standbys(&self, stream: &str) -> Value {
        let output = self.output(&format!("status {stream} -ojson")).await;
        let shown: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let standbys = shown.pointer("/0/standbys").or(shown.pointer("/status/standbys"));
        standbys.cloned().unwrap_or_default()
    }
}

async fn end(processes: Vec<Process>) {
    for mut process in processes {
        process.signal(Signal::TERM);
        process.ends_within(PATIENCE).await;
    }
}

async fn all_cases(options: &[String]) {
    let sites = [(); 2].map(|()| Site::new(options));
    tokio::join!(
        a_pod_that_joins_gets_its_share(&sites[0]),
        a_pause_drains_and_holds_back_all_replicas(&sites[1])
    );
    for site in sites {
        assert!(
            !site.folder.path().join("errors").exists(),
            "two commands worked at once"
        );
    }
}

async fn a_pod_that_joins_gets_its_share(site: &Site) {
    const STREAMS: [&str; 3] = ["a", "b", "c"];
    let start = |pod| Vec::from(STREAMS.map(|stream| site.run(pod, &format!("{stream} --spread --restart"))));
    let loads_are = async |expected: &[usize]| {
        let is_reached = async || {
            let mut loads = BTreeMap::<_, usize>::new();
            STREAMS
                .iter()
                .filter_map(|stream| site.worker(stream))
                .for_each(|pod| *loads.entry(pod).or_default() += 1);
            loads.into_values().eq(expected.iter().copied())
        };
        eventually_within(PATIENCE, &format!("the loads are {expected:?}"), is_reached).await;
    };
    let mut processes = start("one");
    loads_are(&[3]).await;
    processes.extend(start("two"));
    loads_are(&[2, 1]).await;

    // With loads of 1 and 2, nothing moves back.
    let stream = STREAMS
        .into_iter()
        .find(|stream| site.worker(stream).unwrap() == "one")
        .unwrap();
    eventually_within(PATIENCE, "two stands by", async || {
        site.standbys(stream).await == serde_json::json!(["two"])
    })
    .await;
    site.says(&format!("transfer {stream} --to=three"), 1, "is no standby")
        .await;
    site.says(&format!("transfer {stream} --to=two --timeout=5m"), 0, "two_")
        .await;
    loads_are(&[1, 2]).await;
    eventually_within(PATIENCE, "the table names the standby", async || {
        let table = site.output(&format!("status {stream} -owide")).await.stdout;
        table.contains("STANDBYS") && table.split_whitespace().any(|cell| cell == "one")
    })
    .await;
    end(processes).await;
}

async fn a_pause_drains_and_holds_back_all_replicas(site: &Site) {
    let file = |name| site.folder.path().join(name);
    for line in ["pause typo --reason=x", "resume typo", "transfer typo"] {
        site.says(line, 1, "there is no stream").await;
    }
    let mut first = site.run("first", "orders");
    eventually_within(PATIENCE, "first works", async || site.worker("orders").is_some()).await;
    let second = site.run("second", "orders --restart");
    site.says("resume orders", 0, "was not paused").await;

    // Ctrl-C while the leader drains.
    fs::write(file("slow"), "").unwrap();
    let mut pause = Process::start(&mut site.command(PROGRAM, "pause orders --reason=x --timeout=1h"));
    eventually_within(PATIENCE, "first drains", async || file("draining").exists()).await;
    pause.signal(Signal::INT);
    assert_eq!(pause.ends_within(PATIENCE).await.code(), Some(1));
    site.says("who orders", 0, "first_").await;
    fs::remove_file(file("slow")).unwrap();
    assert_eq!(first.ends_within(PATIENCE).await.code(), Some(76));
    eventually_within(PATIENCE, "second works", async || {
        site.worker("orders").is_some_and(|pod| pod == "second")
    })
    .await;

    site.says(
        "pause orders --reason=migration --timeout=5m",
        0,
        "orders is paused",
    )
    .await;
    assert_eq!(site.worker("orders"), None);
    let table = site
        .says("status orders -owide", 0, "paused: migration (kim)")
        .await;
    assert!(table.contains("never"), "{table}");
    for line in [
        "who orders",
        "transfer orders",
        "release orders --yes",
        "pause orders --reason=other",
    ] {
        site.says(line, 1, "is paused: migration (kim)").await;
    }
    let doctor = site.output("doctor orders").await.stdout;
    let about_it: Vec<_> = doctor.lines().filter(|line| line.contains("migration")).collect();
    assert!(
        matches!(about_it[..], [line] if line.starts_with("hint")),
        "{doctor}"
    );
    let mut once = site.command(PROGRAM, "run orders --no-wait --ttl=5m");
    output_within(PATIENCE, once.args(["--", "true"]))
        .await
        .assert(75, "");
    site.says("resume orders", 0, "is resumed").await;
    eventually_within(PATIENCE, "second works again", async || {
        site.worker("orders").is_some()
    })
    .await;

    site.says(
        "pause orders --reason=backup --for=10s --timeout=5m",
        0,
        "paused for 10s",
    )
    .await;
    eventually_within(PATIENCE, "the pause ends by itself", async || {
        site.worker("orders").is_some()
    })
    .await;
    end(vec![second]).await;
}

#[tokio::test]
async fn a_damaged_note_gets_one_warning_and_a_pause_in_a_file_outlasts_a_restart() {
    let site = Site::with_a_file();
    site.says("status", 0, "").await;
    let open = |name| rusqlite::Connection::open(site.folder.path().join(name)).unwrap();
    let create = "CREATE TABLE notes (slot INTEGER PRIMARY KEY, writer TEXT, written INTEGER, note TEXT);
        INSERT INTO notes VALUES (7, 'x', unixepoch() * 1000, '{'), (8, 'y', unixepoch() * 1000, hex(zeroblob(200000)))";
    open("locks.db-notes").execute_batch(create).unwrap();
    let mut leader = site.run("first", "orders");
    eventually_within(PATIENCE, "it works", async || site.worker("orders").is_some()).await;
    site.says("pause orders --reason=x --timeout=5m", 0, "is paused")
        .await;
    leader.ends_within(PATIENCE).await;
    let log = leader.stderr();
    assert_eq!(log.matches("ignoring the note").count(), 1, "{log}");

    // The clock of the machine starts again from zero, so it says nothing about the pause.
    open("locks.db")
        .execute_batch("UPDATE locks SET valid_until = 1, expires = 1")
        .unwrap();
    site.says("who orders", 1, "is paused").await;
    open("locks.db")
        .execute_batch("UPDATE locks SET expires_at = 1")
        .unwrap();
    site.says("who orders", 1, "Nobody leads").await;
}

#[tokio::test]
async fn spreading_needs_restart() {
    let site = Site::with_a_file();
    let mut run = site.command(PROGRAM, "run orders --spread");
    let output = output_within(PATIENCE, run.args(["--", "true"])).await;
    assert!(output.stderr.contains("needs --restart"), "{output}");
    output.assert(64, "");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn on_a_file() {
        let store = Store::file();
        all_cases(&store.options()).await;
    }

    #[tokio::test]
    async fn a_host_whose_commands_fail_stops_one_healthy_stream() {
        const STREAMS: [&str; 4] = ["a", "b", "c", "d"];
        let site = Site::with_a_file();
        let healthy = STREAMS.map(|stream| site.run("one", &format!("{stream} --spread --restart")));
        eventually_within(PATIENCE, "one leads all", async || {
            STREAMS.iter().all(|stream| site.worker(stream).is_some())
        })
        .await;
        let mut before = Instant::now();
        // With a short TTL, it soon claims its share.
        let broken = STREAMS.map(|stream| {
            let mut run = site.command(PROGRAM, &format!("run {stream} --spread --restart --ttl=2s"));
            Process::start(run.args(["--", "false"]).env("POD_NAME", "two"))
        });
        let stops = || {
            healthy
                .iter()
                .map(|run| run.stderr().matches("it is being moved").count() as u64)
                .sum::<u64>()
        };
        eventually_within(PATIENCE, "one stops a stream", async || {
            let now = Instant::now();
            let has_stopped = stops() > 0;
            if !has_stopped {
                before = now;
            }
            has_stopped
        })
        .await;
        // If a process is starved until its note has expired, the next one of its host may try.
        let stops_more = happens_within(Duration::from_secs(8), async || {
            stops() > 1 + before.elapsed().as_secs() / 10
        });
        assert!(!stops_more.await, "{} streams were stopped", stops());
        end(broken.into_iter().chain(healthy).collect()).await;
    }

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn on_one_server() {
            let store = Store::mongodb().await;
            all_cases(&store.options()).await;
        }
    }

    #[tokio::test]
    async fn a_former_leader_that_gives_up_waiting_says_that_the_lock_is_held() {
        let site = Site::with_a_file();
        let mut leader = site.run("first", "orders --restart --wait=20s -E42");
        eventually_within(PATIENCE, "it works", async || site.worker("orders").is_some()).await;
        site.says("pause orders --reason=x --timeout=5m", 0, "is paused")
            .await;
        assert_eq!(leader.ends_within(PATIENCE).await.code(), Some(42));
    }

    #[tokio::test]
    async fn two_hosts_with_one_name_get_a_warning() {
        const WARNING: &str = "competes for orders. Both count as one replica";
        let site = Site::with_a_file();
        let runs = ["orders", "orders", "bills"]
            .map(|stream| site.run("localhost", &format!("{stream} --spread --restart")));
        let warnings = || runs.each_ref().map(|run| run.stderr().matches(WARNING).count());
        eventually_within(PATIENCE, "both warn", async || warnings() == [1, 1, 0]).await;
        assert!(!runs[2].stderr().contains("another process"));
        end(runs.into()).await;
    }

    mod kubernetes {
        use super::*;

        #[tokio::test]
        async fn on_leases() {
            let store = Store::kubernetes().await;
            all_cases(&[store.options(), vec!["--name-prefix=shop".to_owned()]].concat()).await;
        }
    }

    mod redis {
        use super::*;

        #[tokio::test]
        async fn on_redis() {
            let server = Redis::start("").await;
            let page = include_str!("../../docs/stores/redis.md");
            let rights = page.lines().find(|line| line.starts_with("ACL SETUSER")).unwrap();
            server.ask::<()>(&rights.split(' ').collect::<Vec<_>>()).await;
            all_cases(&[format!(
                "--store=redis://locks:PASSWORD@127.0.0.1:{}",
                server.port
            )])
            .await;
        }
    }
}
