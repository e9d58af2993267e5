//! Faults that need root: wrong wall clocks, a cut network, and an API server that lags behind etcd. Each test proves that its fault
//! happened, and that two instances never led at once.
//!
//! The instances are processes on the node. They run `examples/coordinator.rs`, which logs when it starts and stops leading `orders`.

use std::{fs::File, path::PathBuf, process::Command, sync::atomic::Ordering};

use leasewarden_e2e::eventually;
use leasewarden_harness::{Process, command};

use crate::{
    second::{Link, SecondServer},
    support::{Namespace, node},
};

/// A process that competes for `orders` and `payments`. It is killed when this is dropped.
struct Instance {
    _process: Process,
    log: PathBuf,
}

impl Instance {
    /// Starts an instance. `before` is a command that runs the program.
    fn start(namespace: &Namespace, name: &str, before: &[String]) -> Self {
        Self::start_at(namespace, name, before, port())
    }

    /// Starts an instance that uses the API server on this port.
    fn start_at(namespace: &Namespace, name: &str, before: &[String], at: u16) -> Self {
        let log = node().folder().join(format!("{}-{name}.log", namespace.0));
        let kubeconfig = node().folder().join(format!("{}-{name}.kubeconfig", namespace.0));
        // The library uses the namespace of the kubeconfig's context.
        let text = std::fs::read_to_string(node().plane().kubeconfig_path()).unwrap();
        std::fs::write(
            &kubeconfig,
            text.replace(&format!(":{}", port()), &format!(":{at}")),
        )
        .unwrap();
        let mut kubectl = node().plane().kubectl();
        kubectl.env("KUBECONFIG", &kubeconfig);
        let set = kubectl
            .args(["config", "set-context", "--current", "--namespace", &namespace.0])
            .output()
            .unwrap();
        assert!(set.status.success(), "{set:?}");
        let program = std::env::var("LEASEWARDEN_E2E_COORDINATOR").unwrap();
        let words: Vec<&str> = before
            .iter()
            .map(String::as_str)
            .chain([program.as_str()])
            .collect();
        let out = File::create(&log).unwrap();
        let mut instance = command(words[0]);
        instance
            .args(&words[1..])
            .env("KUBECONFIG", kubeconfig)
            .env("POD_NAME", name)
            .env("NO_COLOR", "1")
            .stdout(out.try_clone().unwrap())
            .stderr(out);
        Self {
            _process: Process::start_uncaptured(&mut instance),
            log,
        }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns when it first logged this message.
    fn logged(&self, message: &str) -> Option<String> {
        let log = self.log();
        let line = log.lines().find(|line| line.contains(message))?;
        Some(line.split_whitespace().next()?.to_owned())
    }

    fn leads(&self) {
        eventually(format!("{} leads", self.log.display()), || {
            self.log().contains("leading orders").then_some(())
        });
    }
}

/// Sets the wall clock of a command. This does not use the program `faketime`, because a kill would only reach `faketime` and not the
/// command.
fn shifted(by: &str) -> [String; 3] {
    let folders = std::fs::read_dir("/usr/lib").unwrap().filter_map(Result::ok);
    let library = folders
        .map(|folder| folder.path().join("faketime/libfaketime.so.1"))
        .find(|library| library.is_file())
        .expect("libfaketime");
    [
        "env".to_owned(),
        format!("LD_PRELOAD={}", library.display()),
        format!("FAKETIME={by}"),
    ]
}

fn port() -> u16 {
    node().plane().kube_config().cluster_url.port_u16().unwrap()
}

fn holder(namespace: &Namespace) -> String {
    let lease = namespace.lease("orders");
    lease["spec"]["holderIdentity"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

fn token(namespace: &Namespace) -> String {
    namespace.lease("orders")["metadata"]["annotations"].to_string()
}

#[test]
fn wrong_wall_clocks_cause_no_early_takeover_and_no_lost_lock() {
    let namespace = Namespace::new("clocks");
    let behind = Instance::start(&namespace, "behind", &shifted("-3h"));
    behind.leads();
    let renewed = |text: &str| namespace.lease("orders")["spec"]["renewTime"].as_str() != Some(text);
    let first = namespace.lease("orders")["spec"]["renewTime"]
        .as_str()
        .unwrap()
        .to_owned();
    // The time by this machine's clock, to the hour.
    let hour = |from_now: &str| {
        let date = Command::new("date")
            .args(["-u", "-d", from_now, "+%Y-%m-%dT%H"])
            .output()
            .unwrap();
        String::from_utf8(date.stdout).unwrap().trim().to_owned()
    };
    assert!(first < hour("-2 hours"), "its clock is not behind: {first}");
    let ahead = Instance::start(&namespace, "ahead", &shifted("+3h"));
    let mut seen = first;
    for _ in 0..4 {
        eventually("the leader renews", || renewed(&seen).then_some(()));
        seen = namespace.lease("orders")["spec"]["renewTime"]
            .as_str()
            .unwrap()
            .to_owned();
        assert!(holder(&namespace).starts_with("behind_"));
    }
    assert!(!ahead.log().contains("leading orders"), "{}", ahead.log());
    assert_eq!(
        behind.log().matches("leading orders").count(),
        1,
        "{}",
        behind.log()
    );
    // It takes over when the leader is gone.
    drop(behind);
    ahead.leads();
    let renewed = namespace.lease("orders")["spec"]["renewTime"].to_string();
    assert!(
        *renewed.trim_matches('"') > *hour("+2 hours"),
        "its clock is not ahead: {renewed}"
    );
}

#[test]
fn a_leader_without_a_network_stops_before_another_one_starts() {
    let namespace = Namespace::new("cut");
    let ip = |args: &[&str]| {
        let done = Command::new("ip").args(args).output().unwrap();
        assert!(done.status.success(), "{args:?}: {done:?}");
    };
    // A network namespace, with a virtual cable to the bridge on which the API server listens.
    ip(&["netns", "add", "far"]);
    ip(&[
        "link", "add", "cable", "type", "veth", "peer", "name", "eth0", "netns", "far",
    ]);
    ip(&["link", "set", "cable", "master", "cni0", "up"]);
    ip(&[
        "netns",
        "exec",
        "far",
        "ip",
        "address",
        "add",
        "10.88.200.1/16",
        "dev",
        "eth0",
    ]);
    ip(&["netns", "exec", "far", "ip", "link", "set", "eth0", "up"]);
    let port = port().to_string();
    let to = format!("10.88.0.1:{port}");
    // Its kubeconfig has the loopback address, so forward that over the cable.
    ip(&["netns", "exec", "far", "ip", "link", "set", "lo", "up"]);
    ip(&[
        "netns",
        "exec",
        "far",
        "sysctl",
        "-q",
        "-w",
        "net.ipv4.conf.all.route_localnet=1",
    ]);
    let nat = |chain: &str, rest: &[&str]| {
        let rule = ["netns", "exec", "far", "iptables", "-t", "nat", "-A", chain];
        ip(&[&rule[..], rest].concat());
    };
    nat(
        "OUTPUT",
        &[
            "-d",
            "127.0.0.1",
            "-p",
            "tcp",
            "--dport",
            &port,
            "-j",
            "DNAT",
            "--to",
            &to,
        ],
    );
    nat(
        "POSTROUTING",
        &["-o", "eth0", "-j", "SNAT", "--to", "10.88.200.1"],
    );

    let far = Instance::start(
        &namespace,
        "far",
        &["ip", "netns", "exec", "far"].map(str::to_owned),
    );
    far.leads();
    let near = Instance::start(&namespace, "near", &["env".to_owned()]);
    let before = token(&namespace);
    ip(&["link", "set", "cable", "down"]);
    near.leads();
    // The first message says when the leader has noticed the loss. If its work had not ended then, it would log an error.
    let stopped = far.logged("this process no longer leads orders");
    let began = near.logged("this process leads orders");
    assert!(
        stopped.is_some() && stopped < began,
        "stopped at {stopped:?}, another began at {began:?}\n{}",
        far.log()
    );
    assert!(!far.log().contains("its work may still run"), "{}", far.log());
    assert_ne!(token(&namespace), before);
    ip(&["link", "set", "cable", "up"]);
    assert!(holder(&namespace).starts_with("near_"));
    assert_eq!(far.log().matches("leading orders").count(), 1, "{}", far.log());
    // It stands by again, and takes over when the leader is gone.
    drop(near);
    eventually("it leads once more", || {
        (far.log().matches("leading orders").count() == 2).then_some(())
    });
    drop(far);
    ip(&["netns", "delete", "far"]);
}

#[test]
fn a_standby_at_a_lagging_api_server_does_not_take_over_early() {
    let namespace = Namespace::new("lag");
    let etcd = node()
        .plane()
        .etcd_url()
        .unwrap()
        .trim_start_matches("http://")
        .parse()
        .unwrap();
    let link = Link::to(etcd);
    let second = SecondServer::start(&link);
    let plain = ["env".to_owned()];
    let leader = Instance::start(&namespace, "leader", &plain);
    leader.leads();
    let standby = Instance::start_at(&namespace, "standby", &plain, second.port);
    eventually("it stands by", || {
        standby.log().contains("standing by").then_some(())
    });
    let renewed = || {
        namespace.lease("orders")["spec"]["renewTime"]
            .as_str()
            .map(str::to_owned)
    };
    eventually("the second server has caught up", || {
        (second.renewed(&namespace)? == renewed()?).then_some(())
    });

    link.stands_still.store(true, Ordering::Relaxed);
    // For longer than a TTL, the standby sees no renewals.
    let mut seen = renewed().unwrap();
    for _ in 0..5 {
        eventually("the leader renews", || (renewed()? != seen).then_some(()));
        seen = renewed().unwrap();
        assert!(holder(&namespace).starts_with("leader_"));
    }
    let stale = second.renewed(&namespace).unwrap();
    assert!(stale < seen, "it does not lag: {stale}, {seen}");
    assert!(!standby.log().contains("leading orders"), "{}", standby.log());

    link.stands_still.store(false, Ordering::Relaxed);
    eventually("the second server has caught up", || {
        (second.renewed(&namespace)? >= seen).then_some(())
    });
    assert!(!standby.log().contains("leading orders"), "{}", standby.log());
    assert_eq!(
        leader.log().matches("leading orders").count(),
        1,
        "{}",
        leader.log()
    );
    drop(leader);
    standby.leads();
}
