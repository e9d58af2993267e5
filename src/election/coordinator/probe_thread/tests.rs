use std::{
    future::ready,
    io::{ErrorKind, Read, Write},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    time::Instant,
};

use futures_util::FutureExt;
use tokio::sync::oneshot;

use crate::{
    DeploymentMode, LeaderElectionCoordinator, LeaderElector, Ttl, election::simulation::secs,
    lock::InMemoryLockService,
};

const LOCAL: &str = "127.0.0.1:0";

fn elector() -> LeaderElector {
    LeaderElector::new(InMemoryLockService::new())
}

/// Blocks the test's runtime. Returns the status and the body.
fn get(address: impl Into<SocketAddr>, path: &str) -> String {
    let mut connection = TcpStream::connect(address.into()).unwrap();
    connection.set_read_timeout(Some(secs(60.0))).unwrap();
    write!(connection, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let reply = std::io::read_to_string(connection).unwrap();
    let (head, body) = reply.split_once("\r\n\r\n").unwrap();
    format!("{} {}", head.split(' ').nth(1).unwrap(), body.trim_end())
}

#[tokio::test]
async fn an_election_serves_its_probes_until_its_last_clone_is_dropped() {
    let election = elector().campaign("orders").unwrap();
    let address = election.clone().serve_probes(LOCAL).unwrap();
    assert_eq!(get(address, "/readyz?verbose"), "200 ok");
    assert!(get(address, "/livez").starts_with("404 this address serves only /healthz"));
    election.resign(secs(60.0)).await.unwrap();
    assert_eq!(get(address, "/readyz"), "503 stopping");
    assert_eq!(get(address, "/healthz"), "200 ok");

    let mut idle = TcpStream::connect(address).unwrap();
    drop(election);
    assert!(!matches!(idle.read(&mut [0]), Ok(1..)));
}

#[tokio::test]
async fn a_failed_controller_fails_the_liveness_probe() {
    let election = elector().campaign("orders").unwrap();
    let address = election.serve_probes(LOCAL).unwrap();
    election.run_until_shutdown(|| async {}).await.unwrap_err();
    assert!(get(address, "/healthz").starts_with("503 the controller has failed"));
}

#[tokio::test]
async fn the_probes_answer_and_notice_the_stall_while_the_runtime_is_blocked() {
    let elector = elector().ttl(Ttl::from_secs(1).unwrap());
    let coordinator = LeaderElectionCoordinator::new(elector.watchdog(secs(1.0)).unwrap());
    let (sender, mut begun) = tokio::sync::mpsc::unbounded_channel();
    let work = move |leadership| {
        drop(sender.send(leadership));
        std::future::pending()
    };
    coordinator.register_and_start("orders", work);
    let address = coordinator.serve_probes(LOCAL).unwrap();
    let _leadership = begun.recv().await;
    let deadline = Instant::now() + secs(120.0);
    while !get(address, "/healthz").starts_with("503 work that has stalled") {
        assert!(Instant::now() < deadline);
        std::thread::sleep(secs(0.05));
    }
    assert_eq!(get(address, "/readyz"), "200 ok");
}

#[tokio::test]
async fn the_work_is_dropped_in_the_runtime_that_drops_the_coordinator() {
    struct SpawnsOnDrop(Option<oneshot::Sender<()>>);
    impl Drop for SpawnsOnDrop {
        fn drop(&mut self) {
            tokio::spawn(ready(self.0.take().unwrap()).map(|sender| sender.send(())));
        }
    }
    let (sender, dropped) = oneshot::channel();
    let state = Arc::new(SpawnsOnDrop(Some(sender)));
    let coordinator = LeaderElectionCoordinator::new(elector());
    let work = move |_| ready(Arc::clone(&state)).map(drop);
    coordinator
        .register("orders", DeploymentMode::SingleLeader, work)
        .unwrap();
    coordinator.serve_probes(LOCAL).unwrap();
    drop(coordinator);
    dropped.await.unwrap();
}

#[test]
fn a_port_alone_stands_for_ipv4_and_ipv6() {
    let coordinator = LeaderElectionCoordinator::new(elector());
    let port = coordinator.serve_probes(":0").unwrap().port();
    assert_eq!(get((Ipv4Addr::LOCALHOST, port), "/healthz"), "200 ok");
    if TcpListener::bind("[::1]:0").is_ok() {
        assert_eq!(get((Ipv6Addr::LOCALHOST, port), "/healthz"), "200 ok");
    }
}

#[tokio::test]
async fn an_unusable_address_is_named() {
    let coordinator = LeaderElectionCoordinator::new(elector());
    let taken = coordinator.serve_probes(LOCAL).unwrap().to_string();
    for (address, kind) in [
        (&*taken, ErrorKind::AddrInUse),
        ("8081", ErrorKind::InvalidInput),
        (":80810", ErrorKind::InvalidInput),
        ("", ErrorKind::InvalidInput),
    ] {
        let error = coordinator.serve_probes(address).unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(&format!("{address:?}")), "{error}");
    }
}
