//! The alert for events that a follower skips. Instead of waiting, these tests backdate the last skip in the Lease.

use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use crate::{
    operator::{Operator, Scrape},
    prometheus::Prometheus,
    replay::{Alert, INTERVAL, Replay},
    situations::{Holding::Held, lease},
};

const SKIPPING: &str = "LeasewardenSkippingEvents";

/// Reports 37 skips of two leaders, and waits for their metrics.
async fn skipped(operator: &Operator, stream: &str, minutes_ago: i64) -> Scrape {
    let last_at = Timestamp::now().as_second() - minutes_ago * 60;
    let work = json!({"lag_s": 0, "skips": {"count": 30, "earlier": 7, "last_at": last_at}});
    operator
        .apply(&lease(stream, Held, &work.to_string()))
        .await
        .unwrap();
    operator
        .shows(stream, |scrape| scrape.value("skipped_events_total") == Some(37))
        .await
}

/// Reports only a lag, as a leader without a follower may.
async fn drop_count(operator: &Operator, stream: &str) -> Scrape {
    operator
        .apply(&lease(stream, Held, r#"{"lag_s": 0}"#))
        .await
        .unwrap();
    operator
        .shows(stream, |scrape| scrape.value("skipped_events_total") == Some(0))
        .await
}

fn for_minutes(minutes: usize, scrape: &Scrape) -> Vec<Scrape> {
    vec![scrape.clone(); minutes * 60 / INTERVAL]
}

#[tokio::test]
async fn a_real_prometheus_alerts_for_skips_until_they_are_old() {
    let operator = Operator::start().await;
    let prometheus = Prometheus::start(&operator).await;
    skipped(&operator, "orders", 0).await;
    skipped(&operator, "totals", 0).await;
    prometheus.fires_for(SKIPPING, &["orders", "totals"]).await;

    skipped(&operator, "orders", 16).await;
    prometheus.fires_for(SKIPPING, &["totals"]).await;
}

#[tokio::test]
async fn a_takeover_of_the_operator_neither_interrupts_nor_revives_the_alert_for_skips() {
    let operator = Operator::start().await;
    let mut scrapes = for_minutes(15, &skipped(&operator, "recent", 0).await);
    scrapes.push(skipped(&operator, "old", 16).await);
    let alert = Alert::new(SKIPPING, 5).ending_between(14, 15);
    let mut replay = Replay::default();
    for takeover in [2, 8, 16] {
        let writers = |scrape: usize| match (scrape * INTERVAL / 60).checked_sub(takeover) {
            None => &["a"][..],
            Some(0) => &[],
            Some(_) => &["b"],
        };
        replay.case_of_replicas(&format!("in minute {takeover}"), &scrapes, writers, Some(&alert));
    }
    replay.check();
}

#[tokio::test]
async fn old_skips_raise_no_alert_even_if_their_count_is_dropped_and_comes_back() {
    let operator = Operator::start().await;
    let old = for_minutes(10, &skipped(&operator, "orders", 16).await);
    let dropped = for_minutes(10, &drop_count(&operator, "orders").await);
    let mut replay = Replay::default();
    replay.case("old skips", &[&*old, &dropped, &old].concat(), None);
    replay.check();
}
