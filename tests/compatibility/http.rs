//! The routes of `leasewarden serve`, and metrics.

use leasewarden_harness::{assert_announced, eventually};

use crate::{facts, support::compare};

#[tokio::test]
async fn serve_keeps_its_routes_answers_metrics_and_log() {
    const A: &str = r#"{"instance": "a", "ttl_ms": 600000}"#;
    compare(async |stage| {
        let server = stage.start("serve").await;
        server.gets_ready().await;
        let openapi = server.request("/openapi.json", "").await.json();
        let mut found = facts::schema(&openapi, "/paths");
        assert_announced("**`serve` waits for a service until it ends**");
        found.retain(|fact| !fact.ends_with(r#"code/const = "moved""#));
        let requests = [
            ("/healthz", ""),
            ("/readyz", ""),
            ("/leader/nothing", ""),
            ("/is-leader/orders", ""),
            ("/v1/streams/orders/acquire", "{}"),
            ("/v1/streams/orders/acquire", A),
            ("/v1/streams/orders/acquire", r#"{"instance": "b"}"#),
            ("/v1/streams/orders/renew", A),
            ("/v1/streams/orders", ""),
            ("/leader/orders", ""),
            ("/is-leader/orders", ""),
            ("/metrics", ""),
            ("/v1/streams/orders/release", r#"{"instance": "a"}"#),
            ("/v1/streams/orders/renew", A),
            ("/v1/streams/orders", ""),
        ];
        for (step, (path, body)) in requests.into_iter().enumerate() {
            let reply = eventually(path, async || match server.request(path, body).await {
                // For the sake of probes, this route does not wait for a busy API server.
                reply if reply.status == 503 && path.starts_with("/leader/") => Err(reply),
                answer => Ok(answer),
            })
            .await;
            let name = format!("{step}. {path}: {} ", facts::status(&reply));
            found.extend(match serde_json::from_str(&reply.body) {
                Ok(json) => facts::shape(&name, &json),
                Err(_) => facts::metrics(&reply.body),
            });
            found.insert(name);
        }
        found.extend(facts::log(&server.process));
        found
    })
    .await;
}

#[tokio::test]
async fn the_operator_keeps_its_metrics_and_the_fields_of_a_status() {
    compare(async |stage| {
        let objects = stage.install_crd().await;
        let server = stage.start("serve").await;
        server.acquire("a").await;
        let operator = stage.operator().await;
        operator.metrics_with("holder=\"a\"").await;
        server
            .request("/v1/streams/orders/release", r#"{"instance": "a"}"#)
            .await;
        eventually("the history has an entry", async || {
            let object = objects.get("orders").await.unwrap().data;
            object
                .pointer("/status/history/0")
                .map(drop)
                .ok_or(object.to_string())
        })
        .await;
        server.acquire("b").await;
        let mut found = facts::metrics(&operator.metrics_with("holder=\"b\"").await);
        // This has labels only while a request fails, which happens by chance.
        found.retain(|fact| !fact.starts_with("leasewarden_request_failing"));
        found.extend(facts::shape("", &objects.get("orders").await.unwrap().data));
        found
    })
    .await;
}
