//! A command that names one stream reads no other lock, so it is as quick in a store with thousands of them.

use leasewarden::StreamName;
use leasewarden_harness::Store;

use crate::{Redis, call, hour, instance, network::Network, output_with_redis};

/// Each command line, and a text that it prints. The stream `job` is between two runs.
const LINES: [(&str, &str); 14] = [
    ("status orders -owide", "orders"),
    ("who orders", "leader"),
    ("verify orders 1", "is not valid"),
    ("wait orders --for=held", "leader"),
    ("history orders", "leader"),
    ("doctor orders --ttl=1h", "the work of orders"),
    ("transfer orders --to=nobody", "is no standby"),
    ("release orders --yes --force", "release"),
    ("who job", "leasewarden: "),
    ("doctor job --ttl=1h", "job"),
    ("transfer job", "nothing to transfer"),
    ("pause job --reason=x", "is paused"),
    ("doctor job --ttl=1h", "is paused"),
    ("resume job", "paused"),
];

async fn fill(store: &Store) {
    let (locks, leader) = (store.locks(), instance("leader"));
    let [other, orders, job] = ["bystander", "orders", "job"].map(|name| StreamName::new(name).unwrap());
    for stream in [&other, &orders, &job] {
        let acquire = async || locks.try_acquire(stream, &leader, hour()).await;
        call(acquire).await.unwrap();
    }
    call(async || locks.release(&job, &leader).await).await.unwrap();
}

/// `reads` counts the reads of other locks so far.
async fn no_command_reads_other_locks(store: &Store, reads: impl Fn() -> usize) {
    let before = reads();
    for (line, text) in LINES {
        let printed = output_with_redis(store.command(&[]).args(line.split(' '))).await;
        let printed = format!("{}{}", printed.stdout, printed.stderr);
        assert!(printed.contains(text), "{line}: {printed}");
        assert!(!printed.contains("cannot check the locks"), "{line}: {printed}");
        assert_eq!(reads(), before, "{line} reads other locks");
    }
}

/// Shows that `reads` can count.
async fn a_list_reads_them(store: &Store, reads: impl Fn() -> usize) {
    let before = reads();
    output_with_redis(&mut store.command(&["status"])).await.success();
    assert!(reads() > before);
}

async fn on_a_server(port: u16, url: impl Fn(u16) -> String) {
    fill(&Store::at(&url(port), ())).await;
    let network = Network::to(port).await;
    let store = Store::at(&url(network.port), ());
    let reads = || network.sent("bystander") + network.received("bystander");
    no_command_reads_other_locks(&store, reads).await;
    a_list_reads_them(&store, reads).await;
}

/// Nothing counts the reads of a file. So the other lock is damaged, and a command that reads it reports that.
#[tokio::test]
async fn on_a_file() {
    let store = Store::file();
    fill(&store).await;
    let file = rusqlite::Connection::open(store.folder().join("locks.db")).unwrap();
    let damage = "UPDATE locks SET holder = CAST(x'ff' AS TEXT) WHERE stream = 'bystander'";
    file.execute_batch(damage).unwrap();
    no_command_reads_other_locks(&store, || 0).await;
    let all = output_with_redis(&mut store.command(&["doctor", "--ttl=1h"])).await;
    assert!(all.stdout.contains("cannot check the locks"), "{all}");
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn on_redis() {
        let server = Redis::start("").await;
        on_a_server(server.port, |port| format!("redis://127.0.0.1:{port}")).await;
    }
}

mod long {
    use leasewarden_harness::{Mongo, Namespace};

    use super::*;

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn on_mongodb() {
            let mongo = Mongo::start_with(&[]).await;
            let url = |port| format!("mongodb://127.0.0.1:{port}/shop?directConnection=true");
            on_a_server(mongo.members[0].port, url).await;
        }
    }

    mod kubernetes {
        use super::*;

        #[tokio::test]
        async fn on_leases() {
            let mut namespace = Namespace::new("one-stream").await;
            let proxy = namespace.behind_proxy();
            let store = Store::from(namespace);
            fill(&store).await;
            // The notes of replicas and the operator's Lease have labels of their own.
            let narrowing = ["fieldSelector=", "limit=1&", "%3Dreplica", "discovery%3Ddisabled"];
            let reads = || {
                proxy.count(|seen| {
                    let (path, query) = seen.path.split_once('?').unwrap_or((&seen.path, ""));
                    let is_list =
                        seen.method == "GET" && (path.ends_with("/leases") || path.ends_with("leaders"));
                    is_list && !narrowing.iter().any(|part| format!("{query}&").contains(part))
                })
            };
            no_command_reads_other_locks(&store, reads).await;
            a_list_reads_them(&store, reads).await;
        }
    }
}
