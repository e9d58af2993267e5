//! Runs one version of the program on a store.

use std::{
    path::{Path, PathBuf},
    process::Command,
    rc::Rc,
};

use kube::{
    Api,
    api::{ApiResource, DynamicObject},
};
use leasewarden::crd::ChangeStreamLeader;
use leasewarden_harness::{
    Namespace, Output, Process, Release, Store, built, command, eventually,
    http::{self, Reply},
    install_crd, output,
};
use serde_json::json;

use crate::facts::{Facts, assert_kept};

/// Observes both versions, each in a namespace of its own. Checks that this one has kept the facts of the release.
pub(crate) async fn compare(observe: impl AsyncFn(Stage) -> Facts) {
    let [released, _] = Stage::both(Store::kubernetes().await);
    let released = observe(released).await;
    assert_kept(&released, &observe(Stage::today().await).await);
}

pub(crate) struct Stage {
    program: PathBuf,
    pub(crate) store: Rc<Store>,
}

impl Stage {
    pub(crate) async fn today() -> Self {
        Self {
            program: built("leasewarden"),
            store: Rc::new(Store::kubernetes().await),
        }
    }

    /// The release and this version, on the same store.
    pub(crate) fn both(store: Store) -> [Self; 2] {
        let store = Rc::new(store);
        [Release::previous().program(), built("leasewarden")].map(|program| Self {
            program,
            store: store.clone(),
        })
    }

    pub(crate) fn namespace(&self) -> &Namespace {
        self.store.namespace().unwrap()
    }

    pub(crate) fn folder(&self) -> &Path {
        self.store.folder()
    }

    /// The program, with the words of `line` as its arguments.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = command(&self.program);
        self.store.configure(&mut command).args(line.split(' '));
        command.env("HOME", self.folder()).env("USER", "kim");
        if line.contains("--store=local") {
            command.env_remove("LEASEWARDEN_NAMESPACE");
        }
        command
    }

    pub(crate) async fn output(&self, line: &str) -> Output {
        output(&mut self.command(line)).await
    }

    /// Starts a command that listens on one port.
    pub(crate) async fn start(&self, line: &str) -> Server {
        let mut command = self.command(line);
        for address in ["LEASEWARDEN_LISTEN", "LEASEWARDEN_METRICS_BIND_ADDRESS"] {
            command.env(address, "127.0.0.1:0");
        }
        let process = Process::start(command.env("LEASEWARDEN_LOG_FORMAT", "json"));
        let url = format!("http://{}", process.address().await);
        Server { process, url }
    }

    pub(crate) async fn operator(&self) -> Server {
        self.start("operator --leader-election=false --health-probe-bind-address=")
            .await
    }

    pub(crate) async fn dashboard(&self) -> Server {
        self.dashboard_with(&[]).await
    }

    pub(crate) async fn dashboard_with(&self, options: &[&str]) -> Server {
        let mut process = Process::start(self.command("dashboard --listen=127.0.0.1:0").args(options));
        let url = process.line().await.trim_end_matches('/').to_owned();
        Server { process, url }
    }

    /// Takes the lock of `orders` from its leader for a moment.
    pub(crate) async fn take_lock_away(&self) {
        let theft = json!({"spec": {"holderIdentity": "other", "leaseDurationSeconds": 1}});
        self.namespace().patch("orders", theft).await;
    }

    /// Installs today's CRD. The objects have no Rust type, which could hide what they lose.
    pub(crate) async fn install_crd(&self) -> Api<DynamicObject> {
        let namespace = self.namespace();
        install_crd(&namespace.client).await;
        let resource = ApiResource::erase::<ChangeStreamLeader>(&());
        Api::namespaced_with(namespace.client.clone(), namespace.name(), &resource)
    }
}

pub(crate) struct Server {
    pub(crate) process: Process,
    pub(crate) url: String,
}

impl Server {
    /// Sends a GET, or a POST if there is a body.
    pub(crate) async fn request(&self, path: &str, body: &str) -> Reply {
        let url = format!("{}{path}", self.url);
        match body {
            "" => http::get(&url).await,
            _ => http::post(&url, body).await,
        }
    }

    /// Waits for the check of the permissions.
    pub(crate) async fn gets_ready(&self) {
        eventually("it is ready", async || {
            self.request("/readyz", "").await.status == 200
        })
        .await;
    }

    pub(crate) async fn acquire(&self, instance: &str) -> i64 {
        let body = json!({"instance": instance, "ttl_ms": 600_000}).to_string();
        let grant = self.request("/v1/streams/orders/acquire", &body).await;
        grant.json()["token"].as_i64().expect(&grant.body)
    }

    /// Waits until the metrics contain `text`, and returns them.
    pub(crate) async fn metrics_with(&self, text: &str) -> String {
        eventually(text, async || {
            let page = self.request("/metrics", "").await.body;
            if page.contains(text) { Ok(page) } else { Err(page) }
        })
        .await
    }
}
