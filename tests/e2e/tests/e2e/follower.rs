//! Follows `docs/change-streams-kubernetes.md` with `examples/shipping`, while orders are written steadily.
//!
//! The reader has only the role `admin` in one namespace. The node has neither DNS nor `mongosh`, so the URL gets the address of the
//! Service, and the driver sends what the guide gives to `mongosh`.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicI32, Ordering::Relaxed},
    time::Duration,
};

use leasewarden::mongodb::{
    Client, Database,
    bson::{Document, doc},
};
use leasewarden_e2e::{KubeProxy, eventually};
use tokio::{runtime::Runtime, time::sleep};

use crate::{
    getting_started::shell,
    support::{Namespace, Release, keep, living, node, pod_of},
};

const NAME: &str = "shipping";
const GUIDE: &str = include_str!("../../../../docs/change-streams-kubernetes.md");
/// The id of the first steady order. Those of the guide are lower.
const FIRST: i32 = 100;
static NEXT: AtomicI32 = AtomicI32::new(FIRST);

struct Reader {
    namespace: Namespace,
    runtime: Runtime,
}

impl Reader {
    /// Runs a block of commands below a heading of a page.
    fn follow(&self, page: &str, heading: &str, block: usize) -> String {
        let (_, section) = page.split_once(heading).unwrap();
        let block = section.split("```sh\n").nth(block + 1).unwrap();
        let mut rest = block.split_once("```").unwrap().0;
        while let Some((before, mongosh)) = rest.split_once("kubectl exec mongodb -- mongosh") {
            self.run(before);
            let (_, script) = mongosh.split_once("--eval '").unwrap();
            let (script, after) = script.split_once("'\n").unwrap();
            self.mongosh(script);
            rest = after;
        }
        self.run(rest)
    }

    fn run(&self, commands: &str) -> String {
        let mut commands = commands
            .replace("--namespace default", "")
            .replace("deployment NAME", "deployment shipping")
            // The container ends at once, and may take the shell with it.
            .replace("shipping)'", "shipping)' || true")
            // The tag 1 is the program of the other guide.
            .replace(
                "deployment.yaml",
                "<(sed s/shipping:1/shipping:2/ deployment.yaml)",
            )
            .replace("kubectl", "kubectl --namespace follower --as kim");
        if commands.contains("//mongodb/") {
            let service = self.namespace.json(&["get", "service", "mongodb"]);
            let address = service["spec"]["clusterIP"].as_str().unwrap();
            commands = commands.replace("//mongodb/", &format!("//{address}/"));
        }
        shell(&format!("cd examples/shipping\n{commands}"))
    }

    fn shop(&self) -> Database {
        let pod = self.namespace.json(&["get", "pod", "mongodb"]);
        let url = format!(
            "mongodb://{}/?directConnection=true",
            pod["status"]["podIP"].as_str().unwrap()
        );
        let client = self.runtime.block_on(Client::with_uri_str(url));
        client.unwrap().database("shop")
    }

    fn mongosh(&self, script: &str) {
        let shop = self.shop();
        self.runtime.block_on(async {
            if script == "rs.initiate()" {
                let admin = shop.client().database("admin");
                admin.run_command(doc! { "replSetInitiate": {} }).await.unwrap();
                return;
            }
            let json = script
                .strip_prefix("db.orders.insertOne(")
                .unwrap()
                .trim_end_matches(')');
            let order: Document = serde_json::from_str(json).unwrap();
            shop.collection("orders").insert_one(order).await.unwrap();
        });
    }

    fn logs(&self, text: &str) {
        eventually(("a Pod logs", text), || {
            let log = node().kubectl(&[
                "logs",
                "-n",
                &self.namespace.0,
                "--selector=app=shipping",
                "--tail=-1",
            ]);
            let log = log.unwrap_or_else(|error| error.to_string());
            log.contains(text).then_some(()).ok_or(log)
        });
    }

    /// Waits until a further steady order is shipped, with all before it, and the good orders of the guide.
    fn ships(&self) {
        let expected: BTreeSet<_> = (FIRST..=NEXT.load(Relaxed)).chain([1, 2]).collect();
        let parcels = self.shop().collection::<Document>("parcels");
        eventually("each order has a parcel", || {
            let ids = self
                .runtime
                .block_on(async { parcels.distinct("_id", doc! {}).await });
            let shipped = ids
                .unwrap()
                .into_iter()
                .map(|id| id.to_string().parse().unwrap())
                .collect();
            let missing: Vec<_> = expected.difference(&shipped).copied().collect();
            missing.is_empty().then_some(()).ok_or(missing)
        });
    }
}

async fn write_steadily(shop: Database) {
    loop {
        let order = doc! { "_id": NEXT.fetch_add(1, Relaxed), "address": "Station Road" };
        shop.collection("orders").insert_one(order).await.unwrap();
        sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn the_guide_leads_to_three_followers_that_lose_no_event() {
    let home = Namespace::new("follower-operator");
    let reader = Reader {
        namespace: Namespace::new("follower"),
        runtime: Runtime::new().unwrap(),
    };
    let namespace = &reader.namespace;
    namespace.add_admin("kim");
    let _release = Release::install("follower", &home, &["replicaCount=1"]);
    let _proxy = KubeProxy::start(node()).unwrap();
    let pods = || living(&namespace.json(&["get", "pods", "--selector=app=shipping"]));

    reader.follow(GUIDE, "3. Connect MongoDB", 0);
    reader.follow(GUIDE, "4. Deploy it", 0);
    assert_eq!(pods().len(), 3);
    reader.logs("had no checkpoint");
    reader.follow(GUIDE, "4. Deploy it", 1);
    reader.logs("shipped order 1\n");
    let writer = reader.runtime.spawn(write_steadily(reader.shop()));
    let wide = eventually("the status has the lag", || {
        let has_lag = namespace.status(NAME)["work"]["lagSeconds"].is_number();
        let row = reader.run("kubectl get csleaders shipping --output wide");
        (has_lag && row.contains(" Leading "))
            .then_some(row.clone())
            .ok_or(row)
    });
    keep("follower-wide.txt", &wide);

    let first = namespace.leader_but(NAME, &[]);
    reader.follow(GUIDE, "5. Kill the leader", 0);
    namespace.leader_but(NAME, &[&first]);
    reader.ships();
    reader.logs("shipping resumes at its checkpoint");

    let old = pods();
    reader.follow(GUIDE, "6. Roll out an update", 0);
    eventually("a new Pod leads", || {
        !old.contains(&pod_of(&namespace.leader_but(NAME, &[])))
    });
    reader.ships();

    reader.follow(
        include_str!("../../../../docs/rollouts.md"),
        "## Stop all old Pods",
        0,
    );
    assert_eq!(
        reader.run("kubectl get pods --selector app=shipping --output name"),
        ""
    );
    reader.run(
        "kubectl apply --server-side --filename deployment.yaml; kubectl rollout status deployment/shipping",
    );
    reader.ships();

    let shown = reader.follow(GUIDE, "7. Repair a bad event", 0);
    keep("follower-blocked.txt", &shown);
    assert!(shown.contains("missing field `address`"), "{shown}");
    reader.follow(GUIDE, "7. Repair a bad event", 1);
    reader.ships();

    writer.abort();
    reader.follow(GUIDE, "8. Clean up", 0);
}
