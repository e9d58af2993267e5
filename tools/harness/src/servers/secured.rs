//! MongoDB with authentication: a replica set, or a sharded cluster behind `mongos`.

use std::io::Write;

use mongodb::{
    Client, Collection,
    bson::{Bson, Document, doc},
};
use tempfile::NamedTempFile;

use crate::{Mongod, eventually};

const PASSWORD: &str = "secret";
/// The fewest that MongoDB allows. A client without optimization needs long for each of them.
const FEW_HASHES: &str = "--setParameter=scramSHA256IterationCount=5000";

/// Servers that let in only their users. They end when this is dropped. An open transaction does not end by itself.
pub struct SecuredMongo {
    /// A client that may do everything.
    pub root: Client,
    /// Clients connect to the first one.
    servers: Vec<Mongod>,
    _key: NamedTempFile,
}

impl SecuredMongo {
    /// A replica set with one server.
    pub async fn replica_set() -> Self {
        let (key, with_key) = key_file();
        let server = replica_set("shop", &[&with_key]).await;
        Self::with_root(vec![server], key).await
    }

    /// The smallest cluster with two shards: `config`, which also has the cluster's settings and is the primary shard of a database
    /// with a [split](Self::split) collection, and `other`.
    pub async fn sharded() -> Self {
        let (key, with_key) = key_file();
        let config_and_router = async {
            let config = replica_set("config", &[&with_key, "--configsvr"]).await;
            let with_config = format!("--configdb=config/{}", config.address());
            let router = Mongod::start_program("mongos", &[&with_key, &with_config, FEW_HASHES]).await;
            (config, router)
        };
        let arguments = [&with_key, "--shardsvr"];
        let ((config, router), other) = tokio::join!(config_and_router, replica_set("other", &arguments));
        let add_other = doc! { "addShard": format!("other/{}", other.address()) };
        let cluster = Self::with_root(vec![router, config, other], key).await;
        cluster
            .admin(doc! { "transitionFromDedicatedConfigServer": 1 })
            .await;
        cluster.admin(add_other).await;
        cluster.admin(doc! { "balancerStop": 1 }).await;
        cluster
    }

    async fn with_root(servers: Vec<Mongod>, key: NamedTempFile) -> Self {
        // Anyone on this machine may create the first user.
        let create = doc! { "createUser": "root", "pwd": PASSWORD, "roles": ["root"] };
        servers[0].run_command(create).await.unwrap();
        Self {
            root: Client::with_uri_str(url(&servers[0], "root")).await.unwrap(),
            servers,
            _key: key,
        }
    }

    /// Whether clients connect to `mongos`.
    pub fn is_sharded(&self) -> bool {
        self.servers.len() > 1
    }

    /// Sends a command to the database `admin`, as root.
    pub async fn admin(&self, command: Document) -> Document {
        let reply = self.root.database("admin").run_command(command.clone()).await;
        reply.unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    /// Creates a user with exactly these privileges, and returns a URL that logs in as that user.
    pub async fn user(&self, name: &str, privileges: &[Document]) -> String {
        self.admin(doc! { "createRole": name, "privileges": privileges, "roles": [] })
            .await;
        self.admin(doc! { "createUser": name, "pwd": PASSWORD, "roles": [name] })
            .await;
        url(&self.servers[0], name)
    }

    /// Shards a collection of a new database. Each `_id` below `middle` is on the shard `config`, and all others are on `other`.
    pub async fn split(&self, collection: &Collection<Document>, middle: impl Into<Bson>) {
        let namespace = collection.namespace();
        let (name, middle) = (namespace.to_string(), doc! { "_id": middle.into() });
        self.admin(doc! { "enableSharding": namespace.db, "primaryShard": "config" })
            .await;
        self.admin(doc! { "shardCollection": &name, "key": { "_id": 1 } })
            .await;
        let end = doc! { "_id": Bson::MaxKey };
        self.admin(doc! { "moveRange": name, "min": middle, "max": end, "toShard": "other" })
            .await;
    }

    /// Writes to the oplog of each shard. `mongos` passes an event on only when all shards have got beyond its time, which otherwise
    /// takes a second or two.
    pub async fn advance_oplogs(&self) {
        self.admin(doc! { "appendOplogNote": 1, "data": { "for": "change streams" } })
            .await;
    }
}

fn url(server: &Mongod, user: &str) -> String {
    format!(
        "mongodb://{user}:{PASSWORD}@{}/shop?authSource=admin",
        server.address()
    )
}

/// The secret with which the servers log in to each other, and the argument that names it.
fn key_file() -> (NamedTempFile, String) {
    let mut key = NamedTempFile::new().unwrap();
    key.write_all(PASSWORD.as_bytes()).unwrap();
    let argument = format!("--keyFile={}", key.path().display());
    (key, argument)
}

async fn replica_set(name: &str, arguments: &[&str]) -> Mongod {
    let always = [
        &format!("--replSet={name}"),
        FEW_HASHES,
        "--setParameter=periodicNoopIntervalSecs=1",
        "--setParameter=transactionLifetimeLimitSeconds=3600",
    ];
    let server = Mongod::start(&[&always, arguments].concat()).await;
    let config = doc! { "_id": name, "members": [{ "_id": 0, "host": server.address() }] };
    server
        .run_command(doc! { "replSetInitiate": config })
        .await
        .unwrap();
    eventually("there is a primary", async || {
        let hello = server.run_command(doc! { "hello": 1 }).await.unwrap_or_default();
        hello.get_bool("isWritablePrimary").unwrap_or(false)
    })
    .await;
    server
}
