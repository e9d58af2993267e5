//! The page, as a person sees and uses it.

use leasewarden_harness::{Chromium, output};
use serde_json::{Value, json};

use crate::support::{Dashboard, Streams};

pub(crate) async fn open(dashboard: &Dashboard) -> Chromium {
    let mut browser = Chromium::start().await;
    browser.open(&dashboard.url).await;
    browser
}

/// An expression for the texts of all elements that match, and are not hidden.
pub(crate) fn texts(selector: &str) -> String {
    format!(
        "[...document.querySelectorAll({selector:?})].filter((node) => node.checkVisibility()).map((node) => node.textContent)"
    )
}

/// The same for a column of the list, counted from 1.
pub(crate) fn column(number: usize) -> String {
    texts(&format!("#streams tr > :nth-child({number})"))
}

pub(crate) fn says(id: &str, text: &str) -> String {
    format!("document.getElementById({id:?}).textContent.includes({text:?})")
}

pub(crate) fn has_no_errors(browser: &Chromium) {
    assert_eq!(browser.errors, Vec::<Value>::new());
}

#[tokio::test]
async fn a_first_stream_and_a_takeover_appear_without_a_reload() {
    let (streams, _proxy) = Streams::in_leases().await;
    let dashboard = streams.dashboard(&[]).await;
    let mut browser = open(&dashboard).await;
    let first = format!(
        "leasewarden run orders {} -- sleep 600",
        streams.store.options().join(" ")
    );
    browser.until(&texts("#empty code"), json!([first])).await;
    browser.value("window.isFirstLoad = true").await;

    streams.lead("orders", "shop-a_1").await;
    browser.until(&column(3), json!(["shop-a_1"])).await;
    streams.release("orders", "shop-a_1").await;
    browser.until(&column(3), json!(["Released: shop-a"])).await;
    browser.until(&column(2), json!(["✓Idle"])).await;
    let token = streams.lead("orders", "shop-b_2").await;
    browser.until(&column(3), json!(["shop-b_2"])).await;
    browser.until(&column(6), json!([token])).await;
    browser.until(&texts("#loads li"), json!(["shop-b1"])).await;
    browser.until(&texts("#streams .sign"), json!(["○"])).await;
    browser.until("window.isFirstLoad", true).await;
    has_no_errors(&browser);
}

#[tokio::test]
async fn an_outage_shows_and_so_does_its_end() {
    let (streams, proxy) = Streams::in_leases().await;
    streams.lead("orders", "a").await;
    let mut dashboard = streams.dashboard(&[]).await;
    let mut browser = open(&dashboard).await;
    browser.until(&texts("#freshness"), json!(["● Live"])).await;

    proxy.cut_all();
    dashboard.view("", |view| view["problem"].is_string()).await;
    browser.until(&says("stale", "This page is stale"), true).await;
    streams.release("orders", "a").await;
    streams.lead("orders", "b").await;
    browser.until(&column(3), json!(["a"])).await;

    proxy.restore();
    browser.until(&column(3), json!(["b"])).await;
    browser
        .until(&texts("#stale p, #freshness"), json!(["● Live"]))
        .await;

    dashboard.process.kill();
    browser
        .value("document.querySelector('[data-filter=Paused]').click()")
        .await;
    browser.until(&says("stale", "not applied"), true).await;
    browser
        .until(&texts("#unfilter, [aria-pressed=true]"), json!([]))
        .await;
    browser
        .until(&says("stale", "leasewarden dashboard does not answer"), true)
        .await;
    browser.until("document.title", "Stale · Leasewarden").await;
    has_no_errors(&browser);
}

