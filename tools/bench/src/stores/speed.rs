//! How many locks per second one client acquires and releases. The baseline is the simplest lock of each store: two plain writes through
//! the same driver, without a fencing token.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, api::PostParams};
use leasewarden::{InstanceId, StreamName, Ttl};
use mongodb::bson::{Document, doc};

use super::store::{Kind, NAMESPACE, Result, Store, kube_config};
use crate::stats::Summary;

/// How many turns each side gets. Disks and other programs change their pace within seconds, which must hit both sides alike.
const TURNS: u32 = 15;

/// Medians of the turns.
pub(crate) struct Speed {
    pub(crate) ours: f64,
    pub(crate) plain: f64,
    /// Of each turn of ours to the plain one after it.
    pub(crate) ratio: f64,
}

/// Each side runs for `time` in all. Also returns the names of the two plain writes.
pub(crate) async fn measure(store: &Store, time: Duration) -> Result<(Speed, &'static str)> {
    let (locks, address) = (store.connect().await?, &store.address);
    let (stream, instance) = (StreamName::new("orders")?, InstanceId::new("bench")?);
    let ours = async || {
        locks.try_acquire(&stream, &instance, Ttl::DEFAULT).await?;
        Ok(locks.release(&stream, &instance).await?)
    };
    Ok(match store.kind {
        Kind::Redis => (
            take_turns(time, ours, redis(address).await?).await?,
            "`SET` and `DEL`",
        ),
        Kind::SQLite => (
            take_turns(time, ours, sqlite(address)?).await?,
            "`INSERT` and `DELETE`",
        ),
        Kind::MongoDB => (
            take_turns(time, ours, mongodb(address).await?).await?,
            "`insertOne` and `deleteOne`",
        ),
        Kind::Kubernetes => (
            take_turns(time, ours, kubernetes(address).await?).await?,
            "`PUT` and `PUT`",
        ),
    })
}

async fn take_turns(
    time: Duration,
    mut ours: impl AsyncFnMut() -> Result<()>,
    mut plain: impl AsyncFnMut() -> Result<()>,
) -> Result<Speed> {
    let mut turns = Vec::new();
    for _ in 0..TURNS {
        turns.push((
            per_second(time / TURNS, &mut ours).await?,
            per_second(time / TURNS, &mut plain).await?,
        ));
    }
    let median = |figure: fn(&(f64, f64)) -> f64| {
        Summary::of(turns.iter().map(figure).collect()).map_or(f64::NAN, |summary| summary.median)
    };
    Ok(Speed {
        ours: median(|turn| turn.0),
        plain: median(|turn| turn.1),
        ratio: median(|turn| turn.0 / turn.1),
    })
}

async fn redis(url: &str) -> Result<impl AsyncFnMut() -> Result<()>> {
    let mut connection = redis::Client::open(url)?
        .get_multiplexed_async_connection()
        .await?;
    Ok(async move || {
        redis::cmd("SET")
            .arg(&["plain", "a", "NX", "PX", "15000"])
            .exec_async(&mut connection)
            .await?;
        Ok(redis::cmd("DEL").arg("plain").exec_async(&mut connection).await?)
    })
}

fn sqlite(file: &str) -> Result<impl AsyncFnMut() -> Result<()>> {
    let connection = rusqlite::Connection::open(format!("{file}-plain"))?;
    connection.execute_batch("PRAGMA synchronous = EXTRA; CREATE TABLE locks (stream TEXT PRIMARY KEY)")?;
    Ok(async move || Ok(connection.execute_batch("INSERT INTO locks VALUES ('plain'); DELETE FROM locks")?))
}

/// A replica set waits for a majority by default, as our writes do.
async fn mongodb(url: &str) -> Result<impl AsyncFnMut() -> Result<()>> {
    let records = mongodb::Client::with_uri_str(url)
        .await?
        .database("plain")
        .collection::<Document>("locks");
    Ok(async move || {
        records.insert_one(doc! { "_id": "plain" }).await?;
        records.delete_one(doc! { "_id": "plain" }).await?;
        Ok(())
    })
}

async fn kubernetes(kubeconfig: &str) -> Result<impl AsyncFnMut() -> Result<()>> {
    let leases = Api::<Lease>::namespaced(kube_config(kubeconfig).await?.try_into()?, NAMESPACE);
    let mut lease = Lease::default();
    lease.metadata.name = Some("plain".to_owned());
    lease = leases.create(&PostParams::default(), &lease).await?;
    Ok(async move || {
        for holder in [Some("a".to_owned()), None] {
            lease.spec.get_or_insert_default().holder_identity = holder;
            lease = leases.replace("plain", &PostParams::default(), &lease).await?;
        }
        Ok(())
    })
}

/// How often this can be done, one after the other.
async fn per_second(time: Duration, pair: &mut impl AsyncFnMut() -> Result<()>) -> Result<f64> {
    pair().await?; // connects, and warms the caches
    let (begun, mut pairs) = (Instant::now(), 0_u32);
    while begun.elapsed() < time {
        pair().await?;
        pairs += 1;
    }
    Ok(f64::from(pairs) / begun.elapsed().as_secs_f64())
}
