//! `leasewarden checkpoint`, with the real program and real followers.

mod advice;
mod letters;

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use leasewarden::change_stream::Decision;
use leasewarden_harness::{
    Mongo, Namespace, Output, Process, Release, Signal, built, command, eventually, leasewarden, output,
    resend_after_standstill, within,
};
use mongodb::{bson::doc, options::ChangeStreamOptions};
use serde_json::{Value, json};
use tokio::{
    join,
    net::TcpSocket,
    select,
    sync::{Notify, mpsc},
};

use crate::shop::{STREAM, Shop, replica_set, with_open_transaction};

/// A server that ignores `maxTimeMS`. A change has 2 s, so after a stall the command could only say that it may have been written.
async fn replica_set_without_time_limits(arguments: &[&str]) -> Mongo {
    let mongo = replica_set(arguments).await;
    let ignore = doc! { "configureFailPoint": "maxTimeNeverTimeOut", "mode": "alwaysOn" };
    mongo.members[0].run_command(ignore).await.unwrap();
    mongo
}

fn checkpoint(shop: &Shop, options: &[&str]) -> Command {
    let mut command = leasewarden(&["checkpoint", STREAM]);
    command.args(options).env("MONGODB_URL", &shop.url);
    command
}

async fn run(shop: &Shop, options: &[&str]) -> Output {
    output(&mut checkpoint(shop, options)).await
}

async fn shown(shop: &Shop) -> Value {
    run(shop, &["-ojson"]).await.json()
}

