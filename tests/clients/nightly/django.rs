//! `examples/django` with the commands of `docs/django.md`, on PostgreSQL and with Redis as the broker.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    rc::Rc,
};

use leasewarden_harness::{
    Pid, Postgres, Redis, Release, Signal, Store, command, eventually_within, free_port, http, output_within,
};
use rustix::process::{getpgid, kill_process};

use super::group::{Group, LIMIT};
use crate::{
    client::{read, recipe},
    server::Server,
};

const GUIDE: &str = include_str!("../../../docs/django.md");
const MIGRATE: &str = "leasewarden run shop-schema --ttl=60s -- python manage.py migrate";
const BEAT: &str = "leasewarden run beat --restart -- celery -A shop beat --loglevel INFO";

/// Each beat reads the time of day from a file when it starts, so no run depends on the speed of the machine.
const HOURLY: &str = "
import datetime, pathlib, time_machine
from celery.schedules import crontab
from shop.settings import *

pathlib.Path('../pid').write_text(str(os.getpid()))
time_machine.travel(datetime.datetime.fromisoformat(f'2030-01-01T{pathlib.Path(\"../clock\").read_text()}+00:00')).start()
CELERY_BEAT_SCHEDULE = {
    'interval': {'task': 'shop.tasks.send_report', 'schedule': 3600},
    'crontab': {'task': 'shop.tasks.send_report', 'schedule': crontab(minute=0)},
}
";

/// Saves the task as its form in Django's admin does.
const TOGGLE_CRONTAB: &str = "
from django_celery_beat.models import PeriodicTask
task = PeriodicTask.objects.get(name='crontab')
task.enabled = not task.enabled
task.save()
";

struct Shop {
    guide: String,
    project: PathBuf,
    database: Postgres,
    broker: Redis,
    store: Rc<Store>,
    server: Server,
}

impl Shop {
    async fn new(release: Option<&Release>) -> Self {
        let store = Rc::new(Store::kubernetes().await);
        Self {
            guide: read("docs/django.md", release),
            project: recipe("django", release),
            database: Postgres::start(),
            broker: Redis::start("").await,
            server: Server::sharing(store.clone()),
            store,
        }
    }

    fn command(&self, line: &str) -> Command {
        assert!(self.guide.contains(line), "the guide lacks: {line}");
        let words = line.split(' ').flat_map(|word| match word {
            "python" => vec!["python3"],
            "celery" | "gunicorn" => vec!["python3", "-m", word],
            "--restart" => vec![word, "--ttl=1h"],
            _ => vec![word],
        });
        let words: Vec<_> = words.collect();
        let mut program = match words[0] {
            "leasewarden" => self.store.command(&[]),
            name => command(name),
        };
        let modules = [
            &self.project,
            &self.project.join("libraries"),
            self.store.folder(),
        ];
        program
            .args(&words[1..])
            .current_dir(&self.project)
            .env("PYTHONPATH", std::env::join_paths(modules).unwrap())
            // gunicorn puts its control socket there.
            .env("XDG_RUNTIME_DIR", self.store.folder())
            .env("PGHOST", self.database.folder())
            .envs([("PGUSER", "test"), ("PGDATABASE", "postgres")])
            .env(
                "CELERY_BROKER_URL",
                format!("redis://127.0.0.1:{}", self.broker.port),
            )
            .env("LEASEWARDEN_URL", &self.server.url);
        program
    }

    async fn run(&self, line: &str) {
        output_within(LIMIT, &mut self.command(line)).await.success();
    }
}

with_both_manuals!(
    beat_sends_each_run_once_after_transfers_and_a_kill_with_postgresql_and_redis,
    prefork_workers_run_one_task_at_a_time_with_postgresql_and_redis,
    gunicorn_hands_over_after_a_kill_a_reload_and_a_stop_with_postgresql_and_redis,
);

