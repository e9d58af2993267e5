//! `make bench ARGS=capacity`: how many of 100 streams keep their leaders, against the capacity of the API server.

use std::{path::PathBuf, thread::sleep, time::Duration};

use clap::Args;
use leasewarden_harness::now;

use super::{
    compare::join,
    leaders::{Leaders, until_all_led},
    plot::picture,
    throttle::Throttle,
};
use crate::{
    Error,
    election::{side::Side, stage::Stage},
    progress, setup,
};

const STREAMS: usize = 100;
/// A quarter, a half and four fifths of what Leasewarden needs.
const TOO_LITTLE: &[u32] = &[5, 10, 16];
const SETTLE: Duration = Duration::from_secs(120);
const STABLE: Duration = Duration::from_secs(60);

/// The trials of a round run side by side, and together stay within what the API server manages on two processors.
const ROUNDS: [&[(Side, Throttle, &[u32])]; 5] = [
    &[
        (Side::Ours, Throttle::Proxy, TOO_LITTLE),
        (Side::Ours, Throttle::AfterOutage, TOO_LITTLE),
    ],
    &[
        (Side::Ours, Throttle::Fairness, TOO_LITTLE),
        (Side::Ours, Throttle::Proxy, &[20, 40, 60, 120]),
    ],
    &[(Side::ClientGo, Throttle::Fairness, TOO_LITTLE)],
    &[(Side::ClientGo, Throttle::Proxy, &[5, 10, 16, 120])],
    &[(Side::ClientGo, Throttle::Proxy, &[20, 40, 60])],
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Draw the figures into this SVG file
    #[arg(long, value_name = "FILE", default_value = "docs/images/capacity.svg")]
    plot: PathBuf,
}

struct Point {
    side: Side,
    throttle: Throttle,
    capacity: u32,
    /// The streams that had one leader for the whole time [`STABLE`].
    stable: usize,
}

pub(crate) fn run(options: &Options) -> Result<(), Error> {
    setup::raise_open_file_limit()?;
    // A build must not slow down a measurement.
    Side::ClientGo.program()?;
    let (stage, mut points) = (Stage::new()?, Vec::new());
    progress("each round takes four minutes");
    println!(
        "| library | limited by | per second | stable leaders | never lost | all led after the limit ends |\n|---|---|---|---|---|---|"
    );
    for round in ROUNDS {
        std::thread::scope(|scope| {
            let (stage, mut trials) = (&stage, Vec::new());
            for &(side, throttle, capacities) in round {
                for &capacity in capacities {
                    trials.push(scope.spawn(move || measure(stage, side, throttle, capacity)));
                    // Starting needs the most requests.
                    sleep(Duration::from_secs(4));
                }
            }
            points.extend(trials.into_iter().map(join));
        });
    }
    let mut points = points.into_iter().collect::<Result<Vec<_>, _>>()?;
    points.sort_by_key(|point| point.capacity);
    std::fs::write(&options.plot, plot(&points))
        .map_err(|error| format!("cannot write {}: {error}", options.plot.display()))?;
    Ok(stage.plane.stop()?)
}

/// Also prints a row of the table.
fn measure(stage: &Stage, side: Side, throttle: Throttle, capacity: u32) -> Result<Point, Error> {
    let namespace = format!("{side:?}-{throttle:?}-{capacity}").to_lowercase();
    let (proxy, kubeconfig) = throttle.prepare(stage, &namespace)?;
    let leases = side.leases("capacity", STREAMS);
    let start = |id| side.start(kubeconfig.path(), &namespace, id, &leases, &[]);
    let replicas = [start("a")?, start("b")?, start("c")?];
    until_all_led(&replicas, STREAMS)?;
    sleep(side.period());

    let began = now();
    let limit = throttle.begin(stage, &proxy, &namespace, capacity)?;
    sleep(SETTLE);
    let settled = now();
    sleep(STABLE);
    let leaders = Leaders::of(&replicas);
    let [kept, stable] = [began, settled].map(|since| leaders.led_throughout(since, now()));
    drop(limit);
    let recovery = until_all_led(&replicas, STREAMS)?;
    println!(
        "| {} | {} | {capacity} | {stable} | {kept} | {recovery:.1} s |",
        side.name(),
        throttle.name()
    );
    Ok(Point {
        side,
        throttle,
        capacity,
        stable,
    })
}

fn plot(points: &[Point]) -> String {
    let (x, y) = (
        |capacity: u32| 70 + capacity * 9 / 2,
        |stable: usize| 370 - stable * 3,
    );
    let title = "Streams with a stable leader, against the capacity of the API server";
    let mut svg = vec![
        format!(r#"<text class="title" x="20" y="28">{title}</text>"#),
        r#"<text class="faint" x="20" y="46">more is better. 100 streams on 3 replicas, with a TTL of 15 s</text>"#.to_owned(),
        r#"<text x="340" y="410" text-anchor="middle">requests per second that the API server handles</text>"#.to_owned(),
    ];
    for capacity in (0..=120).step_by(20) {
        let x = x(capacity);
        svg.push(format!(r#"<line x1="{x}" x2="{x}" y1="70" y2="370"/><text class="faint" x="{x}" y="388" text-anchor="middle">{capacity}</text>"#));
    }
    for stable in (0..=STREAMS).step_by(20) {
        let y = y(stable);
        svg.push(format!(r#"<line x1="70" x2="610" y1="{y}" y2="{y}"/><text class="faint" x="63" y="{y}" dy="4" text-anchor="end">{stable}</text>"#));
    }
    for (side, class, color, label_y) in [
        (Side::ClientGo, "rival", "bar", 355),
        (Side::Ours, "ours", "ours", 335),
    ] {
        let mut line = Vec::new();
        for point in points
            .iter()
            .filter(|point| point.side == side && point.throttle == Throttle::Proxy)
        {
            let (x, y) = (x(point.capacity), y(point.stable));
            svg.push(format!(r#"<circle class="{class}" cx="{x}" cy="{y}" r="5"/>"#));
            line.push(format!("{x},{y}"));
        }
        svg.extend([
            format!(r#"<polyline style="stroke: var(--{color})" points="{}"/>"#, line.join(" ")),
            format!(r#"<circle class="{class}" cx="630" cy="{label_y}" r="5"/><text x="640" y="{label_y}" dy="4">{}</text>"#, side.name()),
        ]);
    }
    picture(title, 740, 425, &svg)
}
