//! Tables in a pipe, and on terminals of several widths.

#![cfg(target_os = "linux")]

use leasewarden_harness::{built, command};

use super::*;

const POD: &str = "shop-worker-6c9f7d5b8-b7wnq";
const HOLDER: &str = "shop-worker-6c9f7d5b8-b7wnq_6b39f808b267";

/// `script` makes the terminal.
async fn on_terminal(place: &Place, columns: usize, line: &str) -> String {
    let shell = format!("stty cols {columns} rows 24; $LEASEWARDEN {line} 2>/dev/null");
    let mut script = command("script");
    script.args(["--quiet", "--return", "--command", &shell, "typescript"]);
    script.env("LEASEWARDEN", built("leasewarden"));
    output(place.ns.configure(&mut script)).await.success()
}

#[tokio::test]
async fn the_name_of_a_pod_stays_readable() {
    let place = Place::new("table-pod").await;
    let grant = granted(&place.ns.locks(), "orders", HOLDER, secs(600)).await;
    let token = grant.token.unwrap().to_string();
    for line in ["status", "history orders"] {
        let piped = place.run(&line.split(' ').collect::<Vec<_>>()).await;
        for (table, name) in [
            (piped.success(), HOLDER),
            (on_terminal(&place, 200, line).await, HOLDER),
            (on_terminal(&place, 84, line).await, POD),
        ] {
            let words: Vec<_> = table.split_whitespace().collect();
            assert!(
                words.contains(&name) && words.contains(&&*token),
                "{name}: {table}"
            );
        }
    }
    for columns in [40, 70, 80] {
        let table = on_terminal(&place, columns, "status").await;
        let fits = table.lines().all(|line| line.chars().count() <= columns);
        assert!(fits && table.contains("-b7wnq "), "{table}");
    }
    let wide = on_terminal(&place, 40, "status -o wide").await;
    assert!(wide.contains(HOLDER), "{wide}");
}

#[tokio::test]
async fn each_table_fits_a_usual_terminal() {
    let place = Place::new("table-fits").await;
    granted(&place.ns.locks(), "order-confirmations", HOLDER, secs(3600)).await;
    let mut job = place
        .ns
        .command(&["run", "nightly-invoice-export", "--ttl=1h", "--", "false"]);
    output(job.env("POD_NAME", POD)).await.assert(1, "");
    let pause = [
        "pause",
        "search-index",
        "--reason=schema migration",
        "--allow-unknown",
    ];
    place.run(&pause).await.success();
    for (line, text) in [
        ("status", "Failing"),
        ("history order-confirmations", "-b7wnq "),
        ("history nightly-invoice-export", "(exit code 1)"),
        ("history search-index", "pause"),
    ] {
        let table = on_terminal(&place, 80, line).await;
        let fits = table.lines().all(|line| line.chars().count() <= 80);
        assert!(fits && table.contains(text), "{table}");
    }
}

#[tokio::test]
async fn wide_and_combining_characters_align() {
    let place = Place::new("table-wide").await;
    let names = [
        ("注文処理", 8),
        ("cafe\u{301}", 4),
        ("🚀", 2),
        ("👩\u{200d}🔧", 2),
        ("plain", 5),
    ];
    for (name, _) in names {
        granted(&place.ns.locks(), name, "holder", secs(600)).await;
    }
    let table = place.run(&["status"]).await.success();
    for (name, columns) in names {
        assert!(
            table.contains(&format!("\n{name}{}holder ", " ".repeat(10 - columns))),
            "{name}: {table}"
        );
    }
}
