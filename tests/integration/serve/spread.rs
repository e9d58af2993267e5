//! Servers that spread the streams of their clients.

use leasewarden_harness::output_within;

use super::*;

const LONG: u64 = 600_000;

async fn server(ns: &Namespace, name: &str) -> Server {
    let mut command = Server::command(ns, &["--spread"]);
    command.env("POD_NAME", name);
    Server::run(&mut command).await
}

async fn has_standbys(server: &Server, count: usize) {
    let series = format!(r#"leasewarden_stream_standbys{{stream="orders"}} {count}"#);
    eventually(&series, async || {
        server.get_as(None, "/metrics").await.body.contains(&series)
    })
    .await;
}

#[tokio::test]
async fn a_client_is_asked_to_stop_and_keeps_the_lock_until_it_has() {
    let ns = Namespace::new("http-transfer").await;
    let mut servers = [server(&ns, "one").await, server(&ns, "two").await];
    let mut first = servers[0].lead("orders", LONG).await;
    let token = first.hears("leading").await["token"].take();
    has_standbys(&servers[0], 0).await;
    let mut second = servers[1].lead("orders", LONG).await;
    has_standbys(&servers[0], 1).await;

    let mut transfer = ns.command(&["transfer", "orders", "--to=two", "--timeout=5m"]);
    let (output, ()) = tokio::join!(output_within(6 * LIMIT, &mut transfer), async {
        for _ in 0..2 {
            assert_eq!(first.hears("stopping").await["token"], token);
        }
        assert_eq!(servers[1].get("/is-leader/orders").await.0, 503);
        drop(first);
        second.hears("leading").await;
    });
    assert!(output.stdout.starts_with("two_"), "{output}");

    // A server that stops is no standby any more.
    let _again = servers[0].lead("orders", LONG).await;
    has_standbys(&servers[1], 1).await;
    servers[0].process.ends_after(Signal::TERM).await;
    has_standbys(&servers[1], 0).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_program_of_the_sidecar_guide_stops_for_a_pause_and_for_sigterm() {
        let ns = Namespace::new("serve-guide").await;
        let server = Server::start(&ns, &[]).await;
        let (_, script) = include_str!("../../../docs/sidecar.md")
            .split_once("- |\n")
            .unwrap();
        let (script, _) = script.split_once("resources:").unwrap();
        let script = script.replace("127.0.0.1:7070", &server.address);
        let mut program = Process::start(Command::new("sh").args(["-c", &script]).env("no_proxy", "*"));
        let pause = ["pause", "orders", "--reason=why", "--timeout=10m"];
        eventually("it leads", async || {
            server.get("/is-leader/orders").await.0 == 200
        })
        .await;
        for command in [&pause[..], &["resume", "orders"]] {
            output(&mut ns.command(command)).await.success();
        }
        eventually("it leads again", async || {
            server.get("/is-leader/orders").await.0 == 200
        })
        .await;
        assert!(program.ends_after(Signal::TERM).await.success());
    }
}
