//! A server that needs TLS, a client certificate and a login. Its role and its clean-up are those of `docs/stores/mongodb.md`.

use std::time::Duration;

use futures_util::future::join_all;
use leasewarden::{LockError, LockService, StreamName, stores::MongoLockService};
use leasewarden_harness::{Process, SecuredMongo, Store, eventually_within};
use mongodb::{
    Client, Database,
    bson::{DateTime, Document, doc},
};

use super::support::{long, prints};
use crate::{Mongo, certificates::certificates, eventually, instance, orders};

const RUN: &str = "run job --no-wait -- echo it-leads";
/// After a time-out, a standby logs its next problem only 30 s later, and the TTL until it gives up starts again.
const PATIENCE: Duration = Duration::from_secs(300);

struct Server {
    mongo: Mongo,
    certificates: tempfile::TempDir,
}

impl Server {
    async fn start() -> Self {
        let certificates = certificates();
        let mongo = Mongo::start_with(&[
            "--auth",
            "--tlsMode=requireTLS",
            &format!("--tlsCAFile={}", certificates.path().join("ca.pem").display()),
            &format!(
                "--tlsCertificateKeyFile={}",
                certificates.path().join("cert-and-key.pem").display()
            ),
            "--setParameter=ttlMonitorSleepSecs=1",
            // A login costs an unoptimized program much time.
            "--setParameter=scramSHA256IterationCount=5000",
        ])
        .await;
        let server = Self { mongo, certificates };
        let user = |name: &str, role: &str| doc! { "createUser": name, "pwd": "hunter?2", "roles": [role] };
        // The first user needs no login.
        let nobody = Client::with_uri_str(server.url("")).await.unwrap();
        nobody
            .database("admin")
            .run_command(user("root", "root"))
            .await
            .unwrap();
        let shop = server.as_root().await;
        let role = documented("createRole").next().unwrap();
        let mut locks_only = role.clone();
        locks_only.insert("createRole", "locks-only");
        locks_only.get_array_mut("privileges").unwrap().pop();
        for command in [
            role,
            locks_only,
            user("least", "leasewarden"),
            user("flowwarden", "locks-only"),
        ] {
            shop.run_command(command).await.unwrap();
        }
        let by_certificate =
            doc! { "createUser": "CN=shop", "roles": [{ "role": "readWrite", "db": "shop" }] };
        shop.client()
            .database("$external")
            .run_command(by_certificate)
            .await
            .unwrap();
        server
    }

    fn url(&self, user: &str) -> String {
        let [ca, client] = ["ca.pem", "cert-and-key.pem"]
            .map(|name| self.certificates.path().join(name).display().to_string());
        let url = format!("{}?tlsCAFile={ca}&tlsCertificateKeyFile={client}", self.mongo.url);
        if user.is_empty() {
            url
        } else {
            url.replace("://", &format!("://{user}:hunter%3F2@"))
        }
    }

    async fn as_root(&self) -> Database {
        let client = Client::with_uri_str(self.url("root") + "&authSource=admin").await;
        client.unwrap().database("shop")
    }
}

/// The commands with this name in the documentation.
fn documented(name: &str) -> impl Iterator<Item = Document> {
    let commands = include_str!("../../../../docs/stores/mongodb.md")
        .split("db.runCommand(")
        .skip(1);
    commands
        .map(|text| serde_json::from_str::<Document>(text.split_once(")\n").unwrap().0).unwrap())
        .filter(move |command| command.contains_key(name))
}

#[tokio::test]
async fn a_connection_works_or_its_error_names_the_cause() {
    let server = Server::start().await;
    each_login_works(&server).await;
    each_mistake_is_named(&server).await;
    prints("doctor", &server.url(""), 1, "requires authentication").await;
    a_user_without_tokens_blocks_nobody(&server).await;
}

async fn each_login_works(server: &Server) {
    let by_certificate = server.url("") + "&authMechanism=MONGODB-X509";
    prints(RUN, &by_certificate, 0, "it-leads").await;
    let options = "&uuidRepresentation=standard&compressors=snappy,zlib&socketTimeoutMS=1&w=0";
    let log = prints(RUN, &(server.url("least") + options), 0, "it-leads").await;
    assert!(
        log.contains("no effect on locks: uuidRepresentation, socketTimeoutMS, w"),
        "{log}"
    );
    assert!(!log.contains("names no database"), "{log}");
    for url in [by_certificate, server.url("least")] {
        let report = prints("doctor", &url, 0, "has the rights").await;
        assert!(!report.contains("lacks"), "{report}");
    }
}

async fn each_mistake_is_named(server: &Server) {
    let (url, plain) = (server.url("least"), &server.mongo.url);
    let mistakes = [
        (plain.clone(), "needs TLS"),
        (format!("{plain}?tls=true"), "tlsCAFile"),
        (format!("{plain}?w=majority;tls=true;"), "tlsCAFile"),
        (url.split_once('&').unwrap().0.to_owned(), "a client certificate"),
        (url.replace("ca.pem", "missing.pem"), "missing.pem"),
        (
            url.replace("cert-and-key.pem", "missing.pem"),
            "cannot read the file of tlsCertificateKeyFile",
        ),
        (url.replace("%3F2", "3"), "the password"),
        (server.url("root"), "authSource=admin"),
        (server.url(""), "requires authentication"),
    ];
    join_all(mistakes.iter().map(async |(url, cause)| {
        prints("status", url, 1, cause).await;
        prints(RUN, url, 69, cause).await;
    }))
    .await;
}

