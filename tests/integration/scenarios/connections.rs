//! Dead connections that only one end has noticed, and replies that are too slow.

use std::{net::SocketAddr, time::Duration};

use leasewarden_controlplane::ControlPlane;
use leasewarden_faultproxy::{Fault, Match};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};

use crate::support::{LIMIT, Namespace, Replica};

/// At this speed, a reply takes a minute and a half.
const SLOW: Duration = Duration::from_millis(60);

/// Checks that a leadership survives a fault of one renewal.
async fn outlives(name: &str, fault: Fault) {
    let ns = Namespace::new(name).await;
    let proxy = ns.proxy();
    let replica = Replica::new(ns.locks_behind(&proxy), "a", 9);
    let leadership = replica.leads().await;
    let fault = proxy.rule(Match::put(ns.path("orders")).nth(1), fault);
    fault.wait_fired(1, LIMIT).await.unwrap();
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

/// Passes bytes between our client and the API server, so the two speak TLS and HTTP/2. Frozen connections stay open, and
/// nothing comes through them. New ones work.
struct Wire {
    address: SocketAddr,
    freeze: watch::Sender<()>,
}

impl Wire {
    async fn new(server: SocketAddr) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (freeze, frozen) = watch::channel(());
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut frozen = frozen.clone();
                frozen.mark_unchanged();
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(server).await.unwrap();
                    tokio::select! {
                        _ = copy_bidirectional(&mut client, &mut server) => return,
                        _ = frozen.changed() => {}
                    }
                    std::future::pending::<()>().await;
                });
            }
        });
        Self { address, freeze }
    }
}

#[tokio::test]
async fn scenario_03_frozen_http2_connections_delay_neither_a_renewal_nor_the_news_of_a_release() {
    let ns = Namespace::new("frozen").await;
    let mut config = ControlPlane::shared().await.kube_config();
    let server = format!(
        "{}:{}",
        config.cluster_url.host().unwrap(),
        config.cluster_url.port().unwrap()
    );
    let wire = Wire::new(server.parse().unwrap()).await;
    config.cluster_url = format!("https://{}", wire.address).parse().unwrap();

    let leader = Replica::of("renewed", ns.locks_with(config.clone()), "a", 9);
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