#[tokio::test]
async fn three_replicas_migrate_once_with_postgresql_and_redis() {
    let shop = Shop::new(None).await;
    let mut replicas = [(); 3].map(|()| Group::start(&mut shop.command(MIGRATE)));
    for replica in &mut replicas {
        assert!(replica.parent.ends().await.success());
    }
    let log: String = replicas.iter().map(Group::log).collect();
    assert_eq!(log.matches("Applying django_celery_beat.0001").count(), 1);
    assert_eq!(log.matches("No migrations to apply").count(), 2);
}

/// Happens just before a beat starts.
#[derive(PartialEq)]
enum Event {
    Kill,
    DisableCrontab,
    EnableCrontab,
}

/// Two replicas lead in turn, from each of these times on. Returns how many of the two hourly tasks each leader has sent.
async fn sent_by_each_beat(
    release: Option<&Release>,
    options: &[&str],
    times: &[&str],
    events: &[(&str, Event)],
) -> Vec<usize> {
    let shop = Shop::new(release).await;
    shop.run(MIGRATE).await;
    let file = |name| shop.store.folder().join(name);
    fs::write(file("hourly.py"), HOURLY).unwrap();
    let start = |name| {
        fs::create_dir(file(name)).unwrap();
        let mut beat = shop.command(BEAT);
        beat.arg("--loglevel=DEBUG").args(options).current_dir(file(name));
        Group::start(beat.env("DJANGO_SETTINGS_MODULE", "hourly"))
    };
    let (mut replicas, mut sent) = (Vec::new(), Vec::new());
    for (turn, &time) in times.iter().enumerate() {
        fs::write(file("clock"), time).unwrap();
        let happens = |event| events.contains(&(time, event));
        if happens(Event::DisableCrontab) || happens(Event::EnableCrontab) {
            let mut django = shop.command("python");
            django
                .args(["-m", "django", "shell", "--settings=hourly", "-c", TOGGLE_CRONTAB])
                .current_dir(file("first"));
            output_within(LIMIT, &mut django).await.success();
        }
        if turn == 0 {
            replicas.push(start("first"));
            replicas[0].parent.logs("this process leads").await;
            replicas.push(start("second"));
            replicas[1].parent.logs("standing by").await;
        } else if happens(Event::Kill) {
            let beat = fs::read_to_string(file("pid")).unwrap();
            kill_process(pid(&beat), Signal::KILL).unwrap();
        } else {
            shop.run("leasewarden transfer beat").await;
        }
        let log = || {
            let all = replicas[turn % 2].log();
            all.split("beat: Starting")
                .nth(turn / 2 + 1)
                .unwrap_or_default()
                .to_owned()
        };
        eventually_within(LIMIT, ("beat has nothing more to send at", time), async || {
            log().contains("beat: Waking up in")
        })
        .await;
        sent.push(log().matches("shop.tasks.send_report sent.").count());
    }
    sent
}

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.parse().unwrap()).unwrap()
}

#[tokio::test]
async fn schedule_files_miss_and_repeat_runs_with_postgresql_and_redis() {
    let files = ["--scheduler=celery.beat:PersistentScheduler"];
    let sent = sent_by_each_beat(None, &files, &["10:10", "11:20", "12:30", "12:40"], &[]).await;
    // The runs of 11 o'clock are missing, and those of 12 are sent twice.
    assert_eq!(sent, [0, 0, 2, 2]);
}

async fn beat_sends_each_run_once_after_transfers_and_a_kill_with_postgresql_and_redis(
    release: Option<&Release>,
) {
    let times = ["10:10", "11:20", "12:30", "12:40", "13:40", "13:45"];
    assert_eq!(
        sent_by_each_beat(release, &[], &times, &[("13:45", Event::Kill)]).await,
        [0, 2, 2, 0, 2, 0]
    );
}

#[tokio::test]
async fn a_task_that_is_enabled_again_waits_for_its_next_time_with_postgresql_and_redis() {
    let events = [("10:20", Event::DisableCrontab), ("11:20", Event::EnableCrontab)];
    let sent = sent_by_each_beat(None, &[], &["10:10", "10:20", "11:20", "12:30"], &events).await;
    // The crontab task was disabled at 11 o'clock, so only the interval is due at 11:20.
    assert_eq!(sent, [0, 0, 1, 2]);
}

