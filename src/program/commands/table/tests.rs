//! Tables at several widths.

use super::*;

fn table(limit: usize) -> Table {
    Table {
        limit,
        ..Table::new(true)
    }
}

/// The lines for these holders, without a header.
fn lines(table: &mut Table, holders: &[&str]) -> Vec<String> {
    let row = |holder: &&str| vec![Some((*holder).to_owned()), Some("Crashed(Error)".to_owned())];
    let text = table.render(&[HOLDER, "ENDED"], &holders.iter().map(row).collect::<Vec<_>>());
    text.lines()
        .filter(|line| !line.starts_with(HOLDER))
        .map(str::to_owned)
        .collect()
}

#[test]
fn a_holder_loses_its_random_part_first_and_an_ending_loses_nothing() {
    let pod = "shop-worker-6c9f7d5b8-b7wnq_6b398be920b2";
    for (holder, limit, shown) in [
        (pod, 56, pod),
        (pod, 55, "shop-worker-6c9f7d5b8-b7wnq"),
        (pod, 36, "shop-work…d5b8-b7wnq"),
        (pod, 10, "shop-…-b7wnq"),
        ("client-go_0b7e3f1c-52d4-4c0e-9d55-7f2a6c1e8b90", 30, "client-go"),
        ("billing-in-europe_2", 10, "billi…rope_2"),
        ("a\u{1b}[31m", 80, r"a\u001b[31m"),
    ] {
        assert_eq!(
            lines(&mut table(limit), &[holder]),
            [format!("{shown}  Crashed(Error)")]
        );
    }
}

#[test]
fn names_that_differ_in_the_middle_stay_different() {
    let hosts = [
        "ip-10-0-1-23.eu-west-1.compute.internal",
        "ip-10-0-1-24.eu-west-1.compute.internal",
    ];
    let lines = lines(&mut table(10), &hosts);
    assert!(
        lines[0].starts_with("ip-10-0-1-23…") && lines[1].starts_with("ip-10-0-1-24…"),
        "{lines:?}"
    );
}

#[test]
fn later_rows_have_the_same_columns() {
    let mut table = table(50);
    lines(&mut table, &["shop-worker-6c9f7d5b8-b7wnq_6b398be920b2"]);
    let later = lines(&mut table, &["laptop_6b398be920b2"]);
    assert_eq!(later, [format!("{:29}Crashed(Error)", "laptop")]);
}

#[test]
fn a_text_is_cut_between_whole_characters() {
    assert_eq!(elide("注文を処理するワーカー", 10), "注文…カー");
    assert_eq!(elide(&"e\u{301}".repeat(9), 3), "e\u{301}…e\u{301}");
    assert_eq!(elide(&"👩\u{200d}🔧".repeat(9), 5), "👩\u{200d}🔧…👩\u{200d}🔧");
}

const STATUS: [&str; 4] = [
    "NAMESPACE|STREAM|HOLDER|SINCE|EXPIRES IN|TOKEN|STANDBYS|REASON|STATE|LAG",
    "shop-production|order-confirmations|shop-worker-6c9f7d5b8-b7wnq_6b398be920b2|119m|14s|1798225256338|2|<none>|Leading|12s",
    "billing-production|nightly-invoice-export|<none>|<none>|<none>|<none>|<unknown>|Crashed(OOMKilled)|NoLeader|<none>",
    "shop-production|search-index|paused: schema migration (kim)|3h|never|1798225256339|0|<none>|Paused|<none>",
];

fn render(table: &mut Table, header: &'static str, rows: &[&str]) -> Vec<String> {
    let header: Vec<_> = header.split('|').collect();
    let cells = |row: &&str| row.split('|').map(|cell| Some(cell.to_owned())).collect();
    let text = table.render(&header, &rows.iter().map(cells).collect::<Vec<_>>());
    let lines: Vec<_> = text.lines().map(str::to_owned).collect();
    assert!(lines.iter().all(|line| line.width() <= table.limit), "{lines:#?}");
    lines
}

#[test]
fn the_widest_status_fits_and_keeps_the_pod_and_the_state() {
    for limit in 60..200 {
        let lines = render(&mut table(limit), STATUS[0], &STATUS[1..]);
        assert!(
            lines[1].contains("-b7wnq") && lines[2].contains("NoLeader"),
            "{lines:#?}"
        );
    }
    let mut usual = table(80);
    render(&mut usual, STATUS[0], &STATUS[1..]);
    assert_eq!(usual.omitted(), ["EXPIRES IN", "TOKEN", "REASON"]);
}

#[test]
fn a_watch_repeats_the_header_if_a_later_row_displaces_a_column() {
    let mut table = table(110);
    assert!(render(&mut table, STATUS[0], &STATUS[1..2])[0].contains("REASON"));
    let later = render(&mut table, STATUS[0], &STATUS[2..3]);
    assert_eq!(later[0].split_whitespace().next(), Some("NAMESPACE"));
    assert!(!later[0].contains("REASON"), "{later:#?}");
    assert_eq!(render(&mut table, STATUS[0], &STATUS[3..]).len(), 1);
}

#[test]
fn a_history_fits_and_keeps_the_whole_cause() {
    let cause = format!(
        "(cannot reach https://{} after 3 tries)",
        "注文.example/".repeat(9)
    );
    let header = "HOLDER|FROM|LED FOR|ENDED|TOKEN|OUTCOME";
    let history = [
        "shop-worker-6c9f7d5b8-b7wnq_6b398be920b2|2026-12-17T23:53:06Z|119m|Crashed(OOMKilled)|1798225256|<none>",
        &format!(
            "shop-worker-6c9f7d5b8-x2k9p_79b134237522|2026-12-17T21:53:06Z|2h|Released|1798225255|Failed {cause}"
        ),
    ];
    for limit in 60..300 {
        let text = render(&mut table(limit), header, &history).concat();
        assert!(text.replace(' ', "").ends_with(&cause.replace(' ', "")), "{text}");
    }
}
