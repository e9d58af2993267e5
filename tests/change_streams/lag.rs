//! What users see of a follower that is behind, is stuck or skips events, with a real API server and operator.

use std::time::{Duration, Instant};

use leasewarden::{
    LeaderElector, Leadership, Ttl,
    change_stream::Decision,
    crd::{ChangeStreamLeader, WORKING},
};
use leasewarden_controlplane::ControlPlane;
use leasewarden_harness::{Namespace, Process, eventually, http, install_crd, kubectl, output};
use mongodb::bson::{Document, doc};
use serde_json::Value;
use tokio::{join, select, sync::Semaphore, time::sleep};

use crate::shop::{STREAM, Shop, replica_set};

/// A renewal carries the lag. With this TTL, one comes soon, and a busy machine does not cost the lock.
const TTL_SECONDS: u64 = 12;

/// A namespace with an operator and a dashboard.
struct Stage {
    ns: Namespace,
    operator: Process,
    dashboard: String,
    _dashboard: Process,
}

impl Stage {
    async fn new(name: &str) -> Self {
        let ns = Namespace::new(name).await;
        install_crd(&ns.client).await;
        let operator = Process::start(ns.command(&["operator", "--namespace", ns.name()]).args([
            "--log-format=json",
            "--leader-election=false",
            "--metrics-bind-address=127.0.0.1:0",
            "--health-probe-bind-address=",
        ]));
        let mut dashboard = Process::start(&mut ns.command(&["dashboard", "--listen=127.0.0.1:0"]));
        Self {
            ns,
            operator,
            dashboard: dashboard.line().await,
            _dashboard: dashboard,
        }
    }

    async fn lead(&self) -> Leadership {
        let elector = LeaderElector::new(self.ns.locks()).ttl(Ttl::from_secs(TTL_SECONDS).unwrap());
        elector.lead(STREAM).await.unwrap()
    }

    async fn object(&self) -> Option<ChangeStreamLeader> {
        self.ns.api().get_opt(STREAM).await.ok()?
    }

    async fn wide_table(&self) -> String {
        let get = ["get", "csleaders", "-owide", "-n", self.ns.name()];
        output(&mut kubectl(ControlPlane::shared().await, &get))
            .await
            .success()
    }

    async fn status_table(&self) -> String {
        output(&mut self.ns.command(&["status", "-owide"]))
            .await
            .success()
    }

    async fn on_dashboard(&self) -> Value {
        let url = format!("{}/view.json", self.dashboard.trim_end_matches('/'));
        http::get(&url).await.json()["streams"][0]["work"].take()
    }

    /// The operator's series with this name.
    async fn metric(&self, name: &str) -> Option<String> {
        let page = http::get(&format!("http://{}/metrics", self.operator.address().await)).await;
        let start = format!("leasewarden_{name}{{");
        page.body
            .lines()
            .find(|line| line.starts_with(&start))
            .map(str::to_owned)
    }
}

/// The first word of a column in the first row.
fn cell<'a>(table: &'a str, column: &str) -> Option<&'a str> {
    let (header, row) = table.split_once('\n')?;
    row.get(header.find(&format!(" {column}"))?..)?
        .split_whitespace()
        .next()
}

/// Leaves a checkpoint that accepts the tokens of a Lease, with these orders after it.
async fn backlog(shop: &Shop, orders: impl IntoIterator<Item = Document>) {
    shop.follow(shop.orders()).await.stop().await;
    shop.edit_checkpoint(doc! { "$set": { "token": 0_i64 } }).await;
    shop.collection("orders").insert_many(orders).await.unwrap();
}

async fn the_lag_shows(shop: Shop) {
    let before = Instant::now();
    backlog(&shop, (0..3).map(|id| doc! { "_id": id })).await;
    // The lag counts from the change, and not from the start of the leadership.
    let (stage, ()) = join!(Stage::new("lag"), sleep(Duration::from_secs(3)));
    let (leadership, follower, gate) = (stage.lead().await, shop.orders(), Semaphore::new(0));
    let following = follower.run_each(&leadership, |_| async {
        let _permit = gate.acquire().await?;
        Ok(())
    });
    let lag_in_status = async || {
        cell(&stage.status_table().await, "LAG")?
            .strip_suffix('s')?
            .parse()
            .ok()
    };
    let watching = async {
        // The first renewal comes a third of the TTL after the start.
        let range = || 3 + TTL_SECONDS / 3 - 1..=before.elapsed().as_secs() + 2;
        let fits = |lag: Option<u64>| lag.filter(|lag| range().contains(lag)).ok_or(lag);
        let in_object = async || stage.object().await?.status?.work?.lag_seconds?.try_into().ok();
        eventually("the object", async || fits(in_object().await)).await;
        let in_table = async || cell(&stage.wide_table().await, "LAG")?.parse().ok();
        eventually("kubectl", async || fits(in_table().await)).await;
        eventually("status", async || fits(lag_in_status().await)).await;
        let on_dashboard = async || stage.on_dashboard().await["lagSeconds"].as_u64();
        eventually("the dashboard", async || fits(on_dashboard().await)).await;
        let in_metric = async || {
            stage
                .metric("stream_lag_seconds")
                .await?
                .rsplit(' ')
                .next()?
                .parse()
                .ok()
        };
        eventually("the metric", async || fits(in_metric().await)).await;
        eventually("it is leading", async || {
            stage.on_dashboard().await["state"] == "Leading"
        })
        .await;

        gate.add_permits(1);
        eventually("it has caught up", async || {
            on_dashboard().await.is_some_and(|lag| lag < 3)
        })
        .await;
    };
    select! {
        ended = following => panic!("{ended:?}"),
        () = watching => {}
    }
}

