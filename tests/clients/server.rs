//! The real `leasewarden serve`, at an address that outlasts its restarts.

use std::{path::PathBuf, rc::Rc};

use leasewarden_harness::{
    Namespace, Process, Release, Store, built, command, eventually, free_port,
    http::{self, Request, Streaming},
    within,
};
use serde_json::{Value, json};

use crate::client::LONG;

/// The `leasewarden` of the release, or today's.
pub(crate) fn program(release: Option<&Release>) -> PathBuf {
    release.map_or_else(|| built("leasewarden"), Release::program)
}

pub(crate) struct Server {
    pub(crate) address: String,
    pub(crate) url: String,
    store: Rc<Store>,
    program: PathBuf,
}

impl Server {
    pub(crate) async fn new() -> Self {
        Self::on(Store::kubernetes().await)
    }

    pub(crate) fn on(store: Store) -> Self {
        Self::sharing(Rc::new(store))
    }

    pub(crate) fn sharing(store: Rc<Store>) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let url = format!("http://{address}");
        Self {
            address,
            url,
            store,
            program: program(None),
        }
    }

    pub(crate) fn of(mut self, release: Option<&Release>) -> Self {
        self.program = program(release);
        self
    }

    pub(crate) async fn start(&self) -> Process {
        let mut serve = command(&self.program);
        let process = Process::start(
            self.store
                .configure(serve.args(["serve", "--listen", &self.address])),
        );
        process.logs("serving").await;
        process
    }

    /// The record of the work in this stream's Lease. Null if it has none.
    pub(crate) async fn work(&self, stream: &str) -> Value {
        let lease = self.namespace().lease(stream).await;
        let term = lease["metadata"]["annotations"]["leasewarden.dev/term"].as_str();
        let mut work = serde_json::from_str::<Value>(term.unwrap()).unwrap()["work"].take();
        // The time differs in each run.
        work.as_object_mut().and_then(|work| work.remove("finished_at"));
        work
    }

    pub(crate) fn namespace(&self) -> &Namespace {
        self.store.namespace().unwrap()
    }

    /// Whether the Lease of `orders` has a holder.
    pub(crate) async fn is_held(&self) -> bool {
        !self.namespace().is_free("orders").await
    }

    pub(crate) async fn releases(&self) {
        eventually("the lock is released", async || !self.is_held().await).await;
    }

    /// `path` begins with the stream.
    pub(crate) async fn post(&self, path: &str, body: &str) -> Value {
        let url = format!("{}/v1/streams/{path}", self.url);
        http::post(&url, body).await.json()
    }

    /// Asks to lead `orders`.
    pub(crate) async fn lead(&self) -> Lead {
        let request = Request::new("POST", &format!("{}/v1/streams/orders/lead", self.url));
        let request = request.body(json!({"ttl_ms": LONG}).to_string());
        Lead(request.open().await.unwrap())
    }

    pub(crate) async fn holder(&self, stream: &str) -> String {
        let path: String = stream.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let lock = http::get(&format!("{}/v1/streams/{path}", self.url)).await;
        lock.json()["holder"].as_str().expect(&lock.body).to_owned()
    }
}

pub(crate) struct Lead(Streaming);

impl Lead {
    /// The next line that has this field.
    pub(crate) async fn next_with(&mut self, field: &str) -> Value {
        let search = async {
            loop {
                let line: Value = serde_json::from_str(&self.0.line().await.expect(field)).unwrap();
                if line.get(field).is_some() {
                    return line;
                }
            }
        };
        within(field, search).await
    }
}
