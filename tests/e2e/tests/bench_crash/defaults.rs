//! Crashes with default settings and no operator, beside two other libraries. All run in Pods, with a TTL of 15 s.
//!
//! Each sample has a namespace and Pods of its own, so that it is a container's first crash. The times come from the Pods' logs.

use std::{
    fs,
    thread::{self, sleep},
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use leasewarden_e2e::eventually;
use serde_json::{Value, json};

use crate::{
    holders::{is_alive, signal},
    replicas::{exhaust_memory, namespace, readme_program, start},
    setting,
    support::{Namespace, node},
};

/// The kills are spread evenly over this time after the election. Each library renews a whole number of times in it.
const PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Kill,
    Memory,
    /// To the others, a frozen process looks like a lost node.
    Freeze,
}

struct Library {
    container: Value,
    /// Its log has this while it works, or when it begins to.
    works: &'static str,
}

impl Library {
    /// The program gets a new identity at each start, as its documentation advises.
    fn rival(program: &str) -> Self {
        let account = "/var/run/secrets/kubernetes.io/serviceaccount";
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "pod",
            "contexts": [{"name": "pod", "context": {"cluster": "pod", "user": "pod"}}],
            "clusters": [{"name": "pod", "cluster": {
                "server": "https://$(KUBERNETES_SERVICE_HOST)", "certificate-authority": format!("{account}/ca.crt"),
            }}],
            "users": [{"name": "pod", "user": {"tokenFile": format!("{account}/token")}}],
        });
        let script = format!(
            "echo '{kubeconfig}' >/dev/shm/kubeconfig; read id </proc/sys/kernel/random/uuid; read namespace <{account}/namespace
            exec /usr/local/bin/{program} --kubeconfig=/dev/shm/kubeconfig --namespace=$namespace --lease=invoices --id=$id"
        );
        Self {
            container: json!({"image": "leasewarden.local/rivals:1", "args": ["-c", script], "stdin": true}),
            works: r#""elected""#,
        }
    }

    /// The Pod that was the first to work after `since`, and when it did.
    fn next_worker(&self, namespace: &Namespace, since: SystemTime) -> (SystemTime, String) {
        eventually(("a Pod works in", &namespace.0), || {
            sleep(Duration::from_millis(200));
            let mut lines = Vec::new();
            for folder in fs::read_dir(node().folder().join("pod-logs")).ok()?.flatten() {
                let name = folder.file_name().into_string().ok()?;
                let Some(rest) = name.strip_prefix(&format!("{}_", namespace.0)) else {
                    continue;
                };
                for file in fs::read_dir(folder.path().join("worker"))
                    .into_iter()
                    .flatten()
                    .flatten()
                {
                    let log = fs::read_to_string(file.path()).unwrap_or_default();
                    for line in log.lines().filter(|line| line.contains(self.works)) {
                        let time: Timestamp = line.split(' ').next()?.parse().ok()?;
                        lines.push((SystemTime::from(time), rest.split('_').next()?.to_owned()));
                    }
                }
            }
            lines.into_iter().filter(|(time, _)| *time > since).min()
        })
    }

    /// Returns the time until the next leader works, and until the kubelet has restarted the container.
    fn crash(
        &self,
        namespace: &Namespace,
        fault: Fault,
        phase: Duration,
        (elected, pod): &mut (SystemTime, String),
    ) -> Times {
        let process = node().wait_for_process(&namespace.0, pod);
        let mut due = *elected + phase;
        while due < SystemTime::now() {
            due += PERIOD;
        }
        sleep(due.duration_since(SystemTime::now()).unwrap_or_default());
        let died = thread::scope(|scope| {
            match fault {
                Fault::Kill => signal("-KILL", process),
                Fault::Freeze => signal("-STOP", process),
                Fault::Memory => drop(scope.spawn(|| exhaust_memory(process))),
            }
            while fault != Fault::Freeze && is_alive(process) {
                sleep(Duration::from_millis(1));
            }
            SystemTime::now()
        });
        // A line that was written before the fault may get its time a little later.
        let next = self.next_worker(namespace, died + Duration::from_millis(50));
        let restart = if fault == Fault::Freeze {
            signal("-KILL", process);
            Duration::ZERO
        } else {
            let restarted = eventually("the container restarts", || {
                let new = node().process_of(&namespace.0, pod).ok();
                start_time(new.filter(|new| *new != process && is_alive(*new))?)
            });
            let reason = "-o=jsonpath={.status.containerStatuses[0].lastState.terminated.reason}";
            let reason = namespace.kubectl(&["get", "pod", pod, reason]);
            assert_eq!(reason == "OOMKilled", fault == Fault::Memory, "{reason}");
            restarted.duration_since(died).unwrap()
        };
        (*elected, *pod) = next;
        [elected.duration_since(died).unwrap(), restart]
    }

    /// The means for each of the faults, which hit the same replicas one after the other.
    fn measure(&self, name: &str, replicas: usize, faults: &[Fault], samples: u32) -> Vec<Times> {
        // Starting and removing Pods keeps the node busy, so no sample does that while another one measures.
        let namespaces = at_once(samples, |number| {
            let namespace = namespace(&format!("{name}-{number}"));
            for replica in 0..replicas {
                let spec = json!({"terminationGracePeriodSeconds": 1});
                start(
                    &namespace,
                    &format!("replica-{replica}"),
                    self.container.clone(),
                    spec,
                );
            }
            namespace.kubectl(&["wait", "pods", "--all", "--for=condition=Ready", "--timeout=3m"]);
            namespace
        });
        let all = at_once(samples, |number| {
            let namespace = &namespaces[number as usize];
            let mut leader = self.next_worker(namespace, SystemTime::UNIX_EPOCH);
            let phase = PERIOD * (2 * number + 1) / (2 * samples);
            let crash = |&fault| self.crash(namespace, fault, phase, &mut leader);
            faults.iter().map(crash).collect::<Vec<_>>()
        });
        at_once(samples, |number| {
            namespaces[number as usize].kubectl(&["delete", "pods", "--all"])
        });
        let mean = |fault: usize, column: usize| {
            all.iter().map(|times| times[fault][column]).sum::<Duration>() / samples
        };
        (0..faults.len())
            .map(|fault| [mean(fault, 0), mean(fault, 1)])
            .collect()
    }
}

