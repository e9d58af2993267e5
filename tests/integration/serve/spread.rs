//! Servers that spread the streams of their clients.

use super::*;

const LONG: u64 = 600_000;

async fn server(world: &World, name: &str) -> Server {
    let mut command = Server::command(world, &["--spread"]).await;
    command.env("POD_NAME", name);
    Server::run(command).await
}

async fn has_standbys(server: &Server, count: usize) {
    let series = format!(r#"leasewarden_stream_standbys{{stream="orders"}} {count}"#);
    eventually(&series, || async {
        server
            .send("GET", "/metrics", "", "")
            .await
            .1
            .contains(&series)
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_client_is_asked_to_stop_and_keeps_the_lock_until_it_has() {
    let world = World::new("http-transfer").await;
    let mut servers = [server(&world, "one").await, server(&world, "two").await];
    let mut first = servers[0].lead("orders", LONG).await;
    let token = first.hears("leading").await["token"].take();
    has_standbys(&servers[0], 0).await;
    let mut second = servers[1].lead("orders", LONG).await;
    has_standbys(&servers[0], 1).await;

    let mut transfer = Command::new(env!("CARGO_BIN_EXE_leasewarden"));
    transfer
        .args(["transfer", "orders", "--to=two", "--timeout=5m", "-n", world.ns()])
        .env("KUBECONFIG", ControlPlane::shared().await.kubeconfig_path())
        .kill_on_drop(true);
    let (output, ()) = tokio::join!(transfer.output(), async {
        for _ in 0..2 {
            assert_eq!(first.hears("stopping").await["token"], token);
        }
        assert_eq!(servers[1].get("/is-leader/orders").await.0, 503);
        drop(first);
        second.hears("leading").await;
    });
    assert!(output.unwrap().stdout.starts_with(b"two_"));

    // A server that stops is no standby any more.
    let _again = servers[0].lead("orders", LONG).await;
    has_standbys(&servers[1], 1).await;
    servers[0].ends_after(Signal::TERM).await;
    has_standbys(&servers[1], 0).await;
}
