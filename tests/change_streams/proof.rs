//! Three replicas follow twelve collections under constant inserts, while their leader is paused, killed and terminated, the
//! stream is transferred, and the primary steps down. Three programs go through this side by side, on one replica set of three.

use std::{cell::Cell, collections::HashSet, env, time::Duration};

use futures_util::{TryStreamExt, future::join_all};
use leasewarden::{
    LeaderElector, LeaseLockService,
    change_stream::Follower,
    election::{DeploymentMode, LeaderElectionCoordinator},
};
use leasewarden_harness::Mongo;
use mongodb::{
    Client,
    bson::{Document, doc},
};
use rustix::process::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Barrier,
    time::sleep,
};

use crate::{
    replicas::{Deployment, Program, REPLICA},
    shop::{STREAM, Shop, audited_id, eventually},
};

const COLLECTIONS: i32 = 12;
const INSERT_INTERVAL: Duration = Duration::from_millis(250);

#[tokio::test]
async fn rust_and_python_miss_no_event_of_mongodb_under_faults() {
    if env::var_os(REPLICA).is_some() {
        return audit_without_transactions().await;
    }
    let this = Program::Test("proof::rust_and_python_miss_no_event_of_mongodb_under_faults");
    let programs = [
        ("rust", Program::Rust),
        ("python", Program::Python),
        ("plain", this),
    ];
    let mongo = Mongo::replica_set_of(3).await;
    let together = Barrier::new(programs.len());
    let step_down = async || {
        if together.wait().await.is_leader() {
            mongo.step_down().await;
        }
        together.wait().await;
    };
    join_all(
        programs
            .map(async |(name, program)| prove(&Shop::new(&mongo, name).await, program, step_down()).await),
    )
    .await;
}

async fn prove(shop: &Shop, program: Program, step_down: impl Future<Output = ()>) {
    let audit = shop.collection("audit");
    let beginning = eventually("it watches", async || audit.watch().await.ok()?.resume_token()).await;
    let deployment = Deployment::new(shop, program).await;
    let mut replicas = Vec::from(["first", "second", "third"].map(|name| deployment.start(name)));
    shop.checkpoint(doc! {}).await;

    let next_id = Cell::new(0);
    let catches_up = async || {
        let filter = doc! { "inserted._id": { "$gt": next_id.get().max(COLLECTIONS) } };
        let what = format!("{program:?} handles {filter}");
        audited_id(&eventually(&what, async || audit.find_one(filter.clone()).await.ok()?).await)
    };
    let faults = async {
        catches_up().await;
        let paused = deployment.take_leader(&mut replicas).await;
        paused.signal(Signal::STOP);
        catches_up().await;
        paused.signal(Signal::CONT);
        replicas.push(paused);

        step_down.await;
        catches_up().await;

        deployment.transfer().await;
        catches_up().await;

        deployment.take_leader(&mut replicas).await.signal(Signal::KILL);
        replicas.push(deployment.start("fourth"));
        catches_up().await;

        deployment.take_leader(&mut replicas).await.terminate().await;
        catches_up().await
    };
    let last = tokio::select! {
        last = faults => last,
        () = insert_forever(shop, &next_id) => unreachable!(),
    };

    // The oplog has the order of the writes, which a collection need not keep after a change of the primary.
    let mut ids = eventually("it reads the audit", async || {
        let mut entries = audit.watch().resume_after(beginning.clone()).await.ok()?;
        let mut ids = Vec::new();
        while ids.last() != Some(&last) {
            ids.push(audited_id(
                &entries.try_next().await.ok()??.full_document.unwrap(),
            ));
        }
        Some(ids)
    })
    .await;
    println!("{program:?}: {} inserts, {} entries", last + 1, ids.len());
    if matches!(program, Program::Test(_)) {
        let mut seen = HashSet::new();
        ids.retain(|id| seen.insert(*id));
    }
    assert_eq!(ids, Vec::from_iter(0..=last), "{program:?}");
}

async fn insert_forever(shop: &Shop, next_id: &Cell<i32>) {
    loop {
        let id = next_id.get();
        let collection = shop.collection(&format!("orders-{}", id % COLLECTIONS));
        // Unlike an insert, this can be repeated if its outcome is unknown.
        let insert = collection.replace_one(doc! { "_id": id }, doc! { "_id": id });
        if insert.upsert(true).await.is_ok() {
            next_id.set(id + 1);
        }
        sleep(INSERT_INTERVAL).await;
    }
}

/// `examples/follow.rs`, with spreading, and with `run` instead of `run_in_transactions`.
async fn audit_without_transactions() {
    tracing_subscriber::fmt().init();
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let client = Client::with_uri_str(env::var("MONGODB_URL").unwrap())
        .await
        .unwrap();
    let work = move |leadership| {
        let shop = client.default_database().unwrap();
        async move {
            let audit = shop.collection::<Document>("audit");
            let result = Follower::database(&shop)
                .pipeline([doc! { "$match": { "operationType": "insert", "ns.coll": { "$ne": "audit" } } }])
                .run(&leadership, async |event| {
                    audit.insert_one(doc! { "inserted": event.full_document }).await?;
                    Ok(())
                })
                .await;
            println!("{result:?}");
        }
    };
    let coordinator =
        LeaderElectionCoordinator::new(LeaderElector::new(LeaseLockService::connect().await.unwrap()))
            .spread();
    coordinator
        .register(STREAM, DeploymentMode::SingleLeader, work)
        .unwrap();
    coordinator.start_all().unwrap();
    terminate.recv().await;
    coordinator.shutdown(Duration::from_secs(60)).await.unwrap();
}
