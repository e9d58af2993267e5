//! Puts a fixture into a store. It uses the servers' own clients and no type of ours, which could drop what it does not know.

use std::{collections::BTreeMap, path::Path};

use k8s_openapi::api::{coordination::v1::Lease, core::v1::Pod};
use kube::{
    Api, ResourceExt,
    api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams},
};
use leasewarden::{
    crd::ChangeStreamLeader,
    mongodb::bson::{Document, doc},
};
use leasewarden_harness::{Mongo, Namespace, Redis, Store, eventually, install_crd};
use rusqlite::Connection;
use serde::Deserialize;
use serde_json::{Value, json};

use super::fixture::Fixture;

/// The namespace in which the fixtures were written.
const NAMESPACE: &str = "fixture-namespace";

/// The objects of this kind in the text of a `leases.json`.
pub(super) fn objects(text: &str, kind: &str) -> Vec<Value> {
    let mut objects: Vec<Value> = serde_json::from_str(text).unwrap();
    objects.retain(|object| object["kind"] == kind);
    objects
}

/// Creates the Leases and ChangeStreamLeaders. Returns the latter as the fixture has them, with this namespace's uids and versions.
pub(super) async fn leases(fixture: &Fixture, namespace: &Namespace) -> Vec<Value> {
    install_crd(&namespace.client).await;
    let text = fixture.text();
    let is_note = |lease: &Value| lease["metadata"]["labels"]["app.kubernetes.io/component"] == "replica";
    let mut leaders = objects(&text, "ChangeStreamLeader");
    for lease in objects(&text, "Lease").iter().filter(|lease| !is_note(lease)) {
        let created = create(namespace, lease).await;
        // The uid is in the status and in the owner reference. With the old one, the Lease would count as deleted.
        let (old, new) = (lease["metadata"]["uid"].as_str().unwrap(), created.uid().unwrap());
        for leader in leaders
            .iter_mut()
            .filter(|leader| leader["status"]["leaseUid"] == old)
        {
            *leader = serde_json::from_str(&leader.to_string().replace(old, &new)).unwrap();
            leader["status"]["leaseResourceVersion"] = json!(created.resource_version());
        }
    }
    for leader in &leaders {
        create(namespace, leader).await;
    }
    // A note lives for only 15 seconds, so the notes come last, with fresh times.
    for note in objects(&fixture.text(), "Lease")
        .iter()
        .filter(|lease| is_note(lease))
    {
        create(namespace, note).await;
    }
    leaders
}

/// Creates an object of a `leases.json`, with its status and its managers.
pub(super) async fn create(namespace: &Namespace, stored: &Value) -> DynamicObject {
    let resource = match stored["kind"].as_str().unwrap() {
        "Lease" => ApiResource::erase::<Lease>(&()),
        "Pod" => ApiResource::erase::<Pod>(&()),
        _ => ApiResource::erase::<ChangeStreamLeader>(&()),
    };
    let api = Api::<DynamicObject>::namespaced_with(namespace.client.clone(), namespace.name(), &resource);
    let mut object = stored.clone();
    object["apiVersion"] = resource.api_version.into();
    let text = object.to_string().replace(NAMESPACE, namespace.name());
    let mut object: DynamicObject = serde_json::from_str(&text).unwrap();
    (object.metadata.uid, object.metadata.resource_version) = (None, None);
    let name = object.metadata.name.clone().unwrap();

    // A new namespace accepts Pods only once it has its service account.
    let mut created = eventually(("the server accepts", &name), async || {
        api.create(&PostParams::default(), &object).await
    })
    .await;
    let params = PatchParams::default();
    if let Some(mut status) = stored.get("status").cloned() {
        // The server counts generations anew.
        status["observedGeneration"] = json!(created.metadata.generation);
        let patch = Patch::Merge(json!({"status": status}));
        created = api.patch_status(&name, &params, &patch).await.unwrap();
    }
    // The managers tell when a Lease was last renewed, and whether a person has applied a ChangeStreamLeader.
    if let Some(managers) = object.metadata.managed_fields {
        let patch = Patch::Merge(json!({"metadata": {"managedFields": managers}}));
        created = api.patch(&name, &params, &patch).await.unwrap();
    }
    created
}

