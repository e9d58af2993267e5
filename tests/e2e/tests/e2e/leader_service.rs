//! Requests to the Service of `docs/leader-service.md`, through a real kube-proxy. The Pods run `examples/order_server.rs`.

use std::{
    io::{self, Write as _},
    net::{SocketAddr, TcpStream},
    process::Command,
    time::{Duration, UNIX_EPOCH},
};

use leasewarden_e2e::{KubeProxy, eventually};

use crate::support::{Namespace, living, node, pod_of, yaml};

const GUIDE: &str = include_str!("../../../../docs/leader-service.md");
const SIDECAR: &str = include_str!("../../../../docs/sidecar.md");
/// kube-proxy picks a Pod at random. With two Pods behind the Service, one gets so many requests in a row once in a billion tries.
const IN_A_ROW: usize = 30;
/// A frozen Pod accepts a connection, and never answers. A request that is only slow starts the count again.
const TIMEOUT: Duration = Duration::from_millis(250);

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn signal(name: &str, processes: &str) {
    // The result does not count, because a process may have ended with another one.
    let mut kill = Command::new("kill");
    kill.args(["-s", name]).args(processes.lines()).output().unwrap();
}

struct Shop {
    namespace: Namespace,
    service: SocketAddr,
    _proxy: KubeProxy,
}

impl Shop {
    fn deploy(name: &str, manifest: &str) -> Self {
        let namespace = Namespace::new(name);
        let proxy = KubeProxy::start(node()).unwrap();
        namespace.apply(manifest);
        let address = "--output=jsonpath={.spec.clusterIP}:{.spec.ports[0].port}";
        let address = namespace.kubectl(&["get", "service", "orders-leader", address]);
        let shop = Self {
            namespace,
            service: address.parse().unwrap(),
            _proxy: proxy,
        };
        shop.wait_for_rollout();
        shop
    }

    fn wait_for_rollout(&self) {
        let status = ["rollout", "status", "deployment/shop", "--timeout=180s"];
        self.namespace.kubectl(&status);
    }

    /// The ids of the holder's Pod's processes whose names match, one per line.
    fn processes(&self, holder: &str, names: &str) -> String {
        let member = node().wait_for_process(&self.namespace.0, &pod_of(holder));
        output(Command::new("pgrep").args(["--nslist=net", &format!("--ns={member}"), names]))
    }

    /// Sends a request on a new connection, and returns the Pod that answers.
    fn request(&self) -> io::Result<String> {
        let mut connection = TcpStream::connect_timeout(&self.service, TIMEOUT)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        connection.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let reply = io::read_to_string(connection)?;
        Ok(reply.lines().last().unwrap_or_default().to_owned())
    }

    /// Waits until the holder of the lock answers all requests, and is none of the `former` holders or Pods. Returns it, and the seconds since it took over.
    fn only_leader_answers(&self, former: &[String]) -> (String, f64) {
        eventually(("only the leader answers, after", former), || {
            // A machine that stands still can cause a further takeover, so each try reads the Lease.
            let spec = &self.namespace.lease("orders")["spec"];
            let holder = spec["holderIdentity"].as_str().unwrap_or_default().to_owned();
            let pod = pod_of(&holder);
            if pod.is_empty() || former.contains(&holder) || former.contains(&pod) {
                return Err(format!("the holder is {holder:?}"));
            }
            let now = UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
            for _ in 0..IN_A_ROW {
                match self.request() {
                    Ok(answer) if answer == pod => {}
                    other => return Err(format!("{pod} leads, and a request got {other:?}")),
                }
            }
            let acquired = spec["acquireTime"].as_str().unwrap();
            let acquired = output(Command::new("date").args(["--date", acquired, "+%s.%N"]));
            Ok((holder, now - acquired.trim().parse::<f64>().unwrap()))
        })
    }

    fn leader(&self) -> String {
        self.only_leader_answers(&[]).0
    }

    fn follows_takeover(&self, cause: &str, former: &[String]) {
        let (_, seconds) = self.only_leader_answers(former);
        println!("{cause}: only the new leader answered {seconds:.1} s after the takeover");
    }

    fn follows_freeze(&self, cause: &str, names: &str) {
        let leader = self.leader();
        let frozen = self.processes(&leader, names);
        // The kubelet would take the Pod out of the Service too, when its probes have failed.
        let freeze = || {
            signal("STOP", &frozen);
            self.follows_takeover(cause, &[leader]);
            signal("CONT", &frozen);
        };
        node().restart_kubelet(freeze).unwrap();
    }
}

#[test]
fn requests_reach_only_the_new_leader_of_run_after_a_freeze_a_crash_and_a_rolling_update() {
    let shop = Shop::deploy("leader-run", yaml(GUIDE, 0));
    shop.follows_freeze("run, freeze", ".");

    // Without a kubelet, the Pod stays ready, as after the crash of a node. So only the new leader can take it out of the Service.
    let leader = shop.leader();
    let processes = shop.processes(&leader, "leasewarden");
    let crash = || {
        signal("KILL", &processes);
        shop.follows_takeover("run, crash", &[leader]);
    };
    node().restart_kubelet(crash).unwrap();

    let old = living(&shop.namespace.json(&["get", "pods"]));
    shop.namespace.kubectl(&["rollout", "restart", "deployment/shop"]);
    shop.follows_takeover("run, rolling update", &old);
    shop.wait_for_rollout();
    shop.only_leader_answers(&old);
}

#[test]
fn requests_leave_a_pod_that_still_answers_while_its_sidecar_is_frozen() {
    let (_, service_and_role) = yaml(GUIDE, 0).split_once("\n---").unwrap();
    let (deployment, _) = yaml(SIDECAR, 0).split_once("\n---").unwrap();
    let (head, _) = deployment.split_once("curlimages/").unwrap();
    let (_, rest) = deployment.split_once("  done").unwrap();
    let head = head.replace("[serve,", "[serve, --label-leader,");
    // As the first process of its container, the server ignores SIGTERM.
    let deployment =
        format!("{head}shop:1\n          args: [sidecar]{rest}\n      terminationGracePeriodSeconds: 1");
    let shop = Shop::deploy("leader-serve", &format!("{deployment}\n---{service_and_role}"));
    shop.follows_freeze("serve, freeze", "leasewarden");
}
