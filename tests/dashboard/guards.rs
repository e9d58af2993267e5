//! Who can read the dashboard, and what it says about bad input.

use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use leasewarden_harness::{Redis, Store, output_within, within};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::support::{Dashboard, PATIENCE, Streams};

impl Dashboard {
    fn host(&self) -> &str {
        self.url.trim_start_matches("http://").trim_end_matches('/')
    }

    /// Sends a request, such as `GET /`, and returns the whole reply. Unlike an HTTP client, this adds no `Host`.
    async fn send(&self, request: &str, headers: &str) -> String {
        let mut connection = TcpStream::connect(self.host()).await.unwrap();
        let request = format!("{request} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut reply = String::new();
        within("it replies", connection.read_to_string(&mut reply))
            .await
            .unwrap();
        reply
    }
}

#[tokio::test]
async fn other_web_pages_cannot_read_it() {
    let streams = Streams::in_a_file();
    streams.lead("orders", "a").await;
    let dashboard = streams.dashboard(&[]).await;
    dashboard.view("", |view| view["total"] == 1).await;
    for (headers, code) in [
        ("Host: 127.0.0.1:1", 200),
        ("Host: [::1]:1", 200),
        ("Host: localhost:1\r\nOrigin: http://localhost:1", 200),
        ("Host: localhost:1\r\nOrigin: http://localhost:2", 403),
        ("Host: localhost:1\r\nOrigin: null", 403),
        ("Host: rebound.example:1", 403),
        ("Host: 127.0.0.1.rebound.example", 403),
        ("Host: localhost.rebound.example", 403),
        ("Accept: */*", 403),
    ] {
        let reply = dashboard.send("GET /view.json", headers).await;
        assert!(
            reply.starts_with(&format!("HTTP/1.1 {code}")),
            "{headers}: {reply}"
        );
        assert_eq!(reply.contains("orders"), code == 200, "{reply}");
        assert!(!reply.contains("access-control-"), "{reply}");
        for header in [
            "default-src 'none'",
            "frame-ancestors 'none'",
            "resource-policy: same-origin",
            "nosniff",
        ] {
            assert!(reply.contains(header), "{reply}");
        }
    }
}

#[tokio::test]
async fn a_wrong_request_is_refused() {
    let streams = Streams::in_a_file();
    let dashboard = streams.dashboard(&[]).await;
    for (request, text) in [
        ("POST /view.json", "405"),
        ("GET /view.json?page=-1", "page must be a number"),
        ("GET /view.json?colour=red", "the parameters are"),
        ("GET /view.json?filter=red", "expected one of `Failing`"),
        ("GET /nothing", "there is no such page"),
    ] {
        let reply = dashboard.send(request, "Host: localhost").await;
        assert!(
            reply.starts_with("HTTP/1.1 4") && reply.contains(text),
            "{request}: {reply}"
        );
    }
}

async fn fails(streams: &Streams, options: &[&str], code: i32, text: &str) {
    let output = output_within(PATIENCE, streams.command(&["dashboard"]).args(options)).await;
    assert!(
        output.code() == Some(code) && output.stderr.contains(text),
        "{output}"
    );
}

#[tokio::test]
async fn wrong_options_are_explained() {
    let streams = Streams::in_a_file();
    let running = streams.dashboard(&[]).await;
    fails(
        &streams,
        &["--listen", running.host()],
        1,
        "Choose another address with --listen",
    )
    .await;
    fails(&streams, &["--listen=:0"], 2, "could read your streams").await;
    fails(&streams, &["-A"], 2, "only for kubernetes").await;
}

mod kubernetes {
    use super::*;

    #[tokio::test]
    async fn without_the_permission_to_list_leases_it_does_not_start() {
        let (streams, proxy) = Streams::in_leases().await;
        proxy.rule(
            Match::any(),
            Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden")),
        );
        fails(&streams, &["--listen=127.0.0.1:0"], 1, "missing permission").await;
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn the_password_of_redis_is_not_on_the_page() {
        let redis = Redis::start("user shop on >hunter2 ~* &* +@all").await;
        let url = format!("redis://shop:hunter2@127.0.0.1:{}", redis.port);
        let streams = Streams::new(Store::at(&url, redis));
        streams.lead("orders", "a").await;
        let dashboard = streams.dashboard(&[]).await;
        let view = dashboard.view("open=orders", |view| view["total"] == 1).await;
        assert!(!view.to_string().contains("hunter2"), "{view}");
        let status = view["open"]["commands"][0]["line"].as_str().unwrap();
        assert!(status.contains("${LEASEWARDEN_STORE:?"), "{status}");
    }
}
