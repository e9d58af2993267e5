//! Requests that are wrong, too large, too slow, or not allowed.

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::*;

#[tokio::test]
async fn wrong_requests_are_refused_with_a_reason() {
    let ns = Namespace::new("http-wrong").await;
    let server = Server::start(&ns, &[]).await;
    let acquire = "/v1/streams/orders/acquire";
    let large = format!("{{\"instance\": \"{}\"", "a".repeat(16 * 1024));
    let large = &large[..=16 * 1024];
    let table = [
        ("POST", acquire, "", 400, "missing field `instance`"),
        ("POST", acquire, "not JSON", 400, "cannot use the body"),
        (
            "POST",
            acquire,
            "{\"instance\": \"\"}",
            400,
            "the instance id is empty",
        ),
        (
            "POST",
            acquire,
            "{\"instance\": \"a\", \"ttl\": 15}",
            400,
            "unknown field `ttl`",
        ),
        (
            "POST",
            acquire,
            "{\"instance\": \"a\", \"ttl_ms\": 0}",
            400,
            "must be more than zero",
        ),
        ("POST", acquire, large, 413, "longer than 16384 bytes"),
        ("POST", "/v1/streams/%0A/lead", "", 400, "control character"),
        ("POST", "/v1/streams/%FF/lead", "", 400, "UTF-8"),
        ("POST", "/v1/streams/a/b/lead", "", 404, "write / as %2F"),
        ("GET", acquire, "", 405, "does not support this method"),
    ];
    for (method, path, body, status, says) in table {
        let Reply {
            status: code,
            body: reply,
            ..
        } = server.request(method, path).body(body).send().await;
        let problem: Value = serde_json::from_str(&reply).unwrap();
        assert_eq!(
            (code, &problem["code"]),
            (status, &json!("bad-request")),
            "{path} {body}: {reply}"
        );
        assert!(
            problem["detail"].as_str().unwrap().contains(says),
            "{path}: {reply}"
        );
    }
}

#[tokio::test]
async fn headers_are_refused_as_soon_as_they_reach_32_kib() {
    let ns = Namespace::new("http-headers").await;
    let server = Server::start(&ns, &[]).await;
    let start = "GET /healthz HTTP/1.1\r\nConnection: close\r\nCookie: ";
    for (head, status) in [
        (format!("{start:a<32000}\r\n\r\n"), 200),
        (format!("{start:a<32768}"), 431),
    ] {
        let mut connection = TcpStream::connect(&server.address).await.unwrap();
        connection.write_all(head.as_bytes()).await.unwrap();
        let mut reply = String::new();
        within("it answers", connection.read_to_string(&mut reply))
            .await
            .unwrap();
        assert!(reply.starts_with(&format!("HTTP/1.1 {status} ")), "{reply}");
    }
}