async fn a_hook_that_retries_for_ever_shows_as_failing(shop: Shop) {
    const SECRET: &str = "card-of-kim";
    backlog(&shop, [doc! { "_id": SECRET }]).await;
    let stage = Stage::new("stuck").await;
    let leadership = stage.lead().await;
    let follower = shop
        .orders()
        .on_failure(async |_| Ok(Decision::Retry(Duration::from_millis(200))));
    let following = follower.run_each(&leadership, |_| async { Err(SECRET.into()) });
    let watching = async {
        let object = eventually("the object is failing", async || {
            let object = stage.object().await?;
            (object.status.as_ref()?.condition(WORKING)?.reason == "Failing").then_some(object)
        })
        .await;
        // After a stall, it is overdue for a moment.
        let failing = |table: String| match cell(&table, "STATE") {
            Some("Failing") => Ok(table),
            _ => Err(table),
        };
        let tables = [
            eventually("kubectl", async || failing(stage.wide_table().await)).await,
            eventually("status", async || failing(stage.status_table().await)).await,
        ];
        let work = eventually("the dashboard", async || {
            Some(stage.on_dashboard().await).filter(|work| work["state"] == "Failing")
        })
        .await;
        let metric = eventually("the metric", async || stage.metric("stream_failure_info").await).await;
        assert!(
            metric.contains("kubectl describe") && !metric.contains(SECRET),
            "{metric}"
        );
        let lease = stage.ns.lease(STREAM).await;
        for shown in tables
            .into_iter()
            .chain([format!("{object:?}"), work.to_string(), lease.to_string()])
        {
            assert!(
                shown.contains("fails on its events") && !shown.contains(SECRET),
                "{shown}"
            );
        }
    };
    select! {
        ended = following => panic!("{ended:?}"),
        () = watching => assert!(leadership.is_valid()),
    }
}

async fn skipped_events_show_while_the_state_stays(shop: Shop) {
    backlog(&shop, (1..=8).map(|id| doc! { "_id": id })).await;
    let stage = Stage::new("skips").await;
    let leadership = stage.lead().await;
    let mut watch = Process::start(&mut stage.ns.command(&["status", "--watch", "-owide"]));
    watch.prints(STREAM).await;
    let follower = shop.orders().on_failure(async |_| Ok(Decision::Skip));
    let following = follower.run_each(&leadership, async move |event| {
        match event.document_key.unwrap().get_i32("_id")? % 4 {
            0 => Ok(()),
            _ => Err("a bad order".into()),
        }
    });
    let shows = |text: String| {
        let parts = ["Skipped 6 events", "`leasewarden checkpoint audit`"];
        parts
            .iter()
            .all(|part| text.contains(part))
            .then_some(())
            .ok_or(text)
    };
    let watching = async {
        eventually("kubectl", async || shows(stage.wide_table().await)).await;
        shows(stage.status_table().await).unwrap();
        shows(output(&mut stage.ns.command(&["status"])).await.stderr).unwrap();
        shows(output(&mut stage.ns.command(&["doctor"])).await.stdout).unwrap();
        eventually("the dashboard", async || {
            let work = stage.on_dashboard().await;
            work["state"] == "Leading" && work["tags"][0] == "Skipping" && shows(work.to_string()).is_ok()
        })
        .await;
        eventually("the watch", async || watch.stdout().contains("Skipped")).await;
        let counter = stage.metric("stream_skipped_events_total").await.unwrap();
        assert!(counter.ends_with(" 6"), "{counter}");
    };
    select! {
        ended = following => panic!("{ended:?}"),
        () = watching => {}
    }
    leadership.release().await;
    let _next = stage.lead().await;
    shows(stage.status_table().await).unwrap();
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn on_leases_a_follower_of_mongodb_shows_its_lag_and_its_failure_everywhere() {
        let mongo = replica_set(&[]).await;
        let (behind, stuck) = (
            Shop::new(&mongo, "behind").await,
            Shop::new(&mongo, "stuck").await,
        );
        let skipping = Shop::new(&mongo, "skipping").await;
        join!(
            skipped_events_show_while_the_state_stays(skipping),
            the_lag_shows(behind),
            a_hook_that_retries_for_ever_shows_as_failing(stuck)
        );
    }
}
