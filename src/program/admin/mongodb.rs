//! Lists, frees and checks locks for the command line.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Once},
    time::SystemTime,
};

use async_trait::async_trait;
use futures_util::TryStreamExt;
use mongodb::bson::{Bson, DateTime, Document, doc};

use super::{
    Admin,
    Finding::{self, Fine, Fix, Hint},
};
use crate::{
    LockError, LockService, LockState, StreamName,
    program::process::warn,
    stores::{
        MongoLockService, StoredLock,
        mongodb::{
            error::describe,
            record::{LOCKS, RIGHTS, TOKENS, date, mark_expired},
            work::{is_latest, released, stored},
        },
    },
};

const PAGE: u16 = 1000;

/// Rights that locks can do without, and what happens then.
const OPTIONAL_RIGHTS: [(&str, &str, &str); 2] = [
    (
        LOCKS,
        "changeStream",
        "a standby needs up to a second to notice a release",
    ),
    (
        TOKENS,
        "createIndex",
        "the tokens of unused streams may never expire",
    ),
];

#[async_trait]
impl Admin for MongoLockService {
    fn locks(&self) -> Result<Arc<dyn LockService>, LockError> {
        Ok(Arc::new(self.clone()))
    }

    async fn stored(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        match self.unreleased(stream).await? {
            None => Ok(self
                .released(doc! { "_id": stream.as_str() })
                .await?
                .remove(stream)),
            lock => Ok(lock),
        }
    }

    async fn records(&self) -> Result<BTreeMap<StreamName, StoredLock>, LockError> {
        // Read the locks before the released ones. A release copies the lock before it deletes it, so this order misses none.
        let locks = self.pages(LOCKS, doc! {}, |lock| Some(stored(lock))).await?;
        let mut records = self.released(doc! {}).await?;
        records.extend(locks);
        Ok(records)
    }

    async fn names(&self) -> Result<BTreeSet<StreamName>, LockError> {
        let mut names = self.pages(LOCKS, doc! {}, |_| Some(())).await?;
        names.extend(self.pages(TOKENS, doc! {}, |_| Some(())).await?);
        Ok(names.into_keys().collect())
    }

    async fn now(&self) -> Result<SystemTime, LockError> {
        let hello = self.run_command(doc! { "isMaster": 1 }).await?;
        date(&hello, "localTime")
            .ok_or_else(|| LockError::Unknown("MongoDB does not tell its time".to_owned()))
    }

    async fn release_unchanged(&self, stream: &StreamName, seen: &LockState) -> Result<bool, LockError> {
        let expires_at = seen.expires_at.map(DateTime::from_system_time);
        let lock = doc! { "_id": stream.as_str(), "instanceId": &seen.holder, "expiresAt": expires_at };
        self.release_found(lock).await
    }

    async fn check(&self) -> Vec<Finding> {
        let rights = self.check_rights().await;
        let mut findings =
            rights.unwrap_or_else(|error| vec![Hint(format!("cannot check the rights: {error}"))]);
        if !findings.iter().any(Finding::is_fix) {
            findings.push(Finding::of_write("MongoDB", self.try_write().await));
        }
        findings.push(
            self.check_replication()
                .await
                .unwrap_or_else(|error| Fix(error.to_string())),
        );
        findings
    }
}

impl MongoLockService {
    /// Reads the locks in the documents that `filter` finds.
    async fn pages<T>(
        &self,
        collection: &str,
        filter: Document,
        lock: fn(&Document) -> Option<T>,
    ) -> Result<BTreeMap<StreamName, T>, LockError> {
        let (mut records, mut last) = (BTreeMap::new(), String::new());
        loop {
            let read = [
                doc! { "$match": { "$and": [{ "_id": { "$gt": &last } }, &filter] } },
                doc! { "$sort": { "_id": 1 } },
                doc! { "$limit": i32::from(PAGE) },
                mark_expired(),
            ];
            let page = self.connection.call(|store| async {
                let collection = store.database.collection::<Document>(collection);
                collection.aggregate(read).await?.try_collect().await
            });
            let page: Vec<Document> = page.await?;
            for document in &page {
                let Ok(name) = document.get_str("_id") else {
                    continue;
                };
                name.clone_into(&mut last);
                records.extend(StreamName::new(name).ok().zip(lock(document)));
            }
            if page.len() < PAGE.into() {
                return Ok(records);
            }
        }
    }

