//! Who can read the dashboard, and what it says about bad input.

use leasewarden::stores::RedisLockService;
use leasewarden_faultproxy::{Canned, Fault, Match, StatusCode};
use leasewarden_harness::Redis;
use tokio::time::timeout;

use crate::support::{LIMIT, Store};

#[tokio::test]
async fn other_web_pages_cannot_read_it() {
    let store = Store::file();
    store.lead("orders", "a").await;
    let dashboard = store.dashboard(&[]).await;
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
    let store = Store::file();
    let dashboard = store.dashboard(&[]).await;
    for (request, text) in [
        ("POST /view.json", "405"),
        ("GET /view.json?page=-1", "page must be a number"),
        ("GET /view.json?colour=red", "the parameters are"),
        ("GET /nothing", "there is no such page"),
    ] {
        let reply = dashboard.send(request, "Host: localhost").await;
        assert!(
            reply.starts_with("HTTP/1.1 4") && reply.contains(text),
            "{request}: {reply}"
        );
    }
}

async fn fails(store: &Store, options: &[&str], text: &str) {
    let output = timeout(LIMIT, store.command(&["dashboard"]).args(options).output()).await;
    let output = output.expect("it ends").unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.code() == Some(1) && error.contains(text),
        "{options:?}: {error}"
    );
}

#[tokio::test]
async fn wrong_options_are_explained() {
    let store = Store::file();
    let running = store.dashboard(&[]).await;
    fails(
        &store,
        &["--listen", running.host()],
        "Choose another address with --listen",
    )
    .await;
    fails(&store, &["--listen=:0"], "could read your streams").await;
    fails(&store, &["-A"], "only for kubernetes").await;
}

#[tokio::test]
async fn without_the_permission_to_list_it_does_not_start() {
    let (store, proxy) = Store::leases().await;
    proxy.rule(
        Match::any(),
        Fault::Respond(Canned::status(StatusCode::FORBIDDEN, "Forbidden")),
    );
    fails(&store, &["--listen=127.0.0.1:0"], "missing permission").await;
}

#[tokio::test]
async fn the_password_of_redis_is_not_on_the_page() {
    let redis = Redis::start("user shop on >hunter2 ~* &* +@all").await;
    let url = format!("redis://shop:hunter2@127.0.0.1:{}", redis.port);
    let store = Store::new(RedisLockService::new(&url).unwrap(), &url, redis);
    store.lead("orders", "a").await;
    let dashboard = store.dashboard(&[]).await;
    let view = dashboard.view("open=orders", |view| view["total"] == 1).await;
    assert!(!view.to_string().contains("hunter2"), "{view}");
    let status = view["open"]["commands"][0]["line"].as_str().unwrap();
    assert!(status.contains("${LEASEWARDEN_STORE:?"), "{status}");
}
