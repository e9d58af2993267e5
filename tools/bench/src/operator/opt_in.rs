//! Measures crash takeover in many namespaces that have opted in, and the cost of those whose leaders ask for it without a binding.
//!
//! The operator has the permissions that the chart gives it, so the API server really denies it the others.

use std::{fmt, ops::Range, time::Duration};

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api,
    api::ListParams,
    runtime::{WatchStreamExt, watcher},
};
use leasewarden::crd::{CRASH_TAKEOVER, ChangeStreamLeader};
use leasewarden_harness::{Process, eventually_within, free_port, http::get};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, interval, sleep, timeout};

use super::{
    Error, Options,
    footprint::send,
    pods::{crash, create_pod, lead},
    stage::{LIMIT, Stage},
};
use crate::{
    process::{Cpu, memory},
    progress,
    stats::Summary,
};

const ACCOUNT: &str = "leasewarden-system:leasewarden";
/// A container that never crashes.
const RUNNING: usize = usize::MAX;
const CRASH_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// How many namespaces have opted in. As many have not.
    namespaces: usize,
    /// From when a Pod's status is sent until a watch shows the release, in seconds.
    one: Summary,
    many: Summary,
    /// Requests per second, before the other namespaces opt in.
    requests_without_binding: f64,
    /// Requests per second with all namespaces, while nothing crashes.
    requests: f64,
    cores: f64,
    /// The most resident memory of an operator that has started with all namespaces.
    most_mib: f64,
}

pub(crate) async fn measure(options: &Options) -> Result<Report, Error> {
    let namespaces = options.namespaces;
    if namespaces == 0 {
        return Err(Error::Failed("--namespaces must be at least 1".to_owned()));
    }
    let pods = (options.pods / namespaces).max(1);
    let stage = Stage::new(options).await?;
    grant_as_the_chart(&stage).await?;

    progress("measuring crash takeover in one namespace");
    add_teams(&stage, 0..1, pods).await?;
    let operator = Operator::start(&stage)?;
    wait_for(&stage, "InEffect", 1).await;
    let one = crashes(&stage, options, 1).await?;

    progress(&format!("measuring {namespaces} namespaces without a binding"));
    add_teams(&stage, namespaces..2 * namespaces, 0).await?;
    wait_for(&stage, "NotEnabled", namespaces).await;
    let requests_without_binding = operator.requests_per_second(options.window()).await;
    drop(operator);

    progress(&format!("measuring {namespaces} namespaces that have opted in"));
    lead(&stage, &namespace(0), RUNNING).await?;
    add_teams(&stage, 1..namespaces, pods).await?;
    // A new operator lists all Pods at once, which needs the most memory.
    let operator = Operator::start(&stage)?;
    wait_for(&stage, "InEffect", namespaces).await;
    let many = crashes(&stage, options, namespaces).await?;
    let cpu = Cpu::start(operator.process.id())?;
    let report = Report {
        namespaces,
        one,
        many,
        requests_without_binding,
        requests: operator.requests_per_second(options.window()).await,
        cores: cpu.cores()?,
        most_mib: memory(operator.process.id())?.1,
    };
    drop(operator);
    stage.end().await?;
    Ok(report)
}

fn namespace(team: usize) -> String {
    format!("team-{team}")
}

/// Creates the operator's `ClusterRole` and binds it. Also creates the role for the opt-in.
async fn grant_as_the_chart(stage: &Stage) -> Result<(), Error> {
    let rule = |group, resource, verbs: &[&str]| json!({"apiGroups": [group], "resources": [resource], "verbs": verbs});
    let operator = [
        rule("coordination.k8s.io", "leases", &["get", "list", "watch"]),
        rule(
            "leasewarden.dev",
            "changestreamleaders",
            &["list", "watch", "create", "patch", "delete"],
        ),
        rule("leasewarden.dev", "changestreamleaders/status", &["update"]),
        rule("events.k8s.io", "events", &["create", "patch"]),
    ];
    let opt_in = [
        rule("", "pods", &["list", "watch"]),
        rule("coordination.k8s.io", "leases", &["create", "update"]),
    ];
    for (name, rules) in [("operator", &operator[..]), ("opt-in", &opt_in)] {
        let object = json!({"metadata": {"name": name}, "rules": rules});
        create_rbac(stage, "clusterroles", &object).await?;
    }
    create_rbac(stage, "clusterrolebindings", &binding("operator")).await
}

fn binding(role: &str) -> Value {
    let user = format!("system:serviceaccount:{ACCOUNT}");
    json!({
        "metadata": {"name": role}, "roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "User", "name": user}],
    })
}

async fn create_rbac(stage: &Stage, path: &str, object: &Value) -> Result<(), Error> {
    let request = http::Request::post(format!("/apis/rbac.authorization.k8s.io/v1/{path}"));
    send(&stage.client, request, "application/json", object).await
}

/// Creates namespaces, each with a leader that asks for crash takeover. If they get Pods, they opt in too.
async fn add_teams(stage: &Stage, teams: Range<usize>, pods: usize) -> Result<(), Error> {
    let add = async |team| {
        let namespace = namespace(team);
        stage.namespace(&namespace).await?;
        if pods > 0 {
            let path = format!("namespaces/{namespace}/rolebindings");
            create_rbac(stage, &path, &binding("opt-in")).await?;
            for pod in 0..pods {
                create_pod(stage, &namespace, pod).await?;
            }
        }
        lead(stage, &namespace, RUNNING).await
    };
    stream::iter(teams).map(Ok).try_for_each_concurrent(24, add).await
}