/// Starts a change on a terminal, which `script` makes, and waits for its question.
async fn ask(shop: &Shop, option: &str) -> Process {
    let line = format!(r#""$LEASEWARDEN" checkpoint {STREAM} {option}"#);
    let mut script = command("script");
    script.args(["--quiet", "--return", "--flush", "--command", &line, "/dev/null"]);
    script
        .env("LEASEWARDEN", built("leasewarden"))
        .env("MONGODB_URL", &shop.url);
    let terminal = Process::start(script.stdin(Stdio::piped()));
    eventually("it asks", async || terminal.stdout().contains("[y/N]")).await;
    terminal
}

#[tokio::test]
async fn checkpoint_shows_and_changes_a_position_in_mongodb() {
    let mongo = replica_set_without_time_limits(&[]).await;
    let shop = async |name| Shop::new(&mongo, name).await;
    join!(
        async {
            it_shows_each_field_safely(shop("shown").await).await;
            it_finds_the_database_or_says_what_is_wrong(shop("found").await).await;
            it_writes_only_after_a_yes_and_if_the_position_has_not_moved(shop("asked").await).await;
            a_follower_that_retries_for_ever_goes_on_after_a_skip(shop("retries").await).await;
        },
        async {
            // Only the time limit shows that a write is blocked.
            let limited = replica_set(&[]).await;
            an_open_transaction_does_not_block_a_change(Shop::new(&limited, "hangs").await).await;
            a_follower_may_move_during_the_question(shop("moves").await).await;
            letters::it_counts_dead_letters_and_shows_their_replay(
                shop("letters").await,
                shop("apart").await,
            )
            .await;
        },
        async {
            a_checkpoint_on_a_single_server_takes_the_position_from_the_source(shop("source").await).await;
            an_unreachable_server_is_named_without_the_password().await;
        },
    );
}

async fn it_shows_each_field_safely(shop: Shop) {
    let begun = jiff::Timestamp::now();
    shop.backlog([0]).await;
    let stored = shop.checkpoint(doc! {}).await;
    let healthy = shown(&shop).await;
    assert_eq!(
        healthy["position"]["resumeToken"],
        json!(stored.get("resumeToken"))
    );
    assert_eq!(healthy["token"], json!(stored.get("token")));
    assert_eq!(
        json!([healthy["foreign"], healthy["rebuild"], healthy["lastError"]]),
        json!([false, null, null])
    );
    let time = |value: &Value| {
        value
            .as_str()
            .unwrap()
            .parse::<jiff::Timestamp>()
            .unwrap()
            .as_second()
    };
    let (position, now) = (
        time(&healthy["position"]["time"]),
        jiff::Timestamp::now().as_second(),
    );
    // The time of a quiet server is that of its last write.
    assert!((begun.as_second() - 60..=now).contains(&position), "{healthy}");
    assert!(
        (begun.as_second()..=now).contains(&time(&healthy["savedAt"])),
        "{healthy}"
    );
    assert!(
        healthy["position"]["ageSeconds"].as_i64().unwrap() <= now - position,
        "{healthy}"
    );
    run(&shop, &["--skip", "--yes"])
        .await
        .assert(1, "no follower has recorded an error");

    let text = "red \u{1b}[31m\nBlocks: \u{202e}no";
    let error = doc! { "message": text, "event": text, "after": stored.get("resumeToken") };
    shop.edit_checkpoint(doc! { "$set": { "lastError": error, "rebuild": {} } })
        .await;
    let printed = run(&shop, &[]).await.success();
    for line in [
        "Rebuild:      pending",
        r"Last error:   red \u001b[31m\u000aBlocks: \u202eno",
        r"  Event:      red \u001b",
        "  Blocks:     yes",
    ] {
        assert!(printed.lines().any(|found| found.starts_with(line)), "{printed}");
    }
    let printed = run(&shop, &["-ojson"]).await;
    assert!(printed.stdout.is_ascii(), "{printed}");
    assert_eq!(printed.json()["lastError"]["message"], text);
    run(&shop, &["--skip", "--yes"])
        .await
        .assert(1, "no event has caused the last error");

    // A checkpoint that somebody has damaged can be shown and repaired.
    let damage = doc! { "resumeToken": { "_data": "é" }, "time": "x", "lastError": 1 };
    shop.edit_checkpoint(doc! { "$set": damage }).await;
    run(&shop, &["--from-now", "--yes"])
        .await
        .assert(0, "the pending rebuild will be cancelled");
    let begun = doc! { "rebuild": { "resumeToken": stored.get("resumeToken") } };
    shop.edit_checkpoint(doc! { "$set": begun }).await;
    run(&shop, &["--from-now", "--yes"])
        .await
        .assert(0, "its results may be incomplete");
    shop.insert([1]).await;
    shop.follow(shop.orders()).await.handles([1]).await;
}

async fn it_finds_the_database_or_says_what_is_wrong(shop: Shop) {
    run(&shop, &[]).await.assert(1, "It has none at all");
    shop.backlog([0]).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{}\r\n", shop.url)).unwrap();
    let in_file = format!("@{}", file.path().display());
    let server = shop.url.trim_end_matches("/found");
    let with_password = shop.url.replace("//", "//kim:secret@");
    let with_options = format!("{}?readPreference=secondary&w=0&timeoutMS=1", shop.url);
    let not_encoded = shop.url.replace("//", "//kim:secret?secret@");
    for (arguments, code, text) in [
        (&[STREAM, "--store", &shop.url][..], 0, "Position:"),
        (
            &[STREAM, "--mongodb", &in_file, "--store", "local"],
            0,
            "Position:",
        ),
        (&[STREAM, "--mongodb", &with_options], 0, "Position:"),
        (&[STREAM], 2, "set MONGODB_URL"),
        (&[STREAM, "--store", "local"], 2, "set MONGODB_URL"),
        (&[STREAM, "--mongodb", server], 2, "the URL names no database"),
        (
            &["orders", "--mongodb", &shop.url],
            1,
            "These streams have one: audit",
        ),
        (&[STREAM, "--mongodb", &with_password], 1, "refuses the login"),
        (&[STREAM, "--mongodb", &not_encoded], 2, "the URL is invalid"),
        (&[STREAM, "--skip", "--from-now"], 2, "cannot be used with"),
    ] {
        let printed = output(leasewarden(&["checkpoint"]).args(arguments)).await;
        assert!(
            !printed.stdout.contains("secret") && !printed.stderr.contains("secret"),
            "{printed}"
        );
        printed.assert(code, text);
    }
    let help = output(checkpoint(&shop, &["--help"]).env("MONGODB_URL", with_password)).await;
    assert!(!help.success().contains("secret"));
}

async fn an_unreachable_server_is_named_without_the_password() {
    // The port is ours, and nothing listens on it.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let url = format!("mongodb://kim:secret@{address}/shop");
    let printed = output(leasewarden(&["checkpoint", STREAM]).env("MONGODB_URL", url)).await;
    assert!(!printed.stderr.contains("secret"), "{printed}");
    printed.assert(1, &format!("cannot connect to MongoDB: {address}"));
}

async fn it_writes_only_after_a_yes_and_if_the_position_has_not_moved(shop: Shop) {
    shop.backlog([0]).await;
    let before = shop.checkpoint(doc! {}).await;
    let printed = run(&shop, &["--from-now"]).await;
    assert!(printed.stderr.contains("will never be handled"), "{printed}");
    printed.assert(1, "add --yes");
    let mut terminal = ask(&shop, "--from-now").await;
    terminal.write("\n");
    terminal.output().await.assert(1, "you did not confirm it");
    assert_eq!(shop.checkpoint(doc! {}).await, before);

    let mut terminal = ask(&shop, "--from-now").await;
    let mut running = shop.follow(shop.orders()).await;
    running.handles([0]).await;
    running.stop().await;
    let moved = shop.checkpoint(doc! {}).await;
    terminal.write("y\n");
    terminal
        .output()
        .await
        .assert(1, "the position has moved since it was shown");
    assert_eq!(shop.checkpoint(doc! {}).await, moved);

    // An event that comes during the question is not lost.
    shop.insert([1]).await;
    let mut terminal = ask(&shop, "--from-now").await;
    shop.insert([2]).await;
    terminal.write("y\n");
    terminal.output().await.assert(0, "audit goes on from now");
    shop.follow(shop.orders()).await.handles([2]).await;
}

async fn a_follower_may_move_during_the_question(shop: Shop) {
    shop.follow(shop.orders()).await.stop().await;
    let follower = shop
        .orders()
        .options(ChangeStreamOptions::builder().batch_size(1).build());
    let position = async || {
        let stored = shop.checkpoint(doc! {}).await;
        stored
            .get_document("resumeToken")
            .unwrap()
            .get_str("_data")
            .unwrap()
            .to_owned()
    };
    for (id, option, is_behind) in [
        (0, "--from-now", true),
        (2, "--from-now", false),
        (3, "--keep-position", false),
        (4, "--rebuild", false),
    ] {
        let (leadership, turn) = (shop.lead().await, Notify::new());
        let following = follower.run_batches(&leadership, async |_| {
            turn.notified().await;
            Ok(())
        });
        let changing = async {
            shop.checkpoint(doc! { "token": leadership.token().unwrap().get() })
                .await;
            if is_behind {
                shop.insert([id, id + 1]).await;
            }
            let (mut terminal, shown) = (ask(&shop, option).await, position().await);
            if !is_behind {
                shop.insert([id]).await;
            }
            turn.notify_one();
            shop.checkpoint(doc! { "resumeToken._data": { "$gt": shown } })
                .await;
            let moved = position().await;
            terminal.write("y\n");
            terminal.output().await.success();
            // It drops the backlog, but never goes back to an event that was handled.
            let now = position().await;
            assert!(if is_behind { now > moved } else { now >= moved }, "{option}");
        };
        select! {
            ended = following => panic!("{ended:?}"),
            () = changing => {}
        }
    }
    assert!(shown(&shop).await["rebuild"].is_object());
}

async fn a_follower_that_retries_for_ever_goes_on_after_a_skip(shop: Shop) {
    shop.backlog(0..3).await;
    let (leadership, (sender, mut handled)) = (shop.lead().await, mpsc::unbounded_channel());
    let follower = shop
        .orders()
        .on_failure(async |_| Ok(Decision::Retry(Duration::from_millis(100))));
    let following = follower.run_each(&leadership, async |event| {
        match event.document_key.unwrap().get_i32("_id")? {
            1 => Err("no such customer".into()),
            id => Ok(sender.send(id)?),
        }
    });
    let skipping = async {
        shop.checkpoint(doc! { "lastError": { "$exists": true } }).await;
        let error = shown(&shop).await["lastError"].take();
        assert!(
            error["message"].as_str().unwrap().contains("no such customer"),
            "{error}"
        );
        assert_eq!(json!([error["blocks"], error["skippable"]]), json!([true, true]));
        let changed = run(&shop, &["--skip", "--yes", "-ojson"]).await.json();
        assert_eq!(changed["lastError"]["blocks"], false);
        for id in [0, 2] {
            assert_eq!(within("an event", handled.recv()).await, Some(id));
        }
        // A script that runs twice loses no second event.
        run(&shop, &["--skip", "--yes"])
            .await
            .assert(1, "the stream has gone on");
    };
    select! {
        ended = following => panic!("{ended:?}"),
        () = skipping => {}
    }
}

async fn an_open_transaction_does_not_block_a_change(shop: Shop) {
    shop.backlog([0]).await;
    with_open_transaction(&shop, async {
        // The blocked write takes 2 s of the 5 s that a request has.
        let change = async || run(&shop, &["--from-now", "--yes"]).await;
        let is_timeout = |printed: &Output| printed.stderr.contains("may have been written");
        resend_after_standstill(change, is_timeout).await.success();
    })
    .await;
    shop.insert([1]).await;
    shop.follow(shop.orders()).await.handles([1]).await;
    assert!(shop.audited().await.is_empty());
}

async fn a_checkpoint_on_a_single_server_takes_the_position_from_the_source(shop: Shop) {
    let single = Mongo::start_with(&[]).await;
    let elsewhere = Shop::new(&single, "elsewhere").await;
    let follower = shop.orders().checkpoint_in(&elsewhere.database);
    elsewhere.follow(follower.clone()).await.stop().await;
    shop.insert([0]).await;
    run(&elsewhere, &["--from-now", "--yes"])
        .await
        .assert(1, "--source");
    run(&elsewhere, &["--from-now", "--yes", "--source", &shop.url])
        .await
        .success();
    shop.insert([1]).await;
    elsewhere.follow(follower).await.handles([1]).await;
}

mod previous_release {
    use super::*;

    mod kubernetes {
        use super::*;

        #[tokio::test]
        async fn on_leases_a_follower_of_the_previous_release_is_fenced_too_in_mongodb() {
            let mongo = replica_set(&[]).await;
            let shop = Shop::new(&mongo, "released").await;
            let mut ns = Namespace::new("fenced").await;
            ns.put_into_kubeconfig();
            let mut follower = command(Release::previous().follower());
            let follower = Process::start(ns.configure(&mut follower).env("MONGODB_URL", &shop.url));
            shop.checkpoint(doc! {}).await;
            shop.insert([0]).await;
            eventually("it handles an order", async || shop.audited().await == [0]).await;

            // It wakes up with its lock, and with a cursor that has the next order.
            follower.signal(Signal::STOP);
            shop.insert([1]).await;
            run(&shop, &["--from-now", "--yes"]).await.success();
            shop.insert([2]).await;
            follower.signal(Signal::CONT);
            eventually("it goes on", async || shop.audited().await.contains(&2)).await;
            assert_eq!(shop.audited().await, [0, 2]);
        }
    }
}
