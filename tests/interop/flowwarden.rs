//! Our instances together with those of FlowWarden. A Java program plays their part, with the official drivers: `java/Locks.java`.

use std::{path::Path, process::Stdio, time::Duration};

use leasewarden::{
    InstanceId, LockError, LockService, StreamName, Ttl,
    stores::{MongoLockService, RedisLockService},
};
use leasewarden_harness::{Mongo, Process, Redis, command, eventually, output_within, require};

/// The default of FlowWarden.
const MINUTE: u64 = 60_000;

/// Maven may have to download the drivers, and Java compiles its program at each start.
const PATIENCE: Duration = Duration::from_secs(600);

/// A process with a clock that may be wrong.
struct Java(Process);

/// The drivers.
async fn class_path() -> String {
    require("mvn");
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut maven = command("mvn");
    maven
        .args(["--quiet", "--batch-mode", "--file"])
        .arg(folder().join("pom.xml"));
    maven
        .arg("dependency:build-classpath")
        .arg(format!("-Dmdep.outputFile={}", file.path().display()));
    output_within(PATIENCE, &mut maven).await.success();
    std::fs::read_to_string(file.path()).unwrap()
}

fn folder() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/java"))
}

impl Java {
    /// `fast` is how much its clock is fast, in milliseconds.
    fn start(class_path: &str, url: &str, fast: i64) -> Self {
        let mut java = command("java");
        java.arg("-cp")
            .arg(class_path)
            .arg(folder().join("Locks.java"))
            .arg(url)
            .arg(fast.to_string());
        Self(Process::start(java.stdin(Stdio::piped())).with_limit(PATIENCE))
    }

    /// Sends a request, and returns whether it succeeded.
    async fn does(&mut self, request: impl AsRef<str>) -> bool {
        self.0.write(format!("{}\n", request.as_ref()));
        self.0.line().await.parse().unwrap()
    }

    async fn acquire(&mut self, stream: &str, ttl: u64) -> bool {
        self.does(format!("acquire {stream} java {ttl}")).await
    }
}

fn orders() -> StreamName {
    StreamName::new("orders").unwrap()
}

fn instance(name: &str) -> InstanceId {
    InstanceId::new(name).unwrap()
}

fn millis(millis: u64) -> Ttl {
    Ttl::new(Duration::from_millis(millis)).unwrap()
}

async fn share_their_locks(url: &str, locks: impl LockService + Clone + 'static) {
    let class_path = &class_path().await;
    let (ours, ttl) = (instance("ours"), millis(MINUTE));
    let mut java = Java::start(class_path, url, 0);
    let is_held_by_java = |answer| matches!(answer, Err(LockError::Held { holder, .. }) if holder == "java");

    // Java holds the lock.
    assert!(java.acquire("orders", MINUTE).await);
    assert!(is_held_by_java(locks.try_acquire(&orders(), &ours, ttl).await));
    assert!(is_held_by_java(locks.renew(&orders(), &ours, ttl).await));
    locks.release(&orders(), &ours).await.unwrap();
    let state = locks.lock_state(&orders()).await.unwrap().unwrap();
    assert_eq!((state.holder.as_str(), state.token), ("java", None));
    assert!(java.does("renew orders java 60000").await);
    assert!(java.does("release orders java").await);

    // We hold it.
    let first = locks.try_acquire(&orders(), &ours, ttl).await.unwrap();
    for request in [
        "acquire orders java 60000",
        "renew orders java 60000",
        "release orders java",
    ] {
        assert!(!java.does(request).await, "{request}");
    }
    assert_eq!(
        locks.renew(&orders(), &ours, ttl).await.unwrap().token,
        first.token
    );
    locks.release(&orders(), &ours).await.unwrap();

    // Each gets the lock when that of the other expires. Our tokens rise, although Java has removed the record.
    assert!(java.acquire("orders", 1000).await);
    let acquire = async || locks.try_acquire(&orders(), &ours, millis(1000)).await;
    assert!(eventually("the lock of Java expires", acquire).await.token > first.token);
    eventually("our lock expires", async || java.acquire("orders", MINUTE).await).await;

    // Clocks that are wrong by 30 s do no harm while the TTL is a minute.
    for (fast, stream) in [(30_000, "fast"), (-30_000, "slow")] {
        let (mut java, name) = (
            Java::start(class_path, url, fast),
            StreamName::new(stream).unwrap(),
        );
        // Java may need longer to start than the TTL leaves it, so wait for its first answer.
        assert!(!java.does(format!("release {stream} java")).await);
        locks.try_acquire(&name, &ours, ttl).await.unwrap();
        assert!(!java.acquire(stream, MINUTE).await, "{stream}");
        locks.release(&name, &ours).await.unwrap();
        assert!(java.acquire(stream, MINUTE).await, "{stream}");
        assert!(
            is_held_by_java(locks.try_acquire(&name, &ours, ttl).await),
            "{stream}"
        );
    }

    for round in 0..50 {
        let stream = format!("race-{round}");
        let name = StreamName::new(&stream).unwrap();
        let rivals: Vec<_> = ["a", "b"]
            .map(|rival| {
                let (locks, name) = (locks.clone(), name.clone());
                tokio::spawn(async move { locks.try_acquire(&name, &instance(rival), ttl).await.is_ok() })
            })
            .into();
        let mut winners = usize::from(java.acquire(&stream, MINUTE).await);
        for rival in rivals {
            winners += usize::from(rival.await.unwrap());
        }
        assert_eq!(winners, 1, "{stream}");
    }
}

mod redis {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn instances_of_flowwarden_share_their_locks_in_redis() {
        let server = Redis::start("").await;
        let url = format!("redis://127.0.0.1:{}", server.port);
        share_their_locks(&url, RedisLockService::new(&url).unwrap()).await;
    }
}

mod mongodb {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn instances_of_flowwarden_share_their_locks_in_mongodb() {
        let server = Mongo::start().await;
        share_their_locks(&server.url, MongoLockService::new(&server.url).unwrap()).await;
    }
}