#[tokio::test]
async fn names_stay_text() {
    let streams = Streams::in_a_file();
    let stream = "\"><img src=x>\u{202e}";
    streams.lead(stream, "<b>x</b>").await;
    let dashboard = streams.dashboard(&[]).await;
    let mut browser = open(&dashboard).await;
    browser.until(&column(1), json!([r#""><img src=x>\u202e"#])).await;
    browser.until(&column(3), json!(["<b>x</b>"])).await;
    browser
        .value("document.querySelector('#streams button').click()")
        .await;
    browser.until(&texts("#terms .holder"), json!(["<b>x</b>"])).await;
    browser
        .until("document.querySelectorAll('b, main img, dialog img').length", 0)
        .await;
    has_no_errors(&browser);
}

#[tokio::test]
async fn streams_that_need_attention_come_first_and_the_keyboard_reaches_all() {
    let streams = Streams::in_a_file();
    for number in 0..60 {
        streams.lead(&format!("calm-{number:02}"), "a").await;
    }
    streams
        .lead_for("paused", "paused: migration (kim)", 2_147_483_647)
        .await;
    streams.lead("released", "b").await;
    let dashboard = streams.dashboard(&[]).await;
    for number in 0..6 {
        let holder = format!("c_{number}");
        streams.lead("flapping", &holder).await;
        dashboard
            .view(&format!("search={holder}"), |view| view["found"] == 1)
            .await;
        if number < 5 {
            streams.release("flapping", &holder).await;
        }
    }
    streams.release("released", "b").await;
    let mut browser = open(&dashboard).await;
    let top = |number| format!("{}.slice(0, 4)", column(number));
    browser
        .until(&top(1), json!(["paused", "flapping", "calm-00", "calm-01"]))
        .await;
    browser
        .until(&top(2), json!(["‖Paused", "●Leading", "●Leading", "●Leading"]))
        .await;
    browser
        .until(&texts("#streams .Flapping"), json!(["▲Flapping"]))
        .await;
    browser.until(&texts("#loads li"), json!(["a60", "c1"])).await;

    // In a taller window, the second page would fit.
    let screen = json!({"width": 1400, "height": 400, "deviceScaleFactor": 1, "mobile": false});
    browser.call("Emulation.setDeviceMetricsOverride", screen).await;
    browser.until("innerHeight", 400).await;
    browser.value("document.getElementById('next').focus()").await;
    browser.press("Enter").await;
    browser.until(&texts("#found"), json!(["51–63 of 63"])).await;
    let is_at_top = "document.getElementById('streams').getBoundingClientRect().top > 0";
    browser.until(is_at_top, true).await;
    browser.until(&format!("{}.at(-1)", column(1)), "released").await;
    for key in ["/", "P", "a", "u"] {
        browser.press(key).await;
    }
    browser.until(&column(1), json!(["paused"])).await;
    browser.until(&column(5), json!(["never"])).await;
    for key in ["Tab", "Tab", "Enter"] {
        browser.press(key).await;
    }
    browser
        .until(&says("details", "leasewarden resume paused --store="), true)
        .await;
    browser.press("Tab").await;
    browser.press("Enter").await;
    browser
        .until(&texts("[data-copy]"), json!(["Copied", "Copy"]))
        .await;
    browser.press("Escape").await;
    browser
        .until("document.activeElement.dataset.open", "paused")
        .await;
    has_no_errors(&browser);
}

#[tokio::test]
async fn the_focus_never_passes_to_another_command() {
    let streams = Streams::in_a_file();
    streams.lead("orders", "a").await;
    let dashboard = streams.dashboard(&[]).await;
    let mut browser = Chromium::start().await;
    browser.open(&format!("{}?open=orders", dashboard.url)).await;
    let focus = |verb: &str| format!("document.querySelector('[data-copy*=\" {verb} \"]').focus()");
    let count = "document.querySelectorAll('[data-copy]').length";
    let focused = "document.activeElement.dataset.copy?.split(' ')[1] ?? document.activeElement.id";

    browser.until(count, 3).await;
    browser.value(&focus("transfer")).await;
    streams.release("orders", "a").await;
    browser.until(count, 2).await;
    assert_eq!(browser.value(focused).await, "close");

    browser.value(&focus("pause")).await;
    streams.lead("orders", "b").await;
    browser.until(count, 3).await;
    assert_eq!(browser.value(focused).await, "pause");
    has_no_errors(&browser);
}

#[tokio::test]
async fn the_streams_of_a_cluster_can_be_filtered_by_namespace() {
    let ((shop, _proxy), (bank, _other)) = (Streams::in_leases().await, Streams::in_leases().await);
    let plane = leasewarden_controlplane::ControlPlane::shared().await;
    // The label leaves out the Leases of other tests.
    let label = format!("test={}", shop.namespace().name());
    for (streams, holder) in [(&shop, "a"), (&bank, "b")] {
        streams.lead("orders", holder).await;
        let mut kubectl = plane.kubectl();
        kubectl.args([
            "label",
            "lease",
            "orders",
            &label,
            "--namespace",
            streams.namespace().name(),
        ]);
        output(&mut kubectl).await.success();
    }
    let dashboard = shop.dashboard(&["-A", "-l", &label]).await;
    let mut browser = open(&dashboard).await;
    browser
        .until(&format!("{}.sort()", column(3)), json!(["a", "b"]))
        .await;
    let choose = format!(
        "{{ const list = document.getElementById('namespace'); list.value = {:?}; list.dispatchEvent(new Event('change')) }}",
        bank.namespace().name()
    );
    browser.value(&choose).await;
    browser
        .until(&column(1), json!([format!("{}/orders", bank.namespace().name())]))
        .await;
    browser
        .value("document.querySelector('#streams button').click()")
        .await;
    browser
        .until(
            &says("details", &format!("--namespace={}", bank.namespace().name())),
            true,
        )
        .await;
    has_no_errors(&browser);
}
