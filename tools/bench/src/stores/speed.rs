//! How many locks per second one client acquires and releases. The baseline is the simplest lock of each store: two plain writes through
//! the same driver, without a fencing token.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, api::PostParams};
use leasewarden::{InstanceId, StreamName, Ttl};
use mongodb::bson::{Document, doc};

use crate::store::{Kind, NAMESPACE, Result, Store, kube_config};

pub(crate) async fn locks(store: &Store, time: Duration) -> Result<f64> {
    let locks = store.connect().await?;
    let (stream, instance) = (StreamName::new("orders")?, InstanceId::new("bench")?);
    per_second(time, async || {
        locks.try_acquire(&stream, &instance, Ttl::DEFAULT).await?;
        Ok(locks.release(&stream, &instance).await?)
    })
    .await
}

/// Also returns the names of the two writes.
pub(crate) async fn baseline(store: &Store, time: Duration) -> Result<(f64, &'static str)> {
    let address = &store.address;
    Ok(match store.kind {
        Kind::Redis => (redis(address, time).await?, "`SET` and `DEL`"),
        Kind::SQLite => (sqlite(address, time).await?, "`INSERT` and `DELETE`"),
        Kind::MongoDB => (mongodb(address, time).await?, "`insertOne` and `deleteOne`"),
        Kind::Kubernetes => (kubernetes(address, time).await?, "`PUT` and `PUT`"),
    })
}

async fn redis(url: &str, time: Duration) -> Result<f64> {
    let mut connection = redis::Client::open(url)?
        .get_multiplexed_async_connection()
        .await?;
    per_second(time, async || {
        redis::cmd("SET")
            .arg(&["plain", "a", "NX", "PX", "15000"])
            .exec_async(&mut connection)
            .await?;
        Ok(redis::cmd("DEL").arg("plain").exec_async(&mut connection).await?)
    })
    .await
}

async fn sqlite(file: &str, time: Duration) -> Result<f64> {
    let connection = rusqlite::Connection::open(format!("{file}-plain"))?;
    connection.execute_batch("PRAGMA synchronous = EXTRA; CREATE TABLE locks (stream TEXT PRIMARY KEY)")?;
    per_second(time, async || {
        Ok(connection.execute_batch("INSERT INTO locks VALUES ('plain'); DELETE FROM locks")?)
    })
    .await
}

/// A replica set waits for a majority by default, as our writes do.
async fn mongodb(url: &str, time: Duration) -> Result<f64> {
    let records = mongodb::Client::with_uri_str(url)
        .await?
        .database("plain")
        .collection::<Document>("locks");
    per_second(time, async || {
        records.insert_one(doc! { "_id": "plain" }).await?;
        records.delete_one(doc! { "_id": "plain" }).await?;
        Ok(())
    })
    .await
}

async fn kubernetes(kubeconfig: &str, time: Duration) -> Result<f64> {
    let leases = Api::<Lease>::namespaced(kube_config(kubeconfig).await?.try_into()?, NAMESPACE);
    let mut lease = Lease::default();
    lease.metadata.name = Some("plain".to_owned());
    lease = leases.create(&PostParams::default(), &lease).await?;
    per_second(time, async || {
        for holder in [Some("a".to_owned()), None] {
            lease.spec.get_or_insert_default().holder_identity = holder;
            lease = leases.replace("plain", &PostParams::default(), &lease).await?;
        }
        Ok(())
    })
    .await
}

/// How often this can be done, one after the other.
async fn per_second(time: Duration, mut pair: impl AsyncFnMut() -> Result<()>) -> Result<f64> {
    pair().await?; // connects
    let (begun, mut pairs) = (Instant::now(), 0_u32);
    while begun.elapsed() < time {
        pair().await?;
        pairs += 1;
    }
    Ok(f64::from(pairs) / begun.elapsed().as_secs_f64())
}