    /// The locks that were released with failures.
    async fn released(&self, mut filter: Document) -> Result<BTreeMap<StreamName, StoredLock>, LockError> {
        filter.extend(doc! { "released": { "$exists": true }, "$expr": is_latest() });
        match self.pages(TOKENS, filter, released).await {
            // A user who only looks at locks may lack the right to read tokens.
            Err(LockError::ActionRequired(_)) => {
                static WARNED: Once = Once::new();
                WARNED.call_once(|| {
                    warn(&format!(
                        "the MongoDB user lacks the right find on the collection {TOKENS}, so standbys and past failures are not shown"
                    ));
                });
                Ok(BTreeMap::new())
            }
            records => records,
        }
    }

    async fn run_command(&self, command: Document) -> Result<Document, LockError> {
        self.connection
            .call(|store| store.database.run_command(command))
            .await
    }

    /// Writes a token's document that belongs to no stream, because no name is empty. It expires like the others.
    async fn try_write(&self) -> Result<(), LockError> {
        let change = doc! { "$currentDate": { "time": true } };
        let write = self
            .connection
            .call(|store| store.tokens.update_one(doc! { "_id": "" }, change).upsert(true));
        write.await.map(drop)
    }

    async fn check_rights(&self) -> Result<Vec<Finding>, LockError> {
        if self.connection.url.credential.is_none() {
            // The test write shows whether the server needs a login.
            return Ok(Vec::new());
        }
        let status = self
            .run_command(doc! { "connectionStatus": 1, "showPrivileges": true })
            .await?;
        let privileges = status
            .get_document("authInfo")
            .and_then(|user| user.get_array("authenticatedUserPrivileges"))
            .map_err(|_| LockError::Unknown("MongoDB does not list them".to_owned()))?;
        let database = self.database().unwrap_or("test");
        let missing = |collection: &str, action: &str| {
            let is_allowed = privileges
                .iter()
                .any(|privilege| allows(privilege, database, collection, action) == Some(true));
            (!is_allowed).then(|| format!("the user lacks the right {action} on {database}.{collection}"))
        };
        let mut findings = Vec::new();
        for (collection, actions) in RIGHTS {
            let missing = actions.iter().filter_map(|action| missing(collection, action));
            findings.extend(missing.map(|problem| Fix(format!("{problem}. Add it to the user's role"))));
        }
        if findings.is_empty() {
            findings.push(Fine("the user has the rights that locks need".to_owned()));
        }
        for (collection, action, effect) in OPTIONAL_RIGHTS {
            findings
                .extend(missing(collection, action).map(|problem| Hint(format!("{problem}, so {effect}"))));
        }
        Ok(findings)
    }

    async fn check_replication(&self) -> Result<Finding, LockError> {
        // Use `isMaster`, because it needs no right, unlike `replSetGetStatus`.
        let hello = self.run_command(doc! { "isMaster": 1 }).await?;
        let count = |role| hello.get_array(role).map_or(0, Vec::len);
        let with_data = count("hosts") + count("passives");
        let topology = self.connection.topology.borrow();
        let mut servers = topology
            .iter()
            .flat_map(|topology| topology.servers().into_values());
        Ok(
            if let Some(down) = servers.find(|server| server.error().is_some()) {
                Hint(format!(
                    "cannot reach {}. Locks need a majority of the members",
                    describe(&down)
                ))
            } else if hello.get_str("msg").ok() == Some("isdbgrid") {
                Hint("this is a sharded cluster. Keep the clocks of all mongos in sync, because each uses its own for locks".to_owned())
            } else if with_data < 3 {
                Hint("fewer than three servers have the data, so nobody leads while one is down. Use a replica set of three".to_owned())
            } else if self.connection.url.direct_connection == Some(true) {
                Fix("with directConnection=true, locks work only while this member is the primary. Name all members instead".to_owned())
            } else {
                Fine(format!("the replica set has {with_data} members with data"))
            },
        )
    }
}

fn allows(privilege: &Bson, database: &str, collection: &str, action: &str) -> Option<bool> {
    let privilege = privilege.as_document()?;
    let resource = privilege.get_document("resource").ok()?;
    // An empty name in a privilege matches every database or collection.
    let covers = |field, name| {
        resource
            .get_str(field)
            .is_ok_and(|found| found.is_empty() || found == name)
    };
    let is_covered =
        resource.contains_key("anyResource") || (covers("db", database) && covers("collection", collection));
    let mut actions = privilege
        .get_array("actions")
        .ok()?
        .iter()
        .filter_map(Bson::as_str);
    Some(is_covered && actions.any(|found| found == action || found == "anyAction"))
}
