//! A stream that moves loses no event and repeats none, even without transactions. It moves by spreading, and then by a transfer.

use std::time::Duration;

use futures_util::{TryStreamExt, future::join};
use leasewarden::{
    LeaderElector, Leadership, Ttl,
    change_stream::Follower,
    election::{DeploymentMode, LeaderElectionCoordinator},
};
use leasewarden_harness::eventually_within;
use mongodb::{
    Database,
    bson::{Document, doc},
};
use tokio::time::sleep;

use crate::shop::{PATIENCE, STREAM, Shop, audited_id, replica_set};

const STREAMS: [&str; 2] = [STREAM, "archive"];
/// The time between two inserts. A handler takes as long, so a move almost always finds one that has written, but not yet returned.
const INTERVAL: Duration = Duration::from_millis(250);

#[tokio::test]
async fn a_move_neither_loses_nor_repeats_an_event_of_mongodb() {
    let mongo = replica_set(&[]).await;
    let (plain, transactions) = join(Shop::new(&mongo, "plain"), Shop::new(&mongo, "transactions")).await;
    join(prove(&plain, false), prove(&transactions, true)).await;
}

async fn prove(shop: &Shop, in_transactions: bool) {
    let first = start_replica(shop, "first", in_transactions);
    let checkpoints = shop.collection("_leasewarden_checkpoints");
    eventually_within(PATIENCE, "both streams have a position", async || {
        let positions = checkpoints.count_documents(doc! { "resumeToken": { "$exists": true } });
        (positions.await.ok()? == 2).then_some(())
    })
    .await;

    let audit = shop.collection("audit");
    let handles = async |filter: Document| {
        eventually_within(PATIENCE, &format!("the audit has {filter}"), async || {
            audit.find_one(filter.clone()).await.ok()?
        })
        .await
    };
    let moves = async {
        for stream in STREAMS {
            handles(doc! { "by": "first", "stream": stream }).await;
        }
        let second = start_replica(shop, "second", in_transactions);
        let share = handles(doc! { "by": "second" }).await;

        let stream = share.get_str("stream").unwrap();
        let command = LeaderElector::new(shop.locks.peer());
        // The library does not list standbys. Until the first replica is one, a transfer is refused without any effect.
        let moved = eventually_within(PATIENCE, "the first replica stands by", async || {
            match command.transfer(stream, Some("first"), PATIENCE).await {
                Err(error) if error.to_string().contains("is no standby") => Err(error),
                answer => Ok(answer),
            }
        });
        moved.await.unwrap();
        // With two streams at the first replica, one soon moves again. So the token may be that of a later leader.
        handles(doc! { "stream": stream, "token": { "$gt": share.get_i64("token").unwrap() } }).await;
        second
    };
    let second = tokio::select! {
        second = moves => second,
        () = insert_forever(shop) => unreachable!(),
    };
    let limit = Duration::from_secs(120);
    let stopped = join(first.shutdown(limit), second.shutdown(limit)).await;
    stopped.0.and(stopped.1).unwrap();

    for stream in STREAMS {
        let entries = audit.find(doc! { "stream": stream }).await.unwrap();
        let ids: Vec<_> = entries
            .map_ok(|entry| audited_id(&entry))
            .try_collect()
            .await
            .unwrap();
        let all: Vec<_> = (0..).take(ids.len()).collect();
        assert_eq!(ids, all, "{stream} in {}", shop.database.name());
    }
}

async fn insert_forever(shop: &Shop) {
    for id in 0..=i32::MAX {
        shop.insert([id]).await;
        sleep(INTERVAL).await;
    }
}

fn start_replica(shop: &Shop, name: &'static str, in_transactions: bool) -> LeaderElectionCoordinator {
    // A leadership that is lost may repeat events, so none must expire on a busy machine.
    let elector = LeaderElector::new(shop.locks.peer()).ttl(Ttl::from_secs(3600).unwrap());
    let coordinator = LeaderElectionCoordinator::new(elector.name(name).unwrap()).spread();
    for stream in STREAMS {
        let database = shop.database.clone();
        let work = move |leadership| follow(database.clone(), leadership, name, in_transactions);
        coordinator
            .register(stream, DeploymentMode::SingleLeader, work)
            .unwrap();
    }
    coordinator.start_all().unwrap();
    coordinator
}

async fn follow(shop: Database, leadership: Leadership, name: &'static str, in_transactions: bool) {
    let follower = Follower::collection(&shop.collection::<Document>("orders"));
    let audit = shop.collection::<Document>("audit");
    let token = leadership.token().unwrap().get();
    let mut entry = doc! { "stream": leadership.stream().as_str(), "by": name, "token": token };
    let result = if in_transactions {
        let following = follower.run_in_transactions(&leadership, async move |event, session| {
            entry.insert("inserted", event.full_document);
            audit.insert_one(entry.clone()).session(session).await?;
            sleep(INTERVAL).await;
            Ok(())
        });
        following.await
    } else {
        let following = follower.run_each(&leadership, async move |event| {
            entry.insert("inserted", event.full_document);
            audit.insert_one(entry.clone()).await?;
            sleep(INTERVAL).await;
            Ok(())
        });
        following.await
    };
    println!(
        "{name} has stopped following {} in {}: {result:?}",
        leadership.stream(),
        shop.name()
    );
}
