//! A MongoDB server or a replica set.

use mongodb::{
    Client, Collection,
    bson::{Document, doc},
};

use crate::{Mongod, eventually};

/// A database of its own. The servers that a test started end when this is dropped.
pub struct Mongo {
    /// Names the servers and the database.
    pub url: String,
    /// The servers that were started for it.
    pub members: Vec<Mongod>,
}

impl Mongo {
    /// Uses the server of `LEASEWARDEN_TEST_MONGODB`, or starts one.
    pub async fn start() -> Self {
        if let Ok(url) = std::env::var("LEASEWARDEN_TEST_MONGODB") {
            let (server, options) = url.split_once('?').unwrap_or((&url, ""));
            let name = format!("leasewarden-{}", uuid::Uuid::new_v4().simple());
            return Self {
                url: format!("{}/{name}?{options}", server.trim_end_matches('/')),
                members: Vec::new(),
            };
        }
        Self::start_with(&[]).await
    }

    /// Starts one server with these arguments of `mongod`.
    pub async fn start_with(arguments: &[&str]) -> Self {
        let server = Mongod::start(arguments).await;
        Self {
            url: format!("mongodb://{}/shop", server.address()),
            members: vec![server],
        }
    }

    /// A replica set with one server.
    pub async fn replica_set() -> Self {
        Self::replica_set_of(1).await
    }

    /// A replica set with a primary and `size - 1` secondaries. They replace a primary that is silent for 4 s, which also happens by
    /// itself on a busy machine.
    pub async fn replica_set_of(size: usize) -> Self {
        let mut members = Vec::new();
        for _ in 0..size {
            members.push(Mongod::start(&["--replSet=shop"]).await);
        }
        let hosts: Vec<_> = members.iter().map(Mongod::address).collect();
        let numbered = hosts.iter().zip(0_i32..);
        let config = doc! {
            "_id": "shop",
            "members": numbered.map(|(host, id)| doc! { "_id": id, "host": host }).collect::<Vec<_>>(),
            "settings": { "electionTimeoutMillis": 4000, "heartbeatIntervalMillis": 500 },
        };
        let initiated = members[0].run_command(doc! { "replSetInitiate": config }).await;
        initiated.unwrap();
        let url = format!("mongodb://{}/shop?replicaSet=shop", hosts.join(","));
        let mongo = Self { url, members };
        mongo.wait_until_healthy().await;
        mongo
    }

    /// Waits until one member is the primary, and all others are secondaries.
    pub async fn wait_until_healthy(&self) {
        for member in &self.members {
            let has_a_role = |hello: Document| is(&hello, "secondary") || is(&hello, "isWritablePrimary");
            eventually("a member joins", || async {
                member
                    .run_command(doc! { "hello": 1 })
                    .await
                    .is_ok_and(has_a_role)
            })
            .await;
        }
        self.primary().await;
    }

    /// Waits for a primary, and returns its index in `members`.
    pub async fn primary(&self) -> usize {
        let admin = Client::with_uri_str(&self.url).await.unwrap().database("admin");
        let primary = eventually("there is a primary", || async {
            let hello = admin.run_command(doc! { "hello": 1 }).await.unwrap_or_default();
            is(&hello, "isWritablePrimary").then(|| hello.get_str("me").unwrap().to_owned())
        })
        .await;
        let mut addresses = self.members.iter().map(Mongod::address);
        addresses.position(|address| address == primary).unwrap()
    }

    /// Makes the primary step down, and waits until another member is the primary.
    pub async fn step_down(&self) {
        let old = self.primary().await;
        eventually("the primary steps down", || async {
            if self.primary().await != old {
                return Ok(());
            }
            // This fails if no secondary catches up in time.
            let command = doc! { "replSetStepDown": 5, "secondaryCatchUpPeriodSecs": 3 };
            Err(self.members[old].run_command(command).await)
        })
        .await;
    }

    /// A collection of the database.
    pub async fn collection(&self, name: &str) -> Collection<Document> {
        let client = Client::with_uri_str(&self.url).await.unwrap();
        client.default_database().unwrap().collection(name)
    }
}

fn is(hello: &Document, role: &str) -> bool {
    hello.get_bool(role).unwrap_or(false)
}
