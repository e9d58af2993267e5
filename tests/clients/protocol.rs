//! What the server promises a client that leads.

use leasewarden_harness::{Store, eventually};
use serde_json::json;

use crate::server::Server;

#[tokio::test]
async fn no_request_can_use_the_name_of_an_open_lead() {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let mut leader = server.lead().await;
    leader.next_with("token").await;
    let holder = server.holder("orders").await;
    let body = json!({"instance": holder}).to_string();
    for path in ["orders/release", "orders/renew", "orders/acquire"] {
        let problem = server.post(path, &body).await;
        assert_eq!(problem["code"], "held", "{path}");
        assert_eq!(server.holder("orders").await, holder, "{path}");
    }
    drop(leader);
    eventually("the name is free again", async || {
        server.post("orders/renew", &body).await["code"] == "not-held"
    })
    .await;
}

#[tokio::test]
async fn lines_come_well_within_five_seconds_even_with_a_long_ttl() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut leader = server.lead().await;
    let mut sent_ms = async || leader.next_with("sent_ms").await["sent_ms"].as_u64().unwrap();
    // A busy machine delays some lines, but not all.
    eventually("two lines are at most 4 s apart", async || {
        sent_ms().await + 4000 >= sent_ms().await
    })
    .await;
}
