//! Dead connections that only one end has noticed, replies that are too slow, and connections to a broken API server.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use kube::Config;
use leasewarden::{LeaderElector, LeaseLockService, election::Leader};
use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Fault, Match};
use leasewarden_harness::log;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};

use crate::support::{LIMIT, Namespace, Replica, eventually};

/// At this speed, a reply takes a minute and a half.
const SLOW: Duration = Duration::from_millis(60);

/// Checks that a leadership survives a fault of one renewal.
async fn outlives(name: &str, fault: Fault) {
    let ns = Namespace::new(name).await;
    let proxy = ns.proxy();
    // This TTL leaves the hedge 4.8 s, which is as long as `STEADY_TTL` leaves a renewal.
    let replica = Replica::new(ns.locks_behind(&proxy), "a", 12);
    let leadership = replica.leads().await;
    let renewals = Match::put(ns.path("orders"));
    let fault = match fault {
        // This fault happens only when the connection is used again. After a slow reply, the leader replaces it instead.
        Fault::TurnDeaf => proxy.rule(renewals, fault),
        _ => proxy.rule(renewals.nth(1), fault),
    };
    fault.wait_fired(1, LIMIT).await.unwrap();
    fault.remove();
    replica.renews(2).await;
    assert!(leadership.is_valid(), "{name}: {:?}", replica.events());
}

#[tokio::test]
async fn scenario_03_a_leader_survives_connections_that_are_dead_at_one_end() {
    tokio::join!(
        outlives("half-closed", Fault::HalfClose),
        outlives("deaf", Fault::TurnDeaf),
        outlives("slow-reply", Fault::SlowReply(SLOW)),
        outlives("slow-body", Fault::SlowBody(SLOW)),
    );
}

/// Passes bytes between a client and a server, as a load balancer does, so the two speak TLS and HTTP/2. Frozen connections stay open,
/// and nothing comes through them. New ones work.
struct Wire {
    address: SocketAddr,
    freeze: watch::Sender<()>,
    state: Arc<Mutex<State>>,
}

struct State {
    /// The server for new connections. Without one, they are closed.
    server: Option<SocketAddr>,
    opened: usize,
    closed: usize,
}

impl Wire {
    async fn new(server: SocketAddr) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (freeze, frozen) = watch::channel(());
        let state = Arc::new(Mutex::new(State {
            server: Some(server),
            opened: 0,
            closed: 0,
        }));
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let (mut frozen, state) = (frozen.clone(), Arc::clone(&shared));
                frozen.mark_unchanged();
                let Some(server) = state.lock().unwrap().server else {
                    continue;
                };
                tokio::spawn(async move {
                    let Ok(mut server) = TcpStream::connect(server).await else {
                        return;
                    };
                    state.lock().unwrap().opened += 1;
                    tokio::select! {
                        _ = copy_bidirectional(&mut client, &mut server) => state.lock().unwrap().closed += 1,
                        _ = frozen.changed() => std::future::pending().await,
                    }
                });
            }
        });
        Self {
            address,
            freeze,
            state,
        }
    }

    fn lead_to(&self, server: Option<SocketAddr>) {
        self.state.lock().unwrap().server = server;
    }

    fn opened(&self) -> usize {
        self.state.lock().unwrap().opened
    }

    fn open(&self) -> usize {
        let state = self.state.lock().unwrap();
        state.opened - state.closed
    }

    fn config(&self, mut config: Config) -> Config {
        config.cluster_url = format!("https://{}", self.address).parse().unwrap();
        config
    }
}

fn address_of(plane: &ControlPlane) -> SocketAddr {
    let url = plane.kube_config().cluster_url;
    url.authority().unwrap().as_str().parse().unwrap()
}

/// Two API servers with the same Leases. `broken` reaches their etcd through a wire.
struct TwoServers {
    broken: ControlPlane,
    healthy: ControlPlane,
    to_etcd: Wire,
    /// Both servers accept it.
    config: Config,
}