/// Waits until the condition `CrashTakeover` of this many streams has this reason.
async fn wait_for(stage: &Stage, reason: &str, streams: usize) {
    let objects = Api::<ChangeStreamLeader>::all(stage.client.clone());
    eventually_within(LIMIT, reason, async || {
        sleep(Duration::from_secs(1)).await;
        let objects = objects.list(&ListParams::default()).await.into_iter().flatten();
        let conditions = objects.filter_map(|object| object.status?.condition(CRASH_TAKEOVER).cloned());
        conditions.filter(|condition| condition.reason == reason).count() == streams
    })
    .await;
}

/// Crashes the leaders of the first `teams` namespaces in turn.
async fn crashes(stage: &Stage, options: &Options, teams: usize) -> Result<Summary, Error> {
    let config = watcher::Config::default().labels("app.kubernetes.io/managed-by=leasewarden");
    let mut leases = watcher(Api::all(stage.client.clone()), config)
        .applied_objects()
        .boxed();
    // The condition `InEffect` does not wait for the list of Pods, but a release does. So this round is not timed.
    for team in 0..teams {
        time_release(stage, &mut leases, team, RUNNING - 1).await?;
    }
    let (mut ticks, end) = (interval(CRASH_INTERVAL), Instant::now() + options.window());
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut seconds = Vec::new();
    while ticks.tick().await < end {
        let nth = seconds.len();
        // The operator remembers exits, so each crash needs a container that no other has had.
        let container = 1_000_000 * teams + nth;
        seconds.push(
            time_release(stage, &mut leases, nth % teams, container)
                .await?
                .as_secs_f64(),
        );
    }
    Summary::of(seconds).ok_or_else(|| Error::Failed("--seconds must be at least 1".to_owned()))
}

/// Lets a container lead and crash. Returns the time from sending its Pod's status until the watch shows the release.
async fn time_release(
    stage: &Stage,
    leases: &mut BoxStream<'_, watcher::Result<Lease>>,
    team: usize,
    container: usize,
) -> Result<Duration, Error> {
    let namespace = namespace(team);
    let mut until_holder_is = async |holder: &str| loop {
        let Ok(Some(Ok(lease))) = timeout(LIMIT, leases.next()).await else {
            return Err(Error::Failed(format!(
                "the watch has not shown the holder {holder:?} in {namespace}"
            )));
        };
        let shown = lease.spec.and_then(|spec| spec.holder_identity);
        if lease.metadata.namespace.as_ref() == Some(&namespace) && shown.as_deref() == Some(holder) {
            return Ok(());
        }
    };
    lead(stage, &namespace, container).await?;
    until_holder_is("a").await?;
    let sent = Instant::now();
    crash(stage, &namespace, 0, container).await?;
    until_holder_is("").await?;
    Ok(sent.elapsed())
}

/// An operator for all namespaces, and the URL of its metrics.
struct Operator {
    process: Process,
    metrics: String,
    _folder: tempfile::TempDir,
}

impl Operator {
    fn start(stage: &Stage) -> Result<Self, Error> {
        let folder = tempfile::tempdir()?;
        let kubeconfig = folder.path().join("kubeconfig");
        let user = format!("system:serviceaccount:{ACCOUNT}");
        // The group decides the priority level of its requests.
        let groups = ["system:serviceaccounts"];
        stage
            .plane
            .write_kubeconfig_for_user(&kubeconfig, &user, &groups)?;
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = stage.command();
        command.args(["--leader-election=false", "--health-probe-bind-address="]);
        command.args(["--opt-in-role=opt-in", "--opt-in-service-account", ACCOUNT]);
        command.args(["--metrics-bind-address", &address]);
        Ok(Self {
            process: Process::start_uncaptured(command.env("KUBECONFIG", kubeconfig)),
            metrics: format!("http://{address}/metrics"),
            _folder: folder,
        })
    }

    async fn requests_per_second(&self, window: Duration) -> f64 {
        let sent = async || -> f64 {
            let page = get(&self.metrics).await.body;
            let series = page
                .lines()
                .filter(|line| line.starts_with("leasewarden_api_requests_total"));
            series
                .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
                .sum()
        };
        let before = sent().await;
        sleep(window).await;
        (sent().await - before) / window.as_secs_f64()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            namespaces,
            one,
            many,
            ..
        } = self;
        writeln!(
            f,
            "| from a Pod's status to the release | 1 namespace | {namespaces}, beside {namespaces} without a binding | ratio |\n|---|---|---|---|"
        )?;
        for (what, one, many) in [
            ("median", one.median, many.median),
            ("99th percentile", one.p99, many.p99),
        ] {
            writeln!(
                f,
                "| {what} | {:.0} ms | {:.0} ms | {:.1} |",
                one * 1000.0,
                many * 1000.0,
                many / one
            )?;
        }
        writeln!(
            f,
            "\n{} and {} crashes.\n\n| the operator | |\n|---|---|",
            one.n, many.n
        )?;
        writeln!(
            f,
            "| requests per second for the namespaces without a binding | {:.1} |",
            self.requests_without_binding
        )?;
        writeln!(
            f,
            "| requests per second for all namespaces | {:.1} |",
            self.requests
        )?;
        writeln!(f, "| CPU | {:.2} cores |", self.cores)?;
        writeln!(f, "| most memory | {:.0} MiB |", self.most_mib)
    }
}
