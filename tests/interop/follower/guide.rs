//! The programs and the hook of `docs/change-streams-python.md`, put together as the guide says.

use std::{fs, path::PathBuf, process::Command};

use leasewarden_harness::{Mongo, Process, Release, Signal, Store, assert_announced, eventually, output};
use mongodb::bson::{DateTime, doc};
use tempfile::TempDir;

use super::{
    audits,
    replicas::python,
    shop::{STREAM, Shop, replica_set},
};

/// The folder with the docs and the examples: today's, or those of the previous release.
#[derive(Clone)]
struct Manual(PathBuf);

impl Manual {
    fn today() -> Self {
        Self(env!("CARGO_MANIFEST_DIR").into())
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap()
    }

    /// The guide's code that has this text.
    fn printed(&self, text: &str) -> String {
        let guide = self.read("docs/change-streams-python.md");
        let blocks = guide.split("```python\n").skip(1);
        let mut blocks = blocks.map(|rest| rest.split_once("```").unwrap().0);
        blocks.find(|block| block.contains(text)).expect(text).to_owned()
    }

    /// `follow.py`, with the guide's other way to create the follower that has this text.
    fn follow_with(&self, text: &str) -> String {
        let (program, line) = (self.printed("def handle"), "follower = Follower(shop, inserts)\n");
        assert!(program.contains(line));
        program.replace(line, &self.printed(text))
    }
}

/// A reader's folder, with a database and a `serve` of its own.
struct Desk {
    manual: Manual,
    shop: Shop,
    folder: TempDir,
    store: Store,
    serve: Process,
}

impl Desk {
    async fn new(manual: &Manual, mongo: &Mongo, name: &str) -> Self {
        let store = Store::file();
        Self {
            manual: manual.clone(),
            shop: Shop::new(mongo, name).await,
            folder: TempDir::new().unwrap(),
            serve: Process::start(&mut store.command(&[
                "serve",
                "--listen=127.0.0.1:0",
                "--log-format=json",
            ])),
            store,
        }
    }

    async fn save(&self, name: &str, code: &str) -> Command {
        let path = self.folder.path().join(name);
        fs::write(&path, code).unwrap();
        let mut command = python(path.to_str().unwrap(), &self.serve.address().await);
        command.env("MONGODB_URL", &self.shop.url);
        command
    }

    async fn follow(&self, code: &str) -> Process {
        let process = Process::start(&mut self.save("follow.py", code).await);
        self.shop.checkpoint(doc! {}).await;
        process
    }
}

#[tokio::test]
async fn the_first_python_program_resumes_after_a_handover_in_mongodb() {
    let mongo = replica_set(&[]).await;
    the_first_program_resumes(Desk::new(&Manual::today(), &mongo, "shop").await).await;
}

/// `parts.rs` has the cases for today's program.
async fn the_parts_share_the_events(desk: Desk) {
    let mut program = desk
        .save("parts.py", &desk.manual.read("examples/parts.py"))
        .await;
    assert_announced("**A new stream fails if none of the streams in `continues` has a checkpoint**");
    let mut replica = Process::start(program.env("PARTS", "2").env("OLD_STREAMS", ""));
    for part in 0..2 {
        replica
            .logs(&format!("orders-{part}-of-2 had no checkpoint"))
            .await;
    }
    desk.shop.insert(0..10).await;
    for order in 0..10 {
        replica.logs(&format!("insert {{'_id': {order}}}")).await;
    }
    assert!(replica.ends_after(Signal::TERM).await.success());
}

async fn the_first_program_resumes(desk: Desk) {
    let code = desk
        .manual
        .printed("def show")
        .replace("restart=True", "ttl=3600, restart=True");
    let mut program = desk.save("changes.py", &code).await;
    let mut first = Process::start(&mut program);
    first.logs("changes had no checkpoint").await;
    desk.shop.insert([1]).await;
    assert_eq!(first.line().await, "insert {'_id': 1}");
    assert!(first.ends_after(Signal::INT).await.success());

    // The order arrives while nobody follows, so only the checkpoint can lead to it.
    desk.shop.insert([2]).await;
    let mut second = Process::start(&mut program);
    second.logs("changes resumes").await;
    assert_eq!(second.line().await, "insert {'_id': 2}");
    let orders = desk.shop.collection("orders");
    let update = orders.update_one(doc! { "_id": 2 }, doc! { "$set": { "paid": true } });
    update.await.unwrap();
    assert_eq!(second.line().await, "update {'_id': 2, 'paid': True}");
}

pub(super) async fn its_programs_work_as_printed(mongo: &Mongo) {
    let desk = async |name| Desk::new(&Manual::today(), mongo, name).await;
    tokio::join!(
        async {
            the_hook_outwaits_each_timeout_and_retries_other_errors(desk("hook").await).await;
            a_rebuild_backs_off_and_gets_past_bad_orders(desk("mirror").await).await;
        },
        async {
            dead_letters_are_replayed(desk("letters").await).await;
            an_exit_is_no_failure_of_the_event(desk("exit").await).await;
        },
    );
}

