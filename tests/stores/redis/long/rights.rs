//! A user lacks one of the documented rights. Each command then works, or names that right.

use futures_util::future::join_all;
use leasewarden_harness::{Process, Signal};

use crate::redis::{
    cluster,
    support::{address, documented, finish, send, start},
};
use crate::{Redis, eventually};

/// Gives a new user all documented rights but one. Returns its part of a URL.
pub(super) async fn user_without(server: &Redis, user: &str, right: &str) -> String {
    let rights: Vec<_> = rights().filter(|other| *other != right).collect();
    send(
        server,
        &format!("ACL SETUSER {user} on >secret {}", rights.join(" ")),
    )
    .await;
    format!("{user}:secret@{}", address(server))
}

fn rights() -> impl Iterator<Item = &'static str> {
    documented("ACL SETUSER locks").split(' ').skip(5)
}

fn names(text: &str, right: &str) -> bool {
    let name = right
        .strip_prefix('+')
        .map_or(right.to_owned(), |command| format!("'{command}'"));
    text.contains(&name) && text.contains("ACL SETUSER")
}

/// Whether the subcommand has succeeded. Otherwise, it must name the right.
async fn works(url: &str, arguments: &[&str], right: &str) -> bool {
    let (succeeded, output) = finish(url, arguments).await;
    assert!(
        succeeded || names(&output, right),
        "{right}, {arguments:?}: {output}"
    );
    succeeded
}

/// Whether `run` gets this far without naming the right.
async fn gets_to(run: &mut Process, right: &str, is_there: impl Fn(&mut Process) -> bool) -> bool {
    eventually((right, "works or is named"), async || {
        let (is_there, log) = (is_there(run), run.stderr());
        if is_there || names(&log, right) {
            Ok(!names(&log, right))
        } else {
            Err(log)
        }
    })
    .await
}

/// `all` is the URL of a user with all rights.
async fn all_works(url: &str, all: &str, stream: &str, right: &str) -> bool {
    let run = |url, stream: &str| start(url, &["run", stream, "--ttl=10m", "--", "sleep", "3600"]);
    let mut leader = run(url, stream);
    let mut all_works = gets_to(&mut leader, right, |run| {
        run.stderr().contains("this process leads")
    })
    .await;
    if all_works {
        all_works &= works(url, &["status", stream], right).await;
        leader.signal(Signal::TERM);
        all_works &= gets_to(&mut leader, right, |run| !run.is_running()).await;
        // A release that fails in silence would leave the lock held.
        let (is_held, output) = finish(all, &["status", stream]).await;
        assert!(!is_held || names(&leader.stderr(), right), "{right}: {output}");
    }
    drop(leader);

    let stream = &format!("{stream}-paused");
    let leader = run(all, stream);
    leader.logs("this process leads").await;
    all_works &= works(url, &["pause", stream, "--reason=test", "--timeout=50s"], right).await
        && works(url, &["resume", stream], right).await;
    all_works & works(url, &["status"], right).await
}

#[tokio::test]
async fn each_missing_right_is_named_or_not_needed() {
    let (server, [node]) = (Redis::start("").await, cluster().await);
    // A script that another user has loaded runs without `+eval`.
    let without_scripts = Redis::start("").await;
    let cases = rights().enumerate().map(async |(number, right)| {
        let (server, scheme, path) = match right {
            "+cluster|slots" => (&node, "redis+cluster", ""),
            "+eval" => (&without_scripts, "redis", ""),
            _ => (&server, "redis", "/1"),
        };
        let name = format!("case{number}");
        let [url, all] = [user_without(server, &name, right).await, address(server)]
            .map(|place| format!("{scheme}://{place}{path}"));
        all_works(&url, &all, &name, right).await.then_some(right)
    });
    let optional: Vec<_> = join_all(cases).await.into_iter().flatten().collect();
    // `shards` tests `+asking`, which only a moving slot needs.
    assert_eq!(
        optional.join(" "),
        "&fw:lock:* &__keyspace@*__:fw:lock:* +evalsha +hpexpireat +publish +psubscribe +asking"
    );
}

#[tokio::test]
async fn a_list_of_released_locks_names_the_missing_key() {
    let (server, right) = (Redis::start("").await, "~{fw:lock:*}:token");
    let [url, all] = [user_without(&server, "reader", right).await, address(&server)]
        .map(|place| format!("redis://{place}"));
    assert!(works(&all, &["run", "orders", "--", "true"], right).await);
    assert!(!works(&url, &["status"], right).await);
}
