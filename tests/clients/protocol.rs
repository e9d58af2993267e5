//! What the server promises a client that leads.

use leasewarden_harness::{Release, Store, eventually, free_port};
use serde_json::json;

use crate::{
    client::{Client, PROGRAMS},
    server::Server,
};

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

/// The time between two lines is tested on paused time, in `serve::lead`.
#[tokio::test]
async fn a_leader_and_a_standby_get_lines_between_two_renewals() {
    let server = Server::on(Store::file());
    let _sidecar = server.start().await;
    let mut leader = server.lead().await;
    let mut last = leader.next_with("token").await;
    let mut standby = server.lead().await;
    for _ in 0..2 {
        let line = leader.next_with("event").await;
        assert_eq!(
            (&line["event"], &line["token"]),
            (&json!("leading"), &last["token"])
        );
        assert!(
            line["sent_ms"].as_u64() > last["sent_ms"].as_u64(),
            "{last} {line}"
        );
        assert!(
            line["valid_ms"].as_u64().unwrap() < last["valid_ms"].as_u64().unwrap(),
            "{last} {line}"
        );
        assert_eq!(standby.next_with("event").await["event"], "waiting");
        last = line;
    }
}

fn server_without_a_store() -> Server {
    Server::on(Store::at(&format!("redis://127.0.0.1:{}", free_port()), ()))
}

async fn all_clients_name_the_store(server: &Server, release: Option<&Release>) {
    for (language, program) in PROGRAMS {
        let program = Client::new(language, program, release).start(&server.url, "once");
        program.logs("Redis").await;
    }
}

#[tokio::test]
async fn python_node_java_and_bash_say_why_the_server_cannot_compete() {
    let server = server_without_a_store();
    let _sidecar = server.start().await;
    all_clients_name_the_store(&server, None).await;
}

mod previous_release {
    use super::*;

    #[tokio::test]
    async fn python_node_java_and_bash_of_the_previous_release_say_why_too() {
        let server = server_without_a_store();
        let _sidecar = server.start().await;
        all_clients_name_the_store(&server, Some(&Release::previous())).await;
    }
}
