//! Three replicas follow twelve collections under constant inserts, while their leader is paused, killed and terminated, the
//! stream is transferred, and the primary steps down.

use std::{cell::Cell, collections::HashSet, time::Duration};

use futures_util::{TryStreamExt, future::join_all};
use leasewarden_harness::{Mongo, Signal, eventually_within};
use mongodb::bson::doc;
use tokio::{sync::Barrier, time::sleep};

use super::{
    replicas::{Deployment, Program},
    shop::{PATIENCE, Shop, audited_id},
};

const COLLECTIONS: i32 = 12;
const INSERT_INTERVAL: Duration = Duration::from_millis(250);

/// The programs go through the faults side by side, on one replica set of three. Each has a database of the given name.
pub(crate) async fn miss_no_event(programs: &[(&str, Program)]) {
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
            .iter()
            .map(async |&(name, program)| prove(&Shop::new(&mongo, name).await, program, step_down()).await),
    )
    .await;
}

async fn prove(shop: &Shop, program: Program, step_down: impl Future<Output = ()>) {
    let audit = shop.collection("audit");
    let beginning = eventually_within(PATIENCE, "it watches", async || {
        audit.watch().await.ok()?.resume_token()
    })
    .await;
    let deployment = Deployment::new(shop, program).await;
    let mut replicas = Vec::from(["first", "second", "third"].map(|name| deployment.start(name)));
    shop.checkpoint(doc! {}).await;

    let next_id = Cell::new(0);
    let catches_up = async || {
        let filter = doc! { "inserted._id": { "$gt": next_id.get().max(COLLECTIONS) } };
        let what = format!("{program:?} handles {filter}");
        audited_id(
            &eventually_within(PATIENCE, &what, async || {
                audit.find_one(filter.clone()).await.ok()?
            })
            .await,
        )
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
    let mut ids = eventually_within(PATIENCE, "it reads the audit", async || {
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
    if matches!(program, Program::Test) {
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
