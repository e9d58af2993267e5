//! Draws the table as an SVG, with a bar chart for each of its main rows. All scales are linear and begin at zero.

use super::table::{Better, Row, Table};

const COLUMNS: usize = 2;
const MARGIN: usize = 20;
const CHART_WIDTH: usize = 410;
const CHART_HEIGHT: usize = 165;
/// Where the bars of a chart begin, after the names.
const BARS_X: usize = 140;
const LONGEST_BAR: f64 = 165.0;

/// The picture has a background of its own, because the theme of a page can differ from that of the browser.
const STYLE: &str = "
  svg { --paper: #fff; --ink: #1f2328; --faint: #59636e; --bar: #9aa4af; --ours: #0969da; font: 13px system-ui, sans-serif }
  @media (prefers-color-scheme: dark) { svg { --paper: #0d1117; --ink: #e6edf3; --faint: #9198a1; --bar: #656c76; --ours: #4493f8 } }
  text { fill: var(--ink) }
  rect, circle { fill: var(--bar) }
  line { stroke: var(--bar); stroke-opacity: .35 }
  polyline { fill: none; stroke: var(--ours) }
  .paper { fill: var(--paper) }
  .ours { fill: var(--ours) }
  .faint { fill: var(--faint); font-size: 12px }
  .title { font-size: 14px; font-weight: 600 }
";

pub(crate) fn plot(table: &Table) -> String {
    let width = COLUMNS * CHART_WIDTH + MARGIN;
    let rows: Vec<_> = table.rows.iter().filter(|row| row.is_plotted).collect();
    let height = rows.len().div_ceil(COLUMNS) * CHART_HEIGHT + MARGIN;
    let mut svg = Vec::new();
    for (n, row) in rows.into_iter().enumerate() {
        let (x, y) = (
            n % COLUMNS * CHART_WIDTH + MARGIN,
            n / COLUMNS * CHART_HEIGHT + MARGIN,
        );
        svg.push(format!(r#"<g transform="translate({x} {y})">"#));
        svg.extend(chart(row, &table.libraries));
        svg.push("</g>".to_owned());
    }
    let title = "Leader election on Kubernetes Leases, with a TTL of 15 s";
    picture(title, width, height, &svg)
}

pub(super) fn picture(title: &str, width: usize, height: usize, elements: &[String]) -> String {
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}">
<title>{title}</title>
<style>{STYLE}</style>
<rect class="paper" width="100%" height="100%" rx="6"/>
{}
</svg>
"#,
        elements.join("\n")
    )
}

fn chart(row: &Row, libraries: &[&str]) -> Vec<String> {
    let better = match row.better {
        Better::Less => "less",
        Better::More => "more",
    };
    let mut svg = vec![
        format!(r#"<text class="title" y="12">{}</text>"#, row.what),
        format!(r#"<text class="faint" y="29">{better} is better</text>"#),
    ];
    let largest = row
        .cells
        .iter()
        .flatten()
        .copied()
        .filter(|figure| figure.is_finite())
        .fold(f64::MIN_POSITIVE, f64::max);
    for (n, (text, is_best)) in row.texts().into_iter().enumerate() {
        let (y, library) = (50 + n * 20, libraries[n]);
        let class = if n == 0 { r#" class="ours""# } else { "" };
        let star = if is_best { " ★ best" } else { "" };
        // A failure has no bar, and neither has "never". The smallest figure has a thin one.
        let length = row.cells[n]
            .as_ref()
            .ok()
            .filter(|figure| figure.is_finite())
            .map_or(0.0, |figure| (figure / largest * LONGEST_BAR).max(1.0));
        svg.extend([
            format!(r#"<text{class} y="{y}">{library}</text>"#),
            format!(
                r#"<rect{class} x="{BARS_X}" y="{}" width="{length:.0}" height="14"/>"#,
                y - 12
            ),
            format!(
                r#"<text x="{BARS_X}" dx="{:.0}" y="{y}">{text}{star}</text>"#,
                length + 6.0
            ),
        ]);
    }
    svg
}
