//! One slot or one shard of a cluster fails, while the rest works.

use leasewarden::{LockError, LockService};
use leasewarden_harness::Signal;

use crate::redis::{
    cluster,
    long::rights::user_without,
    support::{acquire, address, long, open, release, send, start},
};
use crate::{Redis, instance, orders};

const NOTES: &str = "{fw:lock:}:token";

/// The slot of a key, its master, and the other one.
async fn place<'a>(masters: &'a [Redis; 2], key: &str) -> (usize, &'a Redis, &'a Redis) {
    let slot: usize = masters[0].ask(&["CLUSTER", "KEYSLOT", key]).await;
    (slot, &masters[slot / 8192], &masters[1 - slot / 8192])
}

async fn set_slot(server: &Redis, slot: usize, state: &str, other: &Redis) {
    let id: String = other.ask(&["CLUSTER", "MYID"]).await;
    send(server, &format!("CLUSTER SETSLOT {slot} {state} {id}")).await;
}

async fn pause_names(url: &str, stream: &str, causes: &[&str]) {
    let output = start(url, &["pause", stream, "--reason=test", "--timeout=5s"])
        .output()
        .await;
    assert!(!output.status.success(), "{output}");
    for cause in causes {
        assert!(output.stderr.contains(cause), "no {cause:?} in {output}");
    }
}

#[tokio::test]
async fn an_open_slot_is_named_and_its_locks_work_when_it_is_closed() {
    let masters = cluster::<2>().await;
    let url = format!("redis+cluster://{}", address(&masters[0]));
    let (slot, from, to) = place(&masters, "fw:lock:orders").await;
    let cause = format!("slot {slot} is open");
    let locks = open(&url);
    let names_the_slot = async || {
        let answer = locks.try_acquire(&orders(), &instance("b"), long()).await;
        assert!(
            matches!(&answer, Err(LockError::Unknown(why)) if why.contains(&cause) && why.contains("--cluster fix")),
            "{answer:?}"
        );
    };
    // Neither node takes the lock for its own.
    set_slot(from, slot, "MIGRATING", to).await;
    names_the_slot().await;
    // Both keys are missing.
    set_slot(to, slot, "IMPORTING", from).await;
    names_the_slot().await;
    user_without(to, "locks", "+asking").await;
    let limited = open(&format!(
        "redis+cluster://{}",
        user_without(from, "locks", "+asking").await
    ));
    let refused = acquire(&limited, "orders", "b").await.unwrap_err().to_string();
    assert!(refused.contains("'asking'"), "{refused}");

    send(from, &format!("CLUSTER SETSLOT {slot} STABLE")).await;
    let token = acquire(&locks, "orders", "a").await.unwrap().token;
    set_slot(from, slot, "MIGRATING", to).await;
    let renewed = locks.renew(&orders(), &instance("a"), long()).await;
    assert_eq!(renewed.unwrap().token, token);
    // Only the first key is missing.
    release(&locks, "orders", "a").await;
    let standby = start(&url, &["run", "orders", "--ttl=1m", "--", "true"]);
    pause_names(&url, "orders", &[&cause]).await;
    standby.logs(&cause).await;
    for node in [from, to] {
        send(node, &format!("CLUSTER SETSLOT {slot} STABLE")).await;
    }
    standby.logs("this process leads").await;
}

#[tokio::test]
async fn without_the_shard_of_the_notes_others_elect_and_a_pause_names_it() {
    let masters = cluster::<2>().await;
    let (slot, notes, other) = place(&masters, NOTES).await;
    let mut stream = "orders".to_owned();
    while place(&masters, &format!("fw:lock:{stream}")).await.1.port == notes.port {
        stream.push('s');
    }
    let url = format!("redis+cluster://{}", address(other));
    set_slot(other, slot, "IMPORTING", notes).await;
    set_slot(notes, slot, "MIGRATING", other).await;
    let leader = start(&url, &["run", &stream, "--ttl=10m", "--", "sleep", "3600"]);
    leader.logs("this process leads").await;
    pause_names(&url, &stream, &[NOTES, &format!("slot {slot} is open")]).await;

    for signal in [Signal::STOP, Signal::KILL] {
        notes.signal(signal);
        pause_names(&url, &stream, &[NOTES, &address(notes)]).await;
    }
    let standby = start(&url, &["run", &stream, "--ttl=10m", "--", "true"]);
    standby.logs("standing by").await;
    leader.signal(Signal::TERM);
    standby.logs("this process leads").await;
}
