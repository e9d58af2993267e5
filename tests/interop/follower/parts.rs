//! The programs of `docs/change-stream-parts.md` and of the followers' guides, in both languages on the same checkpoints: one stream,
//! four parts, six parts, and one under a new name.

use std::{cell::Cell, env, fs, time::Duration};

use fastrand::Rng;
use leasewarden_harness::{
    Mongo, Process, Signal, built, command, eventually_within, leasewarden, output_within,
};
use mongodb::bson::doc;
use tempfile::NamedTempFile;
use tokio::time::sleep;

use super::{
    replicas::python,
    scenarios::Language::{self, Python, Rust},
    shop::{PATIENCE, Shop, replica_set},
};

/// The number of parts, and that before. `None` is the stream of the first guide.
type Layout = (Option<u32>, Option<u32>);

const LAYOUTS: [Layout; 4] = [
    (None, None),
    (Some(4), None),
    (Some(6), Some(4)),
    (Some(1), Some(6)),
];

fn streams((parts, _): Layout) -> Vec<String> {
    match parts {
        Some(parts) => Vec::from_iter((0..parts).map(|part| format!("orders-{part}-of-{parts}"))),
        None => vec!["changes".to_owned()],
    }
}

struct Scene {
    shop: Shop,
    serve: Process,
    /// All replicas append their output to this file.
    log: NamedTempFile,
    /// The orders have the ids below this number.
    written: Cell<i32>,
    _mongo: Mongo,
}

impl Scene {
    async fn new() -> Self {
        let mongo = replica_set(&[]).await;
        let shop = Shop::new(&mongo, "shop").await;
        let serve = [
            "serve",
            "--spread",
            "--listen=127.0.0.1:0",
            "--log-format=json",
            "--store",
            &shop.url,
        ];
        Self {
            serve: Process::start(&mut leasewarden(&serve)),
            shop,
            log: tempfile::Builder::new().append(true).tempfile().unwrap(),
            written: Cell::new(0),
            _mongo: mongo,
        }
    }

    /// Starts a replica, and waits until each of its streams has a position.
    async fn start(&self, language: Language, layout: Layout) -> Process {
        let name = if layout.0.is_some() { "parts" } else { "changes" };
        let mut program = match language {
            Rust => command(built(&format!("examples/{name}"))),
            Python => python(&format!("examples/{name}.py"), &self.serve.address().await),
        };
        let log = || self.log.as_file().try_clone().unwrap();
        program
            .envs(layout.0.map(|parts| ("PARTS", parts.to_string())))
            .env("OLD_STREAMS", streams((layout.1, None)).join(" "))
            .env("MONGODB_URL", &self.shop.url);
        let replica = Process::start_uncaptured(program.stdout(log()).stderr(log()));
        let (checkpoints, streams) = (self.shop.collection("_leasewarden_checkpoints"), streams(layout));
        let begun = doc! { "_id": { "$in": &streams }, "resumeToken": { "$exists": true } };
        eventually_within(PATIENCE, &begun, async || {
            checkpoints.count_documents(begun.clone()).await.unwrap() == streams.len() as u64
        })
        .await;
        replica
    }

    async fn write(&self, count: i32) {
        let first = self.written.replace(self.written.get() + count);
        self.shop.insert(first..first + count).await;
    }

    async fn leasewarden(&self, arguments: &[&str]) {
        let mut command = leasewarden(arguments);
        output_within(PATIENCE, command.args(["--store", &self.shop.url]))
            .await
            .success();
    }

    /// The orders of all events that were handled, sorted.
    fn handled(&self) -> Vec<i32> {
        let order = |line: &str| {
            let (_, key) = line.split_once("nsert {")?.1.split_once(':')?;
            key.split_once('}')?.0.trim().parse().ok()
        };
        let mut orders = Vec::from_iter(fs::read_to_string(&self.log).unwrap().lines().filter_map(order));
        orders.sort_unstable();
        orders
    }

    async fn catches_up(&self) {
        let written = self.written.get();
        eventually_within(PATIENCE, "each event is handled", async || {
            let handled = self.handled();
            let missing = (0..written)
                .filter(|order| handled.binary_search(order).is_err())
                .count();
            (missing == 0)
                .then_some(())
                .ok_or(format!("{missing} of {written} are missing"))
        })
        .await;
    }

    async fn handles_a_new_event(&self) {
        let first = self.written.get();
        eventually_within(PATIENCE, "a new event is handled", async || {
            self.handled().last() >= Some(&first)
        })
        .await;
    }
}

/// Each layout but the last leaves a backlog, in which one stream is further behind than the others.
async fn change_under_load(mut languages: [Language; 2], mut random: Rng) {
    let scene = Scene::new().await;
    let mut replica = scene.start(languages[0], LAYOUTS[0]).await;
    let is_done = Cell::new(false);
    let load = async {
        while !is_done.get() {
            scene.write(5).await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    let changes = async {
        for (&layout, &next) in LAYOUTS.iter().zip(&LAYOUTS[1..]) {
            let streams = streams(layout);
            sleep(Duration::from_millis(random.u64(..1500))).await;
            replica.kill();
            languages.reverse();
            replica = scene.start(languages[0], layout).await;
            scene.handles_a_new_event().await;

            let behind = random.choice(&streams).unwrap();
            scene
                .leasewarden(&["pause", behind, "--reason=test", "--timeout=4m"])
                .await;
            scene
                .write(if layout.0.is_none() {
                    10_000
                } else {
                    random.i32(100..2000)
                })
                .await;
            if streams.len() > 1 {
                scene.handles_a_new_event().await;
            }
            replica
                .ends_after(if random.bool() { Signal::KILL } else { Signal::TERM })
                .await;
            replica = scene.start(languages[0], next).await;
        }
        is_done.set(true);
    };
    tokio::join!(load, changes);
    scene.catches_up().await;
}

#[tokio::test]
async fn changing_the_parts_under_load_loses_no_event_of_mongodb() {
    let seed = env::var("LEASEWARDEN_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("LEASEWARDEN_TEST_SEED={seed}");
    let mut random = Rng::with_seed(seed);
    tokio::join!(
        change_under_load([Rust, Python], random.fork()),
        change_under_load([Python, Rust], random.fork()),
    );
}

#[tokio::test]
async fn changing_the_parts_without_writes_repeats_no_event_of_mongodb() {
    for languages in [[Rust, Python], [Python, Rust]] {
        let scene = Scene::new().await;
        for (layout, language) in LAYOUTS.into_iter().zip(languages.into_iter().cycle()) {
            let mut replica = scene.start(language, layout).await;
            scene.write(200).await;
            scene.catches_up().await;
            assert!(replica.ends_after(Signal::TERM).await.success());
        }
        assert_eq!(scene.handled(), Vec::from_iter(0..scene.written.get()));
    }
}
