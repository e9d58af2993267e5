//! The second part of `make bench ARGS=controller`: the API server is killed, and serves again 45 s later. An object is created just then, and
//! the time runs until its first reconcile. Two replicas of each library go through the same outage.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api,
    api::{DeleteParams, PostParams},
};
use leasewarden_harness::{
    electors::{Elector, Event, What},
    now,
};
use tokio::{runtime::Runtime, time::timeout};

use super::{controller::SIDES, pairs::at_once};
use crate::{
    Error,
    election::{
        report::time,
        side::Side,
        stage::{LIMIT, Stage, leads, seconds},
    },
    progress,
    stats::Summary,
};

/// The API server needs about 1 s more to start.
const DOWN: Duration = Duration::from_secs(44);
/// How soon a replica that has exited starts again. The kubelet's backoff would be longer.
const RESTART: Duration = Duration::from_secs(1);
/// It is on the last page of a list. When kube lists again, it loses the reconcile of a new object on an earlier page, because its cache
/// lacks that object until the list ends. The Rust rivals would then never finish.
const NEW: &str = "object-new";

/// Returns the table. The objects must exist.
pub(super) fn measure(stage: &Stage, objects: u32, outages: u32) -> Result<String, Error> {
    let mut rounds = Vec::new();
    for round in 1..=outages {
        progress(&format!("outage {round} of {outages}"));
        rounds.push(outage(stage, objects, round)?);
    }
    let mut lines = vec![
        "| library | from the end of the outage, median | longest | from leading again, median | longest |"
            .to_owned(),
        "|---|---|---|---|---|".to_owned(),
    ];
    for (nth, side) in SIDES.iter().enumerate() {
        let samples: Vec<_> = rounds.iter().map(|round| &round[nth]).collect();
        let cells = |times: Vec<f64>| match Summary::of(times) {
            Some(times) => format!("{} | {}", time(times.median), time(times.worst)),
            None => "it never stopped leading |".to_owned(),
        };
        let whole = cells(samples.iter().map(|sample| sample.from_end).collect());
        let leading = cells(samples.iter().filter_map(|sample| sample.from_leading).collect());
        lines.push(format!("| {} | {whole} | {leading} |", side.name()));
    }
    Ok(lines.join("\n"))
}

/// The seconds until the first reconcile of the new object.
struct Sample {
    from_end: f64,
    from_leading: Option<f64>,
}

/// A sample for each of [`SIDES`].
fn outage(stage: &Stage, objects: u32, round: u32) -> Result<Vec<Sample>, Error> {
    let namespace = format!("recovery-{round}");
    stage.namespaces(std::slice::from_ref(&namespace))?;
    let start = |side: Side, nth: usize| {
        let (id, options) = (format!("replica-{nth}"), [format!("--objects={objects}")]);
        side.start(
            stage.plane.kubeconfig_path(),
            &namespace,
            &id,
            &side.leases("recovery", 1),
            &options,
        )
    };
    let pairs = at_once(SIDES, |side| {
        let leader = start(side, 0)?;
        leads(&leader, 1)?;
        let pair = [leader, start(side, 1)?];
        for replica in &pair {
            let ready = replica.wait_for(|event| event.event == What::Ready, LIMIT);
            ready.ok_or("a replica did not fill its cache")?;
        }
        Ok((side, pair))
    });
    let pairs = pairs.into_iter().collect::<Result<Vec<_>, _>>()?;
    // Each round hits another moment between two renewals.
    sleep(Duration::from_secs(u64::from(round % 5) + 1));

    let (runtime, began) = (Runtime::new()?, now());
    let _entered = runtime.enter();
    let api = Api::<ConfigMap>::namespaced(stage.plane.client()?, &format!("objects-{objects}"));
    let (ended, events) = std::thread::scope(|scope| {
        let watching =
            scope.spawn(|| at_once(pairs, |(side, pair)| until_noticed(pair, |nth| start(side, nth))));
        (runtime.block_on(interrupt(stage, &api)), watching.join())
    });
    let (ended, events) = (ended?, events.map_err(|_| "a measurement panicked")?);
    runtime.block_on(timeout(LIMIT, api.delete(NEW, &DeleteParams::default())))??;
    let sample = |(elected, noticed): (u64, u64)| Sample {
        from_end: seconds(ended, noticed),
        from_leading: (elected > began).then(|| seconds(elected.max(ended), noticed)),
    };
    progress(&format!("it lasted {}", time(seconds(began, ended))));
    let mut samples = Vec::new();
    for (side, times) in SIDES.iter().zip(events) {
        samples.push(sample(times.map_err(|why| format!("{}: {why}", side.name()))?));
    }
    Ok(samples)
}

/// Returns when the outage ended.
async fn interrupt(stage: &Stage, api: &Api<ConfigMap>) -> Result<u64, Error> {
    stage.plane.kill_apiserver().await?;
    tokio::time::sleep(DOWN).await;
    stage.plane.start_apiserver_for_leases().await?;
    let (ended, mut object) = (now(), ConfigMap::default());
    object.metadata.name = Some(NEW.to_owned());
    timeout(LIMIT, api.create(&PostParams::default(), &object)).await??;
    Ok(ended)
}

/// Keeps both replicas running until one reconciles the new object. Returns when that one was last elected, and when it reconciled.
fn until_noticed(
    mut pair: [Elector; 2],
    start: impl Fn(usize) -> Result<Elector, Error>,
) -> Result<(u64, u64), Error> {
    let deadline = Instant::now() + DOWN + LIMIT;
    while Instant::now() < deadline {
        for (nth, replica) in pair.iter_mut().enumerate() {
            let events = replica.events();
            if let Some(noticed) = events.iter().find(|event| event.event == What::Noticed) {
                let is_election = |event: &&Event| event.event == What::Elected && event.at <= noticed.at;
                // The Go program prints its election beside its first reconciles, so that line may come a moment later.
                return Ok((events.iter().rfind(is_election).unwrap_or(noticed).at, noticed.at));
            }
            if replica.has_ended() {
                *replica = start(nth)?;
            }
        }
        sleep(RESTART);
    }
    let last = pair.map(|replica| replica.events().pop().map(|event| event.event));
    Err(format!("it did not reconcile after the outage. Its last events: {last:?}").into())
}
