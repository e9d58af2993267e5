//! The programs in `examples/`, unchanged and on their real frameworks. Three replicas share a folder, and each has its own sidecar.
//!
//! The work of each writes a line to `orders.log` twice a second, and its job one to `reports.log` every 5 seconds.

use std::{
    collections::HashMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    rc::Rc,
    time::{Duration, Instant},
};

use leasewarden_harness::{
    Process, Release, Signal, Store, command, eventually_within, free_port, http::Request,
};
use rustix::process::Pid;
use tempfile::TempDir;
use tokio::net::unix::pipe;

use super::group::{Group, LIMIT};
use crate::{client::recipe, server::Server};

const MIN_HOLD: Duration = Duration::from_secs(3);

struct Replica {
    app: Group,
    port: u16,
    server: Server,
    sidecar: Process,
}

struct Shop {
    replicas: Vec<Replica>,
    /// The first log is that of the leader.
    logs: &'static [&'static str],
    folder: TempDir,
    begun: Instant,
}

impl Shop {
    async fn start(logs: &'static [&'static str], app: impl Fn(u16) -> Command) -> Self {
        let (store, folder) = (Rc::new(Store::kubernetes().await), tempfile::tempdir().unwrap());
        let mut shop = Self {
            replicas: Vec::new(),
            logs,
            folder,
            begun: Instant::now(),
        };
        shop.let_writes_fail(false);
        for _ in 0..3 {
            let (server, port) = (Server::sharing(store.clone()), free_port());
            let sidecar = server.start().await;
            let mut app = app(port);
            app.current_dir(&shop.folder).env("LEASEWARDEN_URL", &server.url);
            let app = Group::start(&mut app);
            shop.replicas.push(Replica {
                app,
                port,
                server,
                sidecar,
            });
        }
        shop
    }

    fn file(&self, log: &str) -> PathBuf {
        self.folder.path().join(format!("{log}.lines"))
    }

    /// Each log is a link. Nobody can write to it while it leads to a folder.
    fn let_writes_fail(&self, fail: bool) {
        let new = self.folder.path().join("new");
        for log in self.logs {
            fs::File::options()
                .create(true)
                .append(true)
                .open(self.file(log))
                .unwrap();
            symlink(if fail { ".".into() } else { self.file(log) }, &new).unwrap();
            fs::rename(&new, self.folder.path().join(log)).unwrap();
        }
    }

    /// The numbers in each line: the token if there is one, and the process.
    fn lines(&self, log: &str) -> Vec<Vec<i32>> {
        let numbers = |line: &str| line.split(' ').filter_map(|word| word.parse().ok()).collect();
        let text = fs::read_to_string(self.file(log)).unwrap();
        let lines = text
            .split_inclusive('\n')
            .filter_map(|line| line.strip_suffix('\n'));
        lines.map(numbers).collect()
    }

    /// Waits for two more lines in each log, because one may already be under way. Returns the replica that leads.
    async fn works(&self, after: &str) -> usize {
        let counts: Vec<_> = self.logs.iter().map(|log| self.lines(log).len()).collect();
        for (log, count) in self.logs.iter().zip(counts) {
            eventually_within(LIMIT, (log, "grows after", after), async || {
                self.lines(log).len() >= count + 2
            })
            .await;
        }
        let process = *self.lines(self.logs[0]).last().unwrap().last().unwrap();
        let process = Pid::from_raw(process).unwrap();
        let leader = self.replicas.iter().position(|replica| replica.app.has(process));
        leader.expect("a replica that runs has written the last line")
    }

    async fn all_answer(&self) {
        for replica in &self.replicas {
            let url = format!("http://127.0.0.1:{}/", replica.port);
            let answers = async || {
                Request::new("GET", &url)
                    .try_send()
                    .await
                    .is_ok_and(|reply| reply.status == 200)
            };
            eventually_within(LIMIT, (&url, "answers"), answers).await;
        }
    }

    /// `failure` is in the error of a write. `failures` is more than the processes that are left, so one of them must have competed again.
    async fn survives_each_fault(mut self, failure: &str, failures: usize) {
        let begun = self.begun;
        self.all_answer().await;
        let leader = self.works("the start").await;

        self.replicas[leader].app.kill();
        // Its sidecar lives on, as in a Pod.
        let _killed = self.replicas.remove(leader);
        let leader = self.works("a kill").await;

        self.replicas[leader].sidecar.kill();
        self.replicas[1 - leader].sidecar.ends_after(Signal::TERM).await;
        for replica in &mut self.replicas {
            replica.sidecar = replica.server.start().await;
        }
        self.works("a restart of the sidecars").await;

        self.let_writes_fail(true);
        let logged = || -> String {
            let apps = self.replicas.iter().map(|replica| &replica.app.parent);
            apps.map(|app| app.stdout() + &app.stderr()).collect()
        };
        let has_orders = self.logs.contains(&"orders.log");
        let has_failed = async || {
            let log = logged();
            let of_job = log
                .lines()
                .any(|line| line.contains(failure) && line.contains("reports.log"));
            of_job && (!has_orders || log.matches("Competing again").count() >= failures)
        };
        eventually_within(LIMIT, "the failures are logged", has_failed).await;
        self.let_writes_fail(false);
        self.works("a failure").await;
        self.all_answer().await;

        for replica in &mut self.replicas {
            replica.app.parent.ends_after(Signal::TERM).await;
        }
        let runs = self.lines("reports.log").len() as u32;
        assert!(
            MIN_HOLD * (runs - 1) <= begun.elapsed(),
            "{runs} runs in {:?}",
            begun.elapsed()
        );
        if has_orders {
            self.replicas[0].server.releases().await;
            // A write that is under way may arrive after the next leader's, so the order of the lines proves nothing.
            let mut owners = HashMap::new();
            for line in self.lines("orders.log") {
                assert_eq!(
                    *owners.entry(line[0]).or_insert(line[1]),
                    line[1],
                    "token {}",
                    line[0]
                );
            }
        }
    }
}

