//! The page says why a stream needs a person, on a wide screen and on a narrow one.

use leasewarden::{LeaderElector, Ttl};
use serde_json::json;

use crate::{
    page::{column, has_no_errors, open, says, texts},
    support::Streams,
};

const OLD: &str = "shop-worker-6c9f7d5b8-b7wnq";
const NEW: &str = "shop-worker-6c9f7d5b8-x2k9p";

#[tokio::test]
async fn causes_and_moves_can_be_read_without_colours_and_on_a_phone() {
    let (streams, _proxy) = Streams::in_leases().await;
    let dashboard = streams.dashboard(&[]).await;
    let (old, new) = (format!("{OLD}_0123456789ab"), format!("{NEW}_0123456789ab"));
    for (stream, work) in [
        ("a-planned", json!({"outcome": "stopped"})),
        ("b-failed", json!({"outcome": "failed", "failure": "no disk"})),
        (
            "c-stalled",
            json!({"outcome": "stalled", "failure": "no progress"}),
        ),
    ] {
        streams.lead(stream, &old).await;
        streams.release(stream, &old).await;
        streams.report(stream, work).await;
    }
    dashboard
        .view("search=c-stalled", |view| {
            view["streams"][0]["terms"][0]["ending"] == "Stalled"
        })
        .await;
    for stream in ["a-planned", "b-failed", "c-stalled", "d-failing"] {
        streams.lead(stream, &new).await;
    }
    let message = format!("<img src=x><b>{}</b>", "x".repeat(200));
    streams
        .report(
            "d-failing",
            json!({"failures": 12, "failure": message, "lag_s": 600}),
        )
        .await;

    let mut browser = open(&dashboard).await;
    browser
        .until(
            &column(1),
            json!(["d-failing", "b-failed", "c-stalled", "a-planned"]),
        )
        .await;
    let moves = json!([
        format!("✕Unplanned move from {OLD} (no disk)"),
        format!("✕Unplanned move from {OLD} (no progress)"),
        format!("→Planned move from {OLD}, which released the lock"),
    ]);
    browser
        .until(&format!("{}.slice(1)", texts("#streams .cause")), moves)
        .await;
    browser
        .until(&texts("#streams .sign"), json!(["✕", "…", "○"]))
        .await;
    for text in [&message, "12 times", "10m behind"] {
        browser.until(&says("streams", text), true).await;
    }
    browser
        .until("document.querySelectorAll('b, main img').length", 0)
        .await;
    browser
        .until("document.title", "1 needs attention · Leasewarden")
        .await;
    // The timelines fit what is known, however short that is.
    let widths = "[...document.querySelectorAll('.track')].map((track) => track.offsetWidth / track.parentNode.offsetWidth)";
    browser.until(&format!("Math.max(...{widths}) > 0.3"), true).await;

    for width in [390, 800, 1360] {
        let screen = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        browser.call("Emulation.setDeviceMetricsOverride", screen).await;
        browser.until("innerWidth", width).await;
        let overflow = "[document.documentElement, ...document.querySelectorAll('#streams .leader')]\
                        .filter((node) => node.scrollWidth > node.clientWidth).length";
        browser.until(overflow, 0).await;
    }

    // A minimum hold is drawn apart from the work before it.
    let hold = json!({"outcome": "finished", "minimum_hold": true});
    streams.report("a-planned", hold).await;
    browser.until(&texts("#streams .bar.hold"), json!(["hold"])).await;
    let fill = "getComputedStyle(document.querySelector('#streams .bar.hold')).backgroundColor";
    browser.until(fill, "rgba(0, 0, 0, 0)").await;
    has_no_errors(&browser);
}

#[tokio::test]
async fn outside_leases_a_failure_is_no_planned_move() {
    let streams = Streams::in_a_file();
    let elector = |name| {
        let elector = LeaderElector::new(streams.store.locks()).name(name).unwrap();
        elector.ttl(Ttl::from_secs(3600).unwrap())
    };
    let (old, new) = (elector(OLD), elector(NEW));
    let (failed, ended) = (
        old.lead("failed").await.unwrap(),
        old.lead("ended").await.unwrap(),
    );
    let dashboard = streams.dashboard(&[]).await;
    let mut browser = open(&dashboard).await;
    browser.until(&column(1), json!(["ended", "failed"])).await;

    failed.fail("no disk");
    let _next = tokio::join!(
        new.lead("failed"),
        new.lead("ended"),
        failed.release(),
        ended.release()
    );
    browser.until(&texts("#streams .sign"), json!(["✕", "○"])).await;
    browser
        .until(
            &says("streams", &format!("Unplanned move from {OLD} (no disk)")),
            true,
        )
        .await;
    assert_eq!(browser.value(&says("streams", "Planned move")).await, false);
    has_no_errors(&browser);
}
