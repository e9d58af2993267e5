//! Three replicas spread twelve streams, through a rolling update. Each Pod runs `leasewarden serve --spread`, and threads of the test
//! play the program beside it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use leasewarden_harness::blocking::eventually_within;

use crate::{
    holders::is_alive,
    programs::pods,
    support::{Namespace, living, node, pod_of},
};

const STREAMS: usize = 12;
/// This folder is writable in each Pod.
const SOCKET: &str = "/dev/shm/leasewarden.sock";
/// A replica whose claim has failed tries again only after a minute or two.
const LIMIT: Duration = Duration::from_secs(300);

/// How many streams each Pod leads.
type Loads = BTreeMap<String, usize>;

#[test]
fn twelve_streams_on_three_replicas_end_even_after_a_rollout() {
    let namespace = Namespace::new("spreading");
    pods(
        &namespace,
        3,
        &["serve", "--spread", &format!("--listen=unix:{SOCKET}")],
    );
    let deployment = Deployment {
        namespace: &namespace,
        begun: Instant::now(),
        with_clients: RefCell::default(),
        last_loads: RefCell::default(),
    };
    let old = deployment.wait_until("each stream has a leader", |_, loads| {
        loads.values().sum::<usize>() == STREAMS
    });

    namespace.kubectl(&["rollout", "restart", "deployment/program"]);
    deployment.wait_until("three new Pods lead 4, 4 and 4 streams", |pods, loads| {
        pods.iter()
            .all(|pod| !old.contains(pod) && loads.get(pod) == Some(&4))
    });
}

struct Deployment<'a> {
    namespace: &'a Namespace,
    begun: Instant,
    /// The Pods whose clients were started.
    with_clients: RefCell<BTreeSet<String>>,
    last_loads: RefCell<Loads>,
}

impl Deployment<'_> {
    /// Waits until exactly three Pods run and `holds` is true, and returns them. Meanwhile, it starts the clients of each new Pod.
    fn wait_until(&self, what: &str, holds: impl Fn(&[String], &Loads) -> bool) -> Vec<String> {
        eventually_within(LIMIT, what, || {
            // kubectl is expensive, and the Pods need the processors.
            sleep(Duration::from_millis(500));
            let pods =
                living(
                    &self
                        .namespace
                        .json(&["get", "pods", "--field-selector=status.phase=Running"]),
                );
            for pod in &pods {
                self.start_clients(pod)?;
            }
            let loads = self.loads();
            if self.last_loads.replace(loads.clone()) != loads {
                println!("after {:.0} s: {loads:?}", self.begun.elapsed().as_secs_f64());
            }
            (pods.len() == 3 && holds(&pods, &loads)).then_some(pods)
        })
    }

    /// Returns `None` if the Pod has no process.
    fn start_clients(&self, pod: &str) -> Option<()> {
        if self.with_clients.borrow().contains(pod) {
            return Some(());
        }
        let server = node().process_of(&self.namespace.0, pod).ok();
        let server = server.filter(|server| is_alive(*server))?;
        self.with_clients.borrow_mut().insert(pod.to_owned());
        for stream in 0..STREAMS {
            thread::spawn(move || {
                while is_alive(server) {
                    // It fails while the server starts or stops.
                    let _ = lead(server, stream);
                    sleep(Duration::from_millis(100));
                }
            });
        }
        Some(())
    }

    fn loads(&self) -> Loads {
        let leases = self
            .namespace
            .json(&["get", "leases", "-l", "app.kubernetes.io/component=stream-lock"]);
        let mut loads = Loads::new();
        for lease in leases["items"].as_array().unwrap() {
            let holder = lease["spec"]["holderIdentity"].as_str();
            if let Some(holder) = holder.filter(|holder| !holder.is_empty()) {
                *loads.entry(pod_of(holder)).or_default() += 1;
            }
        }
        loads
    }
}

/// Waits and leads, until the server asks it to stop.
fn lead(server: u32, stream: usize) -> io::Result<()> {
    let mut connection = UnixStream::connect(format!("/proc/{server}/root{SOCKET}"))?;
    let request = format!(
        "POST /v1/streams/stream-{stream}/lead HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    );
    connection.write_all(request.as_bytes())?;
    for line in BufReader::new(connection).lines() {
        if line?.contains(r#""event":"stopping""#) {
            break;
        }
    }
    Ok(())
}