const BOTH: &[&str] = &["orders.log", "reports.log"];

with_both_manuals!(
    fastapi_with_two_workers_in_each_replica,
    express_as_commonjs,
    express_as_typescript,
    spring_boot_with_shedlock,
);

async fn fastapi_with_two_workers_in_each_replica(release: Option<&Release>) {
    let folder = recipe("fastapi", release);
    // `recipe` has run the other steps of the Dockerfile.
    let dockerfile = fs::read_to_string(folder.join("Dockerfile")).unwrap();
    let cmd: Vec<String> = serde_json::from_str(dockerfile.split_once("\nCMD ").unwrap().1).unwrap();
    let app = |port: u16| {
        let mut uvicorn = command("python3");
        uvicorn.arg(folder.join("libraries/bin").join(&cmd[0]));
        uvicorn.args(cmd[1..].iter().map(|word| match word.as_str() {
            "/app" => folder.join("app"),
            "0.0.0.0" => "127.0.0.1".into(),
            word => word.into(),
        }));
        uvicorn.args(["--workers", "2", "--port", &port.to_string()]);
        // On a busy machine, uvicorn would take a worker that still starts for one that hangs.
        uvicorn.args(["--timeout-worker-healthcheck", "180"]);
        uvicorn.env("PYTHONPATH", folder.join("libraries"));
        uvicorn
    };
    Shop::start(BOTH, app)
        .await
        .survives_each_fault("IsADirectoryError", 5)
        .await;
}

async fn express(program: &str, release: Option<&Release>) {
    let folder = recipe("express", release);
    let app = |port: u16| {
        let mut node = command("node");
        node.arg(folder.join(program)).env("PORT", port.to_string());
        node
    };
    Shop::start(BOTH, app)
        .await
        .survives_each_fault("EISDIR", 3)
        .await;
}

async fn express_as_commonjs(release: Option<&Release>) {
    express("app.cjs", release).await;
}

async fn express_as_typescript(release: Option<&Release>) {
    express("dist/app.js", release).await;
}