async fn the_hook_outwaits_each_timeout_and_retries_other_errors(desk: Desk) {
    let cases = r#"
from dataclasses import replace
from pymongo import errors

first = Failure(ValueError(), 1, None, {}, None, True, "audit")
conflict = errors.OperationFailure("write conflict", 112)
assert all(isinstance(on_failure(replace(first, error=conflict, attempt=n)), Retry) for n in range(1, 5))
for kind in "NetworkTimeout", "ServerSelectionTimeoutError", "ExecutionTimeout", "WTimeoutError", "NotPrimaryError":
    assert on_failure(replace(first, error=getattr(errors, kind)("no"), attempt=99)) == Retry(30), kind
"#;
    let line = "follower = Follower(shop, inserts, dead_letters=letters)\n";
    let code = desk
        .manual
        .follow_with(line)
        .replace(line, &desk.manual.printed("def on_failure"));
    let strict = doc! { "create": "audit", "validator": { "inserted._id": { "$gte": 0 } } };
    desk.shop.database.run_command(strict).await.unwrap();
    let _follower = desk.follow(&code).await;
    output(
        &mut desk
            .save("cases.py", &format!("from follow import *{cases}"))
            .await,
    )
    .await
    .success();
    desk.shop.insert([-1, 0]).await;
    audits(&desk.shop, 1).await;
    let letters = desk.shop.collection("_leasewarden_dead_letters");
    let letter = doc! { "documentKey._id": -1, "attempts": 5 };
    assert_eq!(letters.count_documents(letter).await.unwrap(), 1);
}

async fn dead_letters_are_replayed(desk: Desk) {
    let refuse_below = async |id: i32| {
        let rule = doc! { "collMod": "audit", "validator": { "inserted._id": { "$gte": id } } };
        desk.shop.database.run_command(rule).await.unwrap();
    };
    desk.shop.database.create_collection("audit").await.unwrap();
    refuse_below(2).await;
    let _follower = desk
        .follow(&desk.manual.follow_with("dead_letters=letters"))
        .await;
    desk.shop.insert(0..3).await;
    eventually("it goes on", async || desk.shop.audited().await == [2]).await;

    refuse_below(1).await;
    let replay = output(
        &mut desk
            .save("replay.py", &desk.manual.printed("from follow import"))
            .await,
    )
    .await;
    replay.assert(0, "dead letters left: 1");

    refuse_below(0).await;
    let arguments = ["checkpoint", STREAM, "-ojson", "--mongodb", &desk.shop.url];
    let shown = output(&mut desk.store.command(&arguments)).await.json();
    let call = shown["deadLetters"]["replay"]["python"].as_str().unwrap();
    let code = format!("from follow import *\nclient = shop.client\nassert {call} == 0");
    output(&mut desk.save("advice.py", &code).await).await.success();
    assert_eq!(desk.shop.audited().await, [2, 1, 0]);
}

async fn an_exit_is_no_failure_of_the_event(desk: Desk) {
    let code = desk
        .manual
        .follow_with("dead_letters=letters")
        .replace("with timeout(30):", "if __import__('sys').exit(3):");
    let mut follower = desk.follow(&code).await;
    desk.shop.insert([0]).await;
    assert_eq!(follower.code().await, Some(3));
    assert_eq!(desk.shop.checkpoint(doc! {}).await.get("lastError"), None);
}

async fn a_rebuild_backs_off_and_gets_past_bad_orders(desk: Desk) {
    let code = &desk.manual.read("examples/mirror.py");
    let (shop, far) = (&desk.shop, DateTime::from_millis(253_402_300_800_000));
    let orders = [doc! { "_id": 0 }, doc! { "_id": 1, "due": far }];
    shop.collection("orders").insert_many(orders).await.unwrap();
    // Nobody can write to a view.
    let view = doc! { "create": "copies", "viewOn": "orders" };
    shop.database.run_command(view).await.unwrap();
    let mirror = Process::start(&mut desk.save("mirror.py", code).await);
    eventually("the third pause is longer than 2 s", async || {
        let log = mirror.stderr();
        let pause = log.split("Competing again in ").nth(3)?.split_once(' ')?.0;
        assert!(pause.parse::<f64>().unwrap() >= 2.0, "{log}");
        Some(())
    })
    .await;
    drop(mirror);

    shop.collection("copies").drop().await.unwrap();
    let strict = doc! { "create": "copies", "validator": { "_id": { "$ne": 0 } } };
    shop.database.run_command(strict).await.unwrap();
    let mirror = Process::start(&mut desk.save("mirror.py", code).await);
    let has_copied = async |ids: &[i32]| {
        eventually(("it has copied", ids), async || {
            let found = shop.collection("copies").distinct("_id", doc! {}).await.unwrap();
            found
                .iter()
                .map(|id| id.as_i32().unwrap())
                .eq(ids.iter().copied())
        })
        .await;
    };
    has_copied(&[1]).await;
    assert!(mirror.stdout().contains("left out 0"));
    shop.insert([2]).await;
    shop.collection("orders")
        .delete_one(doc! { "_id": 1 })
        .await
        .unwrap();
    has_copied(&[2]).await;
}

mod previous_release {
    use super::*;

    #[tokio::test]
    async fn the_python_programs_of_the_previous_release_work_on_mongodb() {
        let (mongo, manual) = (replica_set(&[]).await, Manual(Release::previous().source()));
        let desk = async |name| Desk::new(&manual, &mongo, name).await;
        tokio::join!(
            async {
                the_first_program_resumes(desk("shop").await).await;
                a_rebuild_backs_off_and_gets_past_bad_orders(desk("mirror").await).await;
            },
            async {
                dead_letters_are_replayed(desk("letters").await).await;
                the_hook_outwaits_each_timeout_and_retries_other_errors(desk("hook").await).await;
                the_parts_share_the_events(desk("parts").await).await;
            },
        );
    }
}
