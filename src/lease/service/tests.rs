use std::sync::atomic::AtomicUsize;

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::*;
use crate::support::mutex::lock;

/// Creates a service that uses a simulated API server. `answer` gets the number of the connection and the path of a request, and returns
/// a status code and an object. If the code is 0, the server sends no reply.
async fn service(answer: impl Fn(usize, &str) -> (u16, Value) + Clone + Send + 'static) -> LeaseLockService {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for connection in 0.. {
            let (mut client, _) = listener.accept().await.unwrap();
            let answer = answer.clone();
            tokio::spawn(async move {
                let mut request = vec![0; 8192];
                while let Ok(length @ 1..) = client.read(&mut request).await {
                    let request = String::from_utf8_lossy(&request[..length]);
                    let path = request.split(' ').nth(1).unwrap();
                    let (code, body) = answer(connection, path.trim_end_matches('?'));
                    if code == 0 {
                        std::future::pending::<()>().await;
                    }
                    let (body, kind) = (body.to_string(), "content-type: application/json");
                    let length = body.len();
                    let reply =
                        format!("HTTP/1.1 {code} -\r\n{kind}\r\ncontent-length: {length}\r\n\r\n{body}");
                    client.write_all(reply.as_bytes()).await.unwrap();
                }
            });
        }
    });
    let config = kube::Config::new(format!("http://{address}").parse().unwrap());
    LeaseLockService::builder(config).build().unwrap()
}

fn failure(code: u16, reason: &str, name: &str) -> (u16, Value) {
    let details = json!({"name": name, "kind": "leases"});
    let status =
        json!({"kind": "Status", "status": "Failure", "reason": reason, "code": code, "details": details});
    (code, status)
}

#[tokio::test]
async fn lists_are_retried_with_a_growing_pause_while_each_watch_fails() {
    let lists = Arc::<AtomicUsize>::default();
    let count = Arc::clone(&lists);
    let _locks = service(move |_, path| {
        if path.contains("watch=true") {
            return failure(503, "ServiceUnavailable", "");
        }
        count.fetch_add(1, Relaxed);
        (200, json!({"metadata": {"resourceVersion": "1"}, "items": []}))
    })
    .await;
    let begin = std::time::Instant::now();
    while lists.load(Relaxed) < 8 {
        sleep(Duration::from_millis(20)).await;
    }
    assert!(begin.elapsed() > Duration::from_secs(4), "{:?}", begin.elapsed());
}

#[tokio::test]
async fn streams_that_were_only_asked_about_are_forgotten() {
    let locks = service(|_, path| failure(404, "NotFound", path.rsplit('/').next().unwrap())).await;
    for n in 0..200 {
        let stream = StreamName::new(format!("s{n}")).unwrap();
        assert_eq!(locks.lock_state(&stream).await, Ok(None));
    }
    let remembered = lock(&locks.streams).len();
    assert!(remembered < 10, "{remembered}");
}

/// Answers requests for the Lease `orders` depending on the number of their connection, and permits no watch.
async fn orders(answer: impl Fn(usize) -> (u16, Value) + Send + Sync + 'static) -> LeaseLockService {
    let answer = Arc::new(answer);
    service(move |connection, path| {
        if path.ends_with("/orders") {
            answer(connection)
        } else {
            failure(403, "Forbidden", "")
        }
    })
    .await
}

/// Answers requests for the Lease `orders` depending on how many came before.
async fn numbered(answer: impl Fn(usize) -> (u16, Value) + Send + Sync + 'static) -> LeaseLockService {
    let number = AtomicUsize::default();
    orders(move |_| answer(number.fetch_add(1, Relaxed))).await
}

fn held(version: usize) -> (u16, Value) {
    let metadata = json!({"name": "orders", "uid": "u", "resourceVersion": version.to_string()});
    (
        200,
        json!({"metadata": metadata, "spec": {"holderIdentity": "a", "leaseDurationSeconds": 3600}}),
    )
}

async fn ask(locks: &LeaseLockService, ttl: u64) -> LockError {
    let (stream, id) = (StreamName::new("orders").unwrap(), InstanceId::new("b").unwrap());
    let answer = locks.try_acquire(&stream, &id, Ttl::from_secs(ttl).unwrap());
    let answer = tokio::time::timeout(Duration::from_secs(30), answer).await;
    answer.expect("there is an answer").unwrap_err()
}

#[tokio::test]
async fn a_copy_that_failed_is_sent_again_while_another_has_no_reply() {
    let locks = numbered(|n| match n {
        0 => (0, Value::Null),
        1..=2 => failure(503, "ServiceUnavailable", "orders"),
        _ => held(1),
    })
    .await;
    let error = ask(&locks, 6).await;
    assert!(error.is_definite(), "{error}");
}

#[tokio::test]
async fn a_copy_that_fails_again_and_again_does_not_keep_the_last_connection_unused() {
    let used = Mutex::<Vec<usize>>::default();
    let locks = orders(move |connection| {
        let mut used = lock(&used);
        if !used.contains(&connection) {
            used.push(connection);
        }
        match used.iter().position(|other| *other == connection) {
            Some(0) => (0, Value::Null),
            Some(1) => failure(503, "ServiceUnavailable", "orders"),
            _ => held(1),
        }
    })
    .await;
    let error = ask(&locks, 6).await;
    assert!(error.is_definite(), "{error}");
}

#[tokio::test]
async fn after_a_failure_the_next_call_uses_another_connection() {
    let failing = Mutex::<Option<usize>>::default();
    let locks = orders(move |connection| {
        if *lock(&failing).get_or_insert(connection) == connection {
            return failure(503, "ServiceUnavailable", "orders");
        }
        held(1)
    })
    .await;
    assert!(!ask(&locks, 15).await.is_definite());
    assert!(ask(&locks, 15).await.is_definite());
}

#[tokio::test]
async fn after_a_backup_was_restored_a_standby_does_not_ask_without_a_pause() {
    let locks = numbered(|n| held(if n == 0 { 1000 } else { 500 })).await;
    let (stream, id) = (StreamName::new("orders").unwrap(), InstanceId::new("b").unwrap());
    assert!(ask(&locks, 15).await.is_definite());
    locks.stream(&stream).mark_stale();
    assert!(ask(&locks, 15).await.is_definite());
    let changed = locks.changed(&stream, &id, false);
    let changed = tokio::time::timeout(Duration::from_millis(300), changed).await;
    assert!(changed.is_err(), "nothing has changed");
}

#[tokio::test]
async fn a_watch_by_name_ends_when_no_standby_waits() {
    let locks = numbered(|_| held(1)).await;
    let stream = locks.stream(&StreamName::new("orders").unwrap());
    let watch = Arc::downgrade(&locks.named_watches.ensure(&stream).unwrap());
    let ended = async {
        while watch.strong_count() > 0 {
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), ended)
        .await
        .unwrap();
}