#[tokio::test]
async fn express_ends_as_the_worker_of_a_cluster() {
    const PRIMARY: &str = "
        const cluster = require('node:cluster');
        cluster.setupPrimary({ exec: process.argv[1], args: [], execArgv: [] });
        const worker = cluster.fork();
        process.on('SIGTERM', () => worker.process.kill('SIGTERM'));
        worker.on('exit', (code) => process.exit(code ?? 1));";
    let folder = recipe("express", None);
    for program in ["app.cjs", "dist/app.js"] {
        let app = |port: u16| {
            let mut node = command("node");
            node.args(["--eval", PRIMARY]).arg(folder.join(program));
            node.env("PORT", port.to_string());
            node
        };
        let mut shop = Shop::start(&["orders.log"], app).await;
        shop.all_answer().await;
        shop.works("the start").await;
        for replica in &mut shop.replicas {
            assert!(
                replica.app.parent.ends_after(Signal::TERM).await.success(),
                "{program}"
            );
        }
    }
}

fn spring(folder: &Path, port: u16) -> Command {
    let mut java = command("java");
    java.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-jar"])
        .arg(folder.join("target/shop.jar"));
    java.args(["--server.address=127.0.0.1", &format!("--server.port={port}")]);
    java
}

async fn spring_boot_with_shedlock(release: Option<&Release>) {
    let folder = recipe("spring", release);
    let shop = Shop::start(BOTH, |port| spring(&folder, port)).await;
    shop.survives_each_fault("Is a directory", 3).await;
}

#[tokio::test]
async fn spring_boot_gets_ready_and_stops_its_beans_only_after_the_work() {
    let (mut java, folder) = (spring(&recipe("spring", None), 0), tempfile::tempdir().unwrap());
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;

    // A full pipe keeps the work in the middle of a step.
    let log = folder.path().canonicalize().unwrap().join("orders.log");
    assert!(command("mkfifo").arg(&log).status().unwrap().success());
    let reader = pipe::OpenOptions::new().open_receiver(&log).unwrap();
    let writer = pipe::OpenOptions::new().open_sender(&log).unwrap();
    writer.writable().await.unwrap();
    while writer.try_write(&[0; 4096]).is_ok() {}

    java.arg("--logging.level.org.springframework.boot.availability=debug");
    java.current_dir(&folder).env("LEASEWARDEN_URL", &server.url);
    let mut app = Process::start(&mut java).with_limit(LIMIT);
    eventually_within(LIMIT, "the app is ready while it works", async || {
        let files = fs::read_dir(format!("/proc/{}/fd", app.id())).unwrap();
        let mut files = files.flatten().flat_map(|file| file.path().read_link());
        files.any(|file| file == log) && app.stdout().contains("ACCEPTING_TRAFFIC")
    })
    .await;

    app.signal(Signal::TERM);
    eventually_within(LIMIT, "the shutdown begins", async || {
        app.stdout().contains("REFUSING_TRAFFIC")
    })
    .await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    // The web server is among the first beans that Spring stops.
    assert!(!app.stdout().contains("graceful shutdown"));
    while reader.try_read(&mut [0; 4096]).is_ok() {}
    app.ends().await;
    assert!(app.output().await.stdout.contains("graceful shutdown"));
}

#[test]
fn each_page_shows_the_program_that_is_tested() {
    let read = |file| fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
    for (page, program) in [
        ("docs/fastapi.md", "examples/fastapi/app.py"),
        ("docs/sidecar.md", "examples/fastapi/Dockerfile"),
        ("docs/express.md", "examples/express/app.cjs"),
        ("docs/spring.md", "examples/spring/src/main/java/shop/Shop.java"),
    ] {
        assert!(read(page).contains(&read(program)), "copy {program} into {page}");
    }
    let orders = read("examples/spring/src/main/java/shop/Orders.java");
    let excerpt = &orders[orders.find("@Component").unwrap()..orders.find("private void").unwrap()];
    assert!(read("docs/spring.md").contains(excerpt), "{excerpt}");
}