async fn prefork_workers_run_one_task_at_a_time_with_postgresql_and_redis(release: Option<&Release>) {
    let shop = Shop::new(release).await;
    let _sidecar = shop.server.start().await;
    // The tasks are queued first, so that both processes get one at once.
    for _ in 0..3 {
        shop.run("celery -A shop call shop.tasks.send_report").await;
    }
    let mut worker = Group::start(
        shop.command("celery -A shop worker --concurrency 2")
            .arg("--loglevel=INFO"),
    );
    eventually_within(LIMIT, "each task succeeds", async || {
        worker.log().matches("succeeded in").count() == 3
    })
    .await;
    assert!(worker.parent.ends_after(Signal::TERM).await.success());
    let log = worker.log();
    let steps = log.split("] report ").skip(1);
    let steps: Vec<_> = steps.filter_map(|rest| rest.split_whitespace().next()).collect();
    assert_eq!(steps, ["begins", "ends"].repeat(3));
}

/// Waits until a worker prints a token above `previous`. Returns that token and the worker.
async fn next_leader(replicas: &[Group], previous: u64) -> (u64, Pid) {
    eventually_within(LIMIT, ("a worker leads after token", previous), async || {
        let log: String = replicas.iter().map(|replica| replica.parent.stdout()).collect();
        let terms = log
            .lines()
            .filter_map(|line| line.strip_prefix("token ")?.split_once(" process "));
        terms
            .map(|(token, process)| (token.parse::<u64>().unwrap(), pid(process)))
            .max_by_key(|(token, _)| *token)
            .filter(|(token, _)| *token > previous)
    })
    .await
}

async fn gunicorn_hands_over_after_a_kill_a_reload_and_a_stop_with_postgresql_and_redis(
    release: Option<&Release>,
) {
    let shop = Shop::new(release).await;
    let _sidecar = shop.server.start().await;
    let mut replicas = Vec::new();
    for options in [None, Some("--preload")] {
        let address = format!("127.0.0.1:{}", free_port());
        let mut gunicorn = shop.command("gunicorn shop.wsgi --workers 3");
        // Without these timeouts, gunicorn would kill a worker whose thread does not stop, and the test would pass.
        gunicorn.args(["--timeout=3600", "--graceful-timeout=3600", "--bind", &address]);
        replicas.push(Group::start(gunicorn.args(options)));
        eventually_within(LIMIT, "gunicorn answers", async || {
            let reply = http::Request::new("GET", &format!("http://{address}/"))
                .try_send()
                .await;
            reply.is_ok_and(|reply| reply.status == 200)
        })
        .await;
    }
    let (token, worker) = next_leader(&replicas, 0).await;
    kill_process(worker, Signal::KILL).unwrap();
    let (token, worker) = next_leader(&replicas, token).await;
    kill_process(getpgid(Some(worker)).unwrap(), Signal::HUP).unwrap();
    let (mut token, mut worker) = next_leader(&replicas, token).await;

    while !replicas.is_empty() {
        let leader = replicas.iter().position(|replica| replica.has(worker));
        // A worker from before the reload may have led for a moment, and have ended since.
        if let Some(leader) = leader {
            let mut stopped = replicas.remove(leader);
            assert!(stopped.parent.ends_after(Signal::TERM).await.success());
            assert!(!stopped.log().contains("Traceback"));
        }
        if !replicas.is_empty() {
            (token, worker) = next_leader(&replicas, token).await;
        }
    }
    shop.server.releases().await;
}

#[test]
fn the_guide_shows_the_code_that_is_tested() {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/django");
    let files = [
        "shop/tasks.py",
        "shop/settings.py",
        "shop/celery.py",
        "gunicorn.conf.py",
    ];
    let blocks: Vec<_> = GUIDE.split("```python\n").skip(1).collect();
    assert_eq!(blocks.len(), files.len());
    for (file, block) in files.iter().zip(blocks) {
        let code = fs::read_to_string(project.join(file)).unwrap();
        assert!(
            code.ends_with(block.split_once("```").unwrap().0),
            "copy {file} into the guide"
        );
    }
}