type Times = [Duration; 2];

fn at_once<T: Send>(count: u32, task: impl Fn(u32) -> T + Sync) -> Vec<T> {
    let task = &task;
    thread::scope(|scope| {
        let threads: Vec<_> = (0..count)
            .map(|number| scope.spawn(move || task(number)))
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// When the container runtime began to start this process, to 10 ms.
fn start_time(process: u32) -> Option<SystemTime> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let ticks: u64 = stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()?;
    let uptime: f64 = fs::read_to_string("/proc/uptime")
        .ok()?
        .split(' ')
        .next()?
        .parse()
        .ok()?;
    Some(SystemTime::now() - Duration::from_secs_f64(uptime) + Duration::from_millis(ticks * 10))
}

#[test]
fn crashes() {
    let samples = setting("SAMPLES", "8").parse().unwrap();
    let ours = Library {
        container: readme_program(),
        works: "sent an invoice",
    };
    let libraries = [
        ours,
        Library::rival("kube-lease-manager-elector"),
        Library::rival("clientgo-elector"),
    ];
    let cases: [(usize, &[Fault], &[&str]); 5] = [
        (1, &[Fault::Kill, Fault::Kill], &["SIGKILL", "a second SIGKILL"]),
        (1, &[Fault::Memory], &["the memory limit"]),
        (3, &[Fault::Kill], &["SIGKILL"]),
        (3, &[Fault::Memory], &["the memory limit"]),
        (3, &[Fault::Freeze], &["a lost node"]),
    ];
    node();
    println!(
        "| replicas | fault | the kubelet's restart | Leasewarden | kube-lease-manager | client-go | ÷ the best rival |"
    );
    println!("|---|---|---|---|---|---|---|");
    for (case, (replicas, faults, names)) in cases.into_iter().enumerate() {
        let means =
            [0, 1, 2].map(|n| libraries[n].measure(&format!("crash-{case}-{n}"), replicas, faults, samples));
        for (fault, name) in names.iter().enumerate() {
            let [[ours, restart], [manager, _], [go, _]] = means.each_ref().map(|means| means[fault]);
            let ratio = ours.div_duration_f64(manager.min(go));
            println!(
                "| {replicas} | {name} | {restart:.2?} | {ours:.2?} | {manager:.1?} | {go:.1?} | {ratio:.2} |"
            );
        }
    }
}

#[test]
fn locks() {
    let namespace = namespace("short-locks");
    let script = "/usr/local/bin/short_locks && echo files in /dev/shm: /dev/shm/*";
    let container = json!({"image": "leasewarden.local/rivals:1", "args": ["-c", script]});
    start(&namespace, "locks", container, json!({"restartPolicy": "Never"}));
    namespace.kubectl(&[
        "wait",
        "pod/locks",
        "--for=jsonpath={.status.phase}=Succeeded",
        "--timeout=5m",
    ]);
    let log = namespace.kubectl(&["logs", "locks"]);
    // The shell keeps a pattern that matches nothing.
    println!("{}", log.replace("/dev/shm/*", "none"));
}