async fn a_user_without_tokens_blocks_nobody(server: &Server) {
    let url = server.url("flowwarden");
    let locks = MongoLockService::new(&url).unwrap();
    let error = locks
        .try_acquire(&orders(), &instance("a"), long())
        .await
        .unwrap_err();
    assert!(matches!(error, LockError::ActionRequired(_)), "{error:?}");
    assert_eq!(locks.record(&orders()).await, Ok(None));
    assert!(
        error
            .to_string()
            .ends_with("find, insert, update on the collection _leasewarden_tokens"),
        "{error}"
    );
    prints("doctor", &url, 1, "the right insert on shop._leasewarden_tokens").await;
}

#[tokio::test]
async fn a_standby_with_a_wrong_password_gives_up_and_each_missing_right_is_named() {
    let mongo = SecuredMongo::replica_set().await;
    let role = documented("createRole").next().unwrap();
    let privileges = role.get_array("privileges").unwrap().iter();
    let privileges: Vec<_> = privileges.map(|one| one.as_document().unwrap().clone()).collect();
    let run = |url: &str, line: &str| {
        let store = Store::at(url, ());
        (
            Process::start(store.command(&["run"]).args(line.split(' '))),
            store,
        )
    };
    let url = mongo.user("least", &privileges).await;
    let locks = MongoLockService::new(&url).unwrap();
    locks
        .try_acquire(&orders(), &instance("a"), long())
        .await
        .unwrap();
    let (mut refused, _folder) = run(&url.replacen('@', "-wrong@", 1), "job -- true");

    for (index, privilege) in privileges.iter().enumerate() {
        let collection = privilege
            .get_document("resource")
            .unwrap()
            .get_str("collection")
            .unwrap();
        for (number, action) in privilege.get_array("actions").unwrap().iter().enumerate() {
            let mut fewer = privileges.clone();
            fewer[index].get_array_mut("actions").unwrap().remove(number);
            let action = action.as_str().unwrap();
            let name = format!("user-{index}-{number}");
            let url = mongo.user(&name, &fewer).await;
            let line = match action {
                "changeStream" => "orders --ttl=1h -- true".to_owned(),
                "remove" => format!("{name} --ttl=1h -- true"),
                _ => format!("{name} --ttl=1h -- sleep 600"),
            };
            let (process, _folder) = run(&url, &line);
            eventually_within(PATIENCE, ("the log names", action, collection), async || {
                let log = process.stderr();
                let names_it = |line: &str| line.contains(action) && line.contains(collection);
                log.lines().any(names_it).then_some(()).ok_or(log)
            })
            .await;
        }
    }
    let readers = mongo.user("reader", &privileges[..1]).await;
    prints(
        "status",
        &readers,
        0,
        "the right find on the collection _leasewarden_tokens",
    )
    .await;
    refused.ends_within(PATIENCE).await;
    refused.output().await.assert(69, "refuses the login");
}

#[tokio::test]
async fn old_documents_expire_or_can_be_deleted_and_tokens_still_rise() {
    let server = Server::start().await;
    let (url, shop, a) = (server.url("least"), server.as_root().await, instance("a"));
    let [records, tokens] =
        ["_fw_locks", "_leasewarden_tokens"].map(|name| shop.collection::<Document>(name));
    let (locks, held) = (
        MongoLockService::new(&url).unwrap(),
        StreamName::new("held").unwrap(),
    );
    locks.try_acquire(&held, &a, long()).await.unwrap();
    let first = locks.try_acquire(&orders(), &a, long()).await.unwrap();
    locks.release(&orders(), &a).await.unwrap();

    let week = 7 * 24 * 3600 * 1000_i64;
    let week_passes = vec![doc! { "$set": { "time": { "$subtract": ["$time", week] } } }];
    tokens
        .update_one(doc! { "_id": "orders" }, week_passes)
        .await
        .unwrap();
    eventually("only the token of the held lock is kept", async || {
        let names = tokens.distinct("_id", doc! {}).await.unwrap();
        (names == ["held".into()]).then_some(()).ok_or(names)
    })
    .await;

    let old = DateTime::from_millis(DateTime::now().timestamp_millis() - 2 * week);
    tokens
        .insert_one(doc! { "_id": "old", "token": old.timestamp_millis() })
        .await
        .unwrap();
    // They fill the first pages of the list.
    let abandoned = (0..2000)
        .map(|number| doc! { "_id": format!("abandoned-{number}"), "instanceId": "a", "expiresAt": old });
    records.insert_many(abandoned).await.unwrap();
    prints("status --output name", &url, 0, "held\n").await;
    for command in documented("delete") {
        shop.run_command(command).await.unwrap();
    }
    for collection in [records, tokens] {
        assert_eq!(
            collection.distinct("_id", doc! {}).await.unwrap(),
            ["held".into()]
        );
    }
    let next = locks.try_acquire(&orders(), &a, long()).await.unwrap();
    assert!(next.token > first.token);
}