#[tokio::test]
async fn a_low_soft_limit_of_open_files_refuses_no_probe() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("local:{}/locks.db", folder.path().display());
    let mut shell = leasewarden_harness::command("sh");
    shell
        .args(["-c", r#"ulimit -Sn 64 && exec "$0" "$@""#])
        .arg(leasewarden_harness::built("leasewarden"));
    let server = Server::run(shell.args([
        "serve",
        "--log-format=json",
        "--listen=127.0.0.1:0",
        "--store",
        &store,
    ]))
    .await;
    let _callers = futures_util::future::join_all((0..100).map(|_| server.lead("orders", 3_600_000))).await;
    assert_eq!(server.get_as(None, "/healthz").await.status, 200);
}

#[tokio::test]
async fn other_machines_need_the_token() {
    let ns = Namespace::new("http-token").await;
    let said = refusal(&mut Server::command(&ns, &["--listen=:0"])).await;
    assert!(said.contains("Add --token-file"), "{said}");

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    std::fs::write(&file, "secret\n").unwrap();
    let option = format!("--token-file={}", file.display());
    let server = Server::start(&ns, &[&option]).await;
    eventually("it has checked its permissions", async || {
        server.get("/readyz").await.0 != 503
    })
    .await;
    let table = [
        ("/leader/orders", None, 401),
        ("/leader/orders", Some("wrong"), 401),
        ("/metrics", None, 401),
        ("/healthz", None, 200),
        ("/readyz", None, 200),
    ];
    for (path, token, status) in table {
        let reply = server.get_as(token, path).await;
        assert_eq!(reply.status, status, "{path} {token:?}: {reply:?}");
    }
    server.leader("orders", Some("secret")).await;
    // Somebody replaces the token.
    std::fs::write(&file, "new").unwrap();
    assert_eq!(server.get_as(Some("new"), "/metrics").await.status, 200);
    // As an editor on Windows saves it.
    std::fs::write(&file, "\u{feff}newer\r\n").unwrap();
    assert_eq!(server.get_as(Some("newer"), "/metrics").await.status, 200);
    for no_client_can_send in [
        &b"two\nlines"[..],
        "geheimnisvöll".as_bytes(),
        b"\xff\xfeu\x001\x006\x00",
    ] {
        std::fs::write(&file, no_client_can_send).unwrap();
        let said = refusal(&mut Server::command(&ns, &[&option])).await;
        assert!(said.contains("must have one line of ASCII text"), "{said}");
    }
}

#[tokio::test]
async fn web_pages_are_refused() {
    let ns = Namespace::new("http-origin").await;
    let server = Server::start(&ns, &[]).await;
    let lead = server.request("POST", "/v1/streams/orders/lead");
    assert_eq!(
        lead.header("Origin", "https://example.com").send().await.status,
        403
    );
    let browser = "User-Agent=Mozilla/5.0 (X11)";
    let disguised = "User-Agent=node,Accept-Language=*";
    for (host, headers, status) in [
        ("example.com:7070", browser, 403),
        ("localhost.example.com", browser, 403),
        ("example.com", disguised, 403),
        (
            "example.com",
            "Accept-Language=*,Sec-Fetch-Mode=cors,Sec-Fetch-Site=same-origin",
            403,
        ),
        ("localhost:8080", browser, 200),
        ("[::1]:7070", browser, 200),
        ("locks.internal:7070", "User-Agent=curl/8.11.1", 200),
        (
            "locks.internal:7070",
            "User-Agent=node,Accept-Language=*,Sec-Fetch-Mode=cors",
            200,
        ),
        (
            "locks.internal:7070",
            "User-Agent=Mozilla/5.0 (Linux) PowerShell/7.4.0",
            200,
        ),
    ] {
        let mut request = server.request("GET", "/metrics").header("Host", host);
        for (name, value) in headers.split(',').map(|header| header.split_once('=').unwrap()) {
            request = request.header(name, value);
        }
        assert_eq!(request.send().await.status, status, "{host} {headers}");
    }
}

#[tokio::test]
async fn a_socket_serves_and_is_used_again_after_a_crash() {
    let ns = Namespace::new("http-socket").await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let option = format!("--listen=unix:{}", path.display());
    for _ in 0..2 {
        let mut server = Server::start(&ns, &[&option]).await;
        let read = Request::new("GET", "http://localhost/v1/streams/orders");
        let reply = read.try_send_to(&path).await.unwrap();
        assert_eq!(reply.status, 200, "{reply:?}");
        server.process.ends_after(Signal::KILL).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn slow_clients_are_cut_off() {
        let ns = Namespace::new("http-slow").await;
        let server = Server::start(&ns, &[]).await;
        let head = "POST /v1/streams/orders/acquire HTTP/1.1\r\nHost: test\r\nConnection: close\r\n";
        let body = format!("{head}Content-Length: 100\r\n\r\n{{\"instance\":");
        let cut_off = async |start: &str| {
            let mut connection = TcpStream::connect(&server.address).await.unwrap();
            connection.write_all(start.as_bytes()).await.unwrap();
            let mut reply = String::new();
            within("it closes the connection", connection.read_to_string(&mut reply))
                .await
                .map(|_| reply)
        };
        let (slow_body, _) = tokio::join!(cut_off(&body), cut_off(head));
        let reply = slow_body.unwrap();
        assert!(reply.starts_with("HTTP/1.1 408 "), "{reply}");
    }
}