impl TwoServers {
    async fn start() -> Self {
        let tokens = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&tokens, "secret,tester,1,system:masters\n").unwrap();
        let plane = ControlPlane::builder()
            .without_controller_manager()
            .apiserver_arg(format!("--token-auth-file={}", tokens.path().display()));
        let healthy = plane.clone().start().await.unwrap();
        let etcd = healthy.etcd_url().unwrap().trim_start_matches("http://");
        let to_etcd = Wire::new(etcd.parse().unwrap()).await;
        let leases = format!(
            "--etcd-servers-overrides=coordination.k8s.io/leases#http://{}",
            to_etcd.address
        );
        let broken = plane.apiserver_arg(leases).start().await.unwrap();
        let mut config = Config::new(healthy.kube_config().cluster_url);
        config.auth_info.token = Some("secret".to_owned().into());
        config.root_cert = Some(
            [&healthy, &broken]
                .map(|plane| plane.kube_config().root_cert.unwrap())
                .concat(),
        );
        Self {
            broken,
            healthy,
            to_etcd,
            config,
        }
    }

    /// A process behind a load balancer of its own, which leads to `broken` at first.
    async fn process(&self, stream: &str, ttl: u64) -> (Replica, Wire) {
        let balancer = Wire::new(address_of(&self.broken)).await;
        let locks = LeaseLockService::builder(balancer.config(self.config.clone()));
        (Replica::of(stream, locks.build().unwrap(), "a", ttl), balancer)
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn scenario_03_frozen_http2_connections_delay_neither_a_renewal_nor_the_news_of_a_release() {
        let ns = Namespace::new("frozen").await;
        let wire = Wire::new(address_of(ControlPlane::shared().await)).await;
        let config = wire.config(ns.config.clone());

        // If a pause has delayed the last reply, only the second hedge gets a new connection, and the next pause can delay that hedge.
        let leader = Replica::of("renewed", ns.locks_with(config.clone()), "a", 15);
        let renewed = leader.leads().await;
        // The test is over long before this TTL.
        let released = Replica::new(ns.locks(), "a", 3600).leads().await;
        let standby = Replica::new(ns.locks_with(config), "b", 3600).stands_by().await;
        wire.freeze.send_replace(());
        leader.renews(2).await;
        assert!(renewed.is_valid());
        released.release().await;
        drop(standby.leads().await);
    }

    /// linkerd/linkerd2#12469: the controller's watches die in silence too, and kube needs minutes to notice that.
    #[tokio::test]
    async fn a_standby_whose_connections_froze_gets_a_new_controller() {
        let ns = Namespace::new("frozen-standby").await;
        let wire = Wire::new(address_of(ControlPlane::shared().await)).await;
        let leader = Replica::new(ns.locks(), "a", 15);
        let _held = leader.leads().await;
        let locks = ns.locks_with(wire.config(ns.config.clone()));
        let election = LeaderElector::new(locks).campaign("orders").unwrap();
        let (count, starts) = watch::channel(0);
        tokio::spawn(election.run_until_shutdown(move || {
            count.send_modify(|count| *count += 1);
            std::future::pending()
        }));
        eventually("it stands by", async || {
            matches!(*election.leader().borrow(), Leader::Other(_))
        })
        .await;
        // By then, the watch is open.
        leader.renews(1).await;
        let before = *starts.borrow();
        wire.freeze.send_replace(());
        eventually("a new controller", async || *starts.borrow() > before).await;
    }

    mod own_cluster {
        use super::*;

        #[tokio::test]
        async fn scenario_03_leaders_and_standbys_leave_an_api_server_that_has_lost_its_etcd() {
            log::begin();
            let servers = TwoServers::start().await;
            let direct = LeaseLockService::builder(servers.config.clone()).build().unwrap();
            // The test is over long before this TTL.
            let released = Replica::of("no-etcd-released", direct, "b", 3600).leads().await;
            let (standby, of_standby) = servers.process("no-etcd-released", 3600).await;
            let standby = standby.stands_by().await;

            // The connections that a stall opens lead to the same server.
            let (early, of_early) = servers.process("no-etcd-early", 30).await;
            let after_a_stall = early.leads().await;
            let before = of_early.opened();
            servers.healthy.pause_etcd().await.unwrap();
            eventually("two more connections", async || of_early.opened() >= before + 2).await;
            servers.healthy.resume_etcd().await.unwrap();
            let (late, of_late) = servers.process("no-etcd-late", 30).await;
            let without_a_stall = late.leads().await;
            // The first may be the one that was stalled.
            early.renews(2).await;

            servers.to_etcd.lead_to(None);
            servers.to_etcd.freeze.send_replace(());
            for balancer in [&of_standby, &of_early, &of_late] {
                balancer.lead_to(Some(address_of(&servers.healthy)));
            }
            released.release().await;
            let (_taken, (), ()) = tokio::join!(standby.leads(), early.renews(2), late.renews(1));
            assert!(after_a_stall.is_valid() && without_a_stall.is_valid());
            assert_ne!(log::lines(&["no-etcd-late", "has not answered"]), [""; 0]);
            assert_eq!(log::lines(&["no-etcd-", "webhook"]), [""; 0]);
            eventually("the replaced connections close", async || {
                of_standby.open() == 1 && of_early.open() == 1
            })
            .await;
            // It would not stop without its etcd.
            servers.broken.kill_apiserver().await.unwrap();
        }
    }
}
