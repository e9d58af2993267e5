//! Facts about the API server that the lock relies on, but that the simulated server does not have. These tests use a real one.

use std::time::Duration;

use http::{Method, Request as HttpRequest};
use serde_json::{Value, json};

use super::{
    Server,
    compared::{NAME, Real, free},
};
use crate::lease::protocol::wire::Lease;

/// When the spec was last written, as `managedFields` says.
fn spec_managed_at(lease: &Value) -> Option<String> {
    let entries = lease["metadata"]["managedFields"].as_array()?;
    let owns = |entry: &&Value| entry["fieldsV1"].get("f:spec").is_some();
    entries
        .iter()
        .filter(owns)
        .filter_map(|entry| entry["time"].as_str())
        .max()
        .map(str::to_owned)
}

#[tokio::test]
async fn the_real_server_checks_a_spec_and_says_when_it_was_written() {
    let real = Real::new().await;
    let one = format!("/{NAME}");
    let created = real.create().await.unwrap();
    let spec = |spec: Value| {
        let mut lease = created.clone();
        lease["spec"] = spec;
        lease
    };
    // The values that a spec may have.
    for refused in [
        json!({"leaseDurationSeconds": 0}),
        json!({"leaseDurationSeconds": -1}),
        json!({"leaseTransitions": -1}),
    ] {
        let error = real
            .send(Method::PUT, &one, &spec(refused.clone()))
            .await
            .unwrap_err();
        assert!(
            matches!(&error, kube::Error::Api(status) if status.code == 422),
            "{refused}: {error}"
        );
    }
    let half = real
        .send(
            Method::PUT,
            &one,
            &spec(json!({"renewTime": "2026-01-01T00:00:00.5Z"})),
        )
        .await;
    assert!(
        matches!(&half, Err(kube::Error::Api(status)) if status.code == 400),
        "{half:?}"
    );
    let odd = json!({"holderIdentity": "x".repeat(100_000), "leaseDurationSeconds": i32::MAX});
    let stored = real.send(Method::PUT, &one, &spec(odd)).await.unwrap();
    assert_eq!(stored["spec"]["leaseDurationSeconds"], i32::MAX);

    // The time in `managedFields` changes with a renewal, and not when another tool adds a label.
    let renewed_at = spec_managed_at(&stored).expect("the spec has a manager");
    let mut later = renewed_at.clone();
    let label = json!({"metadata": {"labels": {"team": "blue"}}});
    for nth in 0.. {
        if later != renewed_at {
            break;
        }
        // These times are whole seconds.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let another = format!("{one}?fieldManager=another");
        let labelled = real.send(Method::PATCH, &another, &label).await.unwrap();
        assert_eq!(spec_managed_at(&labelled).as_ref(), Some(&renewed_at));
        let renewal = json!({"spec": {"holderIdentity": format!("renewal {nth}")}});
        let renewed = real.send(Method::PATCH, &one, &renewal).await.unwrap();
        later = spec_managed_at(&renewed).unwrap();
        assert!(later >= renewed_at);
    }

    // Every reply has the server's time, in whole seconds.
    let get = HttpRequest::get(format!("{}{one}", real.leases))
        .body(kube::client::Body::empty())
        .unwrap();
    let reply = real.client.send(get).await.unwrap();
    let date = reply.headers()[http::header::DATE].to_str().unwrap();
    assert!(httpdate::parse_http_date(date).is_ok(), "{date}");
}

#[test]
fn the_simulated_server_moves_that_time_as_the_real_one_does() {
    let mut server = Server::new();
    server.create(Duration::ZERO, &free("ns"));
    let created = server.lease.clone().unwrap();
    let mut lease = Lease::clone(&created);
    lease
        .metadata
        .labels
        .others
        .insert("team".to_owned(), json!("blue"));
    let labelled = server.store(Duration::from_secs(5), lease.clone());
    assert_eq!(labelled.metadata.written, created.metadata.written);
    lease.spec.holder_identity = Some("a".to_owned());
    let renewed = server.store(Duration::from_secs(7), lease);
    assert!(renewed.metadata.written > created.metadata.written);
}

#[tokio::test]
async fn a_lease_without_managed_fields_never_gets_any() {
    let real = Real::new().await;
    let one = format!("/{NAME}");
    let managers = |lease: &Value| lease["metadata"]["managedFields"].clone();
    // A Lease that a tool creates without any field, and fills in later.
    let bare = json!({"metadata": {"name": NAME}});
    let created = real.send(Method::POST, "", &bare).await.unwrap();
    assert_eq!(managers(&created), Value::Null);
    let held = json!({"spec": {"holderIdentity": "a", "leaseDurationSeconds": 15}});
    let written = real.send(Method::PATCH, &one, &held).await.unwrap();
    assert_eq!(managers(&written), Value::Null);
    real.send(Method::DELETE, &one, &Value::Null).await.unwrap();

    // A Lease whose `managedFields` somebody has removed.
    real.create().await.unwrap();
    let written = real.send(Method::PATCH, &one, &held).await.unwrap();
    assert!(spec_managed_at(&written).is_some());
    let clear = json!({"metadata": {"managedFields": [{}]}});
    let cleared = real.send(Method::PATCH, &one, &clear).await.unwrap();
    assert_eq!(managers(&cleared), Value::Null);
    let mut renewal = cleared.clone();
    renewal["spec"]["holderIdentity"] = json!("b");
    let renewed = real.send(Method::PUT, &one, &renewal).await.unwrap();
    assert_eq!(
        (managers(&renewed), &renewed["spec"]["holderIdentity"]),
        (Value::Null, &json!("b"))
    );
}

#[tokio::test]
async fn names_have_253_characters_and_annotations_262144_bytes_in_all() {
    let real = Real::new().await;
    let create = async |name: usize, annotation: usize| {
        let annotations = json!({"a": "x".repeat(annotation - 1)});
        let metadata = json!({"name": "n".repeat(name), "annotations": annotations});
        match real
            .send(Method::POST, "", &json!({ "metadata": metadata }))
            .await
        {
            Ok(_) => 201,
            Err(kube::Error::Api(status)) => status.code,
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!(create(253, 1).await, 201);
    assert_eq!(create(254, 1).await, 422);
    assert_eq!(create(1, 256 * 1024).await, 201);
    assert_eq!(create(2, 256 * 1024 + 1).await, 422);
}
