//! The Rust examples of the previous release run with today's library. `hack/released.sh examples` builds them.

use std::{collections::BTreeSet, process::Command};

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::{ResourceExt, api::PostParams};
use leasewarden::mongodb::bson::doc;
use leasewarden_harness::{
    Mongo, Namespace, Process, Release, Signal, built, command, eventually, output, within,
};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
};

/// These work until they get SIGTERM. Each has a text that it prints as the leader.
const SERVICES: [(&str, &str); 7] = [
    ("controller", "map: opened ticket"),
    ("coordinator", "leading payments"),
    ("embed", "sent an invoice"),
    ("leader_flag", "sent the invoices"),
    ("orders", "processed an order"),
    ("sharded_controller", "finishes map"),
    ("tasks", "processed a message of payments"),
];

/// These end by themselves.
const JOBS: [(&str, &str); 3] = [
    ("blocking_work", "the child ended"),
    ("job", "sent the report"),
    ("watchdog", "imported order 10"),
];

/// These follow `shop.orders`. Each prints the orders, or else writes them to a collection.
const FOLLOWERS: [(&str, Option<&str>); 4] = [
    ("changes", None),
    ("parts", None),
    ("follow", Some("audit")),
    ("mirror", Some("totals")),
];

async fn namespace() -> Namespace {
    let mut namespace = Namespace::new("examples").await;
    namespace.put_into_kubeconfig();
    namespace
}

fn example(name: &str, namespace: &Namespace) -> Command {
    let mut example = command(built(&format!("examples/upgraded_{name}")));
    namespace.configure(&mut example);
    example
}

async fn stops_cleanly(mut process: Process) {
    assert!(
        process.ends_after(Signal::TERM).await.success(),
        "{}",
        process.stderr()
    );
}

#[test]
fn no_example_is_left_out() {
    let files = std::fs::read_dir(Release::previous().source().join("examples")).unwrap();
    let names = files.filter_map(|file| {
        Some(
            file.unwrap()
                .file_name()
                .to_str()?
                .strip_suffix(".rs")?
                .to_owned(),
        )
    });
    let tested = SERVICES.iter().chain(&JOBS).map(|(name, _)| *name);
    let tested = tested.chain(FOLLOWERS.map(|(name, _)| name)).chain([
        "custom_lock_service",
        "leader_service",
        "worker",
    ]);
    assert_eq!(BTreeSet::from_iter(names), tested.map(str::to_owned).collect());
}

#[tokio::test]
async fn each_service_leads_and_stops() {
    let map = json!({"metadata": {"name": "map", "labels": {"example": "yes"}}});
    let map: ConfigMap = serde_json::from_value(map).unwrap();
    let namespace = namespace().await;
    namespace
        .api()
        .create(&PostParams::default(), &map)
        .await
        .unwrap();
    for (name, text) in SERVICES {
        let service = Process::start(&mut example(name, &namespace));
        eventually((name, text), async || service.stdout().contains(text)).await;
        stops_cleanly(service).await;
    }
}

#[tokio::test]
async fn each_job_runs_to_its_end() {
    let namespace = namespace().await;
    for (name, text) in JOBS {
        output(&mut example(name, &namespace)).await.assert(0, text);
    }
}

#[tokio::test]
async fn the_leader_service_labels_its_pod() {
    let namespace = namespace().await;
    let pods = namespace.api::<Pod>();
    namespace.create_pod(json!({"name": "shop"})).await;
    let mut service = example("leader_service", &namespace);
    let service = Process::start(
        service
            .env("POD_NAME", "shop")
            .env("PROBE_ADDRESS", "127.0.0.1:0"),
    );
    eventually("the Pod has the label", async || {
        pods.get("shop")
            .await
            .unwrap()
            .labels()
            .contains_key("leasewarden.dev/leads.orders")
    })
    .await;
    stops_cleanly(service).await;
}

#[tokio::test]
async fn a_lock_service_of_ones_own_leads() {
    let namespace = namespace().await;
    let process =
        Process::start(example("custom_lock_service", &namespace).env("TMPDIR", namespace.folder()));
    eventually("it leads", async || process.stdout().contains(" leads. ")).await;
}

#[tokio::test]
async fn the_worker_of_the_demo_leads() {
    let (namespace, store) = (namespace().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let arguments = [
        namespace.name(),
        &store.local_addr().unwrap().to_string(),
        "orders",
    ];
    let _worker = Process::start(example("worker", &namespace).args(arguments));
    // After a standstill, its watchdog may have closed a connection before the first request.
    let request = within("the leader asks for its number", async {
        loop {
            let mut lines = BufReader::new(store.accept().await.unwrap().0).lines();
            if let Ok(Some(line)) = lines.next_line().await {
                return line;
            }
        }
    })
    .await;
    assert!(request.starts_with("READ orders "), "{request}");
}

mod mongodb {
    use super::*;

    #[tokio::test]
    async fn each_follower_handles_an_order_in_mongodb() {
        let (mongo, namespace) = (Mongo::replica_set_of(1).await, namespace().await);
        let orders = mongo.collection("orders").await;
        let checkpoints = mongo.collection("_leasewarden_checkpoints").await;
        for (count, (name, target)) in (1..).zip(FOLLOWERS) {
            let mut follower = example(name, &namespace);
            // `parts` continues the stream of `changes`.
            let follower = Process::start(follower.env("MONGODB_URL", &mongo.url).env("PARTS", "1"));
            eventually((name, "has a position"), async || {
                let has_position = doc! { "resumeToken": { "$exists": true } };
                checkpoints.count_documents(has_position).await.unwrap() == count
            })
            .await;
            let id = 1000 + count as i32;
            orders
                .insert_one(doc! { "_id": id, "total": 1_i64 })
                .await
                .unwrap();
            eventually((name, "handles the order"), async || match target {
                None => follower.stdout().contains(&format!("\"_id\": {id}")),
                Some(target) => {
                    let copy = doc! { "$or": [{ "_id": id }, { "inserted._id": id }] };
                    mongo
                        .collection(target)
                        .await
                        .find_one(copy)
                        .await
                        .unwrap()
                        .is_some()
                }
            })
            .await;
            stops_cleanly(follower).await;
        }
    }
}
