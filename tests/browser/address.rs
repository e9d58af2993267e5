//! The URL keeps what the user has chosen.

use serde_json::json;

use crate::{
    page::{column, has_no_errors, open, says, texts},
    support::Streams,
};

const IS_OPEN: &str = "document.getElementById('dialog').open";

#[tokio::test]
async fn a_count_filters_and_the_url_keeps_the_filter_and_the_open_stream() {
    let streams = Streams::in_a_file();
    streams.lead("calm", "a").await;
    streams.lead("a&b #1", "paused: migration (kim)").await;
    let dashboard = streams.dashboard(&[]).await;
    let mut browser = open(&dashboard).await;
    let (all, paused) = (json!(["a&b #1", "calm"]), json!(["a&b #1"]));
    browser.until(&column(1), all.clone()).await;

    browser
        .value("document.querySelector('[data-filter=Paused]').focus()")
        .await;
    browser.press("Enter").await;
    browser.until(&column(1), paused.clone()).await;
    browser.until("document.activeElement.ariaPressed", "true").await;
    browser
        .value("document.querySelector('#streams button').click()")
        .await;
    browser.until(IS_OPEN, true).await;
    browser
        .until("location.search", "?filter=Paused&open=a%26b+%231")
        .await;

    browser.value("window.isFirstLoad = true").await;
    browser.call("Page.reload", json!({})).await;
    browser.until("'isFirstLoad' in window", false).await;
    browser.until(&says("why", "migration (kim)"), true).await;
    browser.until(&column(1), paused.clone()).await;

    for (step, is_open, rows) in [
        ("history.back()", false, &paused),
        ("history.back()", false, &all),
        ("history.go(2)", true, &paused),
        ("document.getElementById('close').click()", false, &paused),
        ("document.getElementById('unfilter').click()", false, &all),
    ] {
        browser.value(step).await;
        browser.until(IS_OPEN, is_open).await;
        browser.until(&column(1), rows.clone()).await;
    }
    browser.until("location.search", "").await;

    // A link that somebody has edited, or that is older than the stream's end.
    let link = format!(
        "{}?filter=constructor&page=-1&span=2y&search=cal&open=gone",
        dashboard.url
    );
    browser.open(&link).await;
    browser
        .until(&says("details", "does not know this stream"), true)
        .await;
    browser
        .until(&format!("{}.length", texts("#mistakes p")), 3)
        .await;
    browser.until(&column(1), json!(["calm"])).await;
    browser
        .until("document.getElementById('search').value", "cal")
        .await;
    has_no_errors(&browser);
}
