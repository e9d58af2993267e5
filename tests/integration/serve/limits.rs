//! Requests that are wrong, too large, too slow, or not allowed.

use super::*;

#[tokio::test]
async fn wrong_requests_are_refused_with_a_reason() {
    let world = World::new("http-wrong").await;
    let server = Server::start(&world, &[]).await;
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
        let (code, reply) = server.send(method, path, "", body).await;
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
async fn slow_clients_are_cut_off() {
    let world = World::new("http-slow").await;
    let server = Server::start(&world, &[]).await;
    let head = "POST /v1/streams/orders/acquire HTTP/1.1\r\nHost: test\r\nConnection: close\r\n";
    let body = format!("{head}Content-Length: 100\r\n\r\n{{\"instance\":");
    let (slow_body, slow_head) = tokio::join!(exchange(server.connect().await, &body), async {
        let mut connection = server.connect().await;
        connection.write_all(head.as_bytes()).await.unwrap();
        let mut rest = Vec::new();
        timeout(LIMIT, connection.read_to_end(&mut rest)).await.is_ok()
    });
    assert_eq!(slow_body.0, 408, "{}", slow_body.1);
    assert!(slow_head, "the connection is still open");
}

#[tokio::test]
async fn other_machines_need_the_token() {
    let world = World::new("http-token").await;
    let said = refusal(&mut Server::command(&world, &["--listen=:0"]).await).await;
    assert!(said.contains("Add --token-file"), "{said}");

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    std::fs::write(&file, "secret\n").unwrap();
    let option = format!("--token-file={}", file.display());
    let server = Server::start(&world, &[&option]).await;
    let table = [
        ("/leader/orders", "", 401),
        ("/leader/orders", "Authorization: Bearer wrong\r\n", 401),
        ("/metrics", "", 401),
        ("/healthz", "", 200),
        ("/readyz", "", 200),
    ];
    for (path, header, status) in table {
        let (code, reply) = server.send("GET", path, header, "").await;
        assert_eq!(code, status, "{path} {header}: {reply}");
    }
    server.leader("orders", "Authorization: Bearer secret\r\n").await;
    // Somebody replaces the token.
    std::fs::write(&file, "new").unwrap();
    let (code, _) = server
        .send("GET", "/metrics", "Authorization: Bearer new\r\n", "")
        .await;
    assert_eq!(code, 200);
}

#[tokio::test]
async fn web_pages_are_refused() {
    let world = World::new("http-origin").await;
    let server = Server::start(&world, &[]).await;
    let origin = "Origin: https://example.com\r\n";
    let (code, _) = server.send("POST", "/v1/streams/orders/lead", origin, "").await;
    assert_eq!(code, 403);
}

#[tokio::test]
async fn a_socket_serves_and_is_used_again_after_a_crash() {
    let world = World::new("http-socket").await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let option = format!("--listen=unix:{}", path.display());
    for _ in 0..2 {
        let mut server = Server::start(&world, &[&option]).await;
        let connection = tokio::net::UnixStream::connect(&path).await.unwrap();
        let (code, reply) = exchange(connection, &request("GET", "/v1/streams/orders", "", "")).await;
        assert_eq!(code, 200, "{reply}");
        server.ends_after(Signal::KILL).await;
    }
}