/// Replaces all data of the server.
pub(super) async fn redis(fixture: &Fixture, server: &Redis) -> Store {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct Hash {
        key: String,
        fields: BTreeMap<String, String>,
        expires_at: Option<i64>,
    }
    server.ask::<()>(&["FLUSHALL"]).await;
    for hash in serde_json::from_str::<Vec<Hash>>(&fixture.text()).unwrap() {
        let mut set = vec!["HSET", &hash.key];
        set.extend(
            hash.fields
                .iter()
                .flat_map(|(name, value)| [name.as_str(), value]),
        );
        server.ask::<()>(&set).await;
        if let Some(time) = hash.expires_at {
            server
                .ask::<()>(&["PEXPIREAT", &hash.key, &time.to_string()])
                .await;
        }
    }
    Store::at(&server.url(), ())
}

/// Replaces all data of the database.
pub(super) async fn mongodb(fixture: &Fixture, server: &Mongo) -> Store {
    let any = server.collection("any").await;
    let database = any.client().database(&any.namespace().db);
    database.drop().await.unwrap();
    for entry in serde_json::from_str::<Vec<Document>>(&fixture.text()).unwrap() {
        let name = entry.get_str("collection").unwrap();
        if let Some(index) = entry.get("index") {
            let create = doc! { "createIndexes": name, "indexes": [index] };
            database.run_command(create).await.unwrap();
        } else {
            let document = entry.get_document("document").unwrap();
            let collection = database.collection::<Document>(name);
            collection.insert_one(document).await.unwrap();
        }
    }
    Store::at(&server.url, ())
}

pub(super) fn sqlite(fixture: &Fixture) -> Store {
    let store = Store::file();
    let file = store.folder().join("locks.db");
    let locks = Connection::open(&file).unwrap();
    locks.execute_batch(&fixture.text()).unwrap();

    // These columns count from the start of the machine. The 0 of a pause is no time, and stays.
    let by = (leasewarden_harness::now() / 1000) as i64 - fixture.micros_since_boot.unwrap();
    let to_this_boot = "UPDATE locks
        SET written = CASE written WHEN 0 THEN 0 ELSE written + ?1 END,
            valid_until = valid_until + ?1, expires = expires + ?1";
    locks.execute(to_this_boot, [by]).unwrap();
    if let Ok(mut to_today) = locks.prepare("UPDATE past_streams SET day = day + ?1") {
        to_today.execute([fixture.days_since_dump()]).unwrap();
    }
    restore_process_files(&locks, &file);

    if let Some(notes) = fixture.text_of("sqlite-notes.sql") {
        let file = Connection::open(store.folder().join("locks.db-notes")).unwrap();
        file.execute_batch(&notes).unwrap();
    }
    store
}

/// A holder with crash takeover is stored as `UUID:INODE` of an empty file. Nobody locks the new file, so that holder has crashed.
fn restore_process_files(locks: &Connection, file: &Path) {
    use std::os::unix::fs::MetadataExt;

    let mut select = locks.prepare("SELECT process FROM locks").unwrap();
    let processes = select.query_map([], |row| row.get::<_, String>(0)).unwrap();
    for process in processes.collect::<Result<Vec<_>, _>>().unwrap() {
        if let Some((uuid, _)) = process.split_once(':') {
            let own = std::fs::File::create(format!("{}-process-{uuid}", file.display())).unwrap();
            let new = format!("{uuid}:{}", own.metadata().unwrap().ino());
            let update = "UPDATE locks SET process = ?2 WHERE process = ?1";
            locks.execute(update, [&process, &new]).unwrap();
        }
    }
}
