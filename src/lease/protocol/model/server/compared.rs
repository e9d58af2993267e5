//! Runs the same requests on the simulated API server and on a real one, and compares the results.

use std::time::Duration;

use http::{Method, Request as HttpRequest};
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use proptest::{
    collection::vec,
    prelude::{Strategy, prop_oneof},
    sample::select,
    strategy::ValueTree,
    test_runner::TestRunner,
};
use serde_json::{Value, json};

use super::{super::search::Part, Reply, Request, Server, wall};
use crate::{
    lease::protocol::{
        wire::{Labels, Lease},
        write,
    },
    lock::StreamName,
};

pub(super) const NAME: &str = "orders";

/// The version or the uid that a write names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Named {
    Present,
    /// An earlier one, or one that never existed.
    Other,
    Not,
}

/// One operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Op {
    Get,
    Create,
    /// A full update: what it names as version and uid, and what it changes.
    Put(Named, Named, Change),
    Delete,
    /// Another tool's patch, which names neither a version nor a uid.
    Patch(Change),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Nothing,
    Spec,
    Label,
}

/// The result of an operation, in a form that can be compared.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    /// The Lease now: whether its version rose, which object it is (counted from 1), its holder and a label.
    Stored {
        rose: bool,
        object: usize,
        holder: Option<String>,
        label: Option<Value>,
    },
    Missing,
    Conflict,
    /// Refused, because it names no version.
    Invalid,
    Deleted,
}

fn change(lease: &mut Lease, change: Change, nth: usize) {
    match change {
        Change::Nothing => {}
        Change::Spec => {
            lease.spec.holder_identity = Some(format!("holder-{nth}"));
        }
        Change::Label => {
            let labels = &mut lease.metadata.labels.others;
            labels.insert("visit".to_owned(), json!(nth.to_string()));
        }
    }
}

/// The Lease as a script last saw it. Its next writes are based on that.
#[derive(Debug, Default)]
struct Seen {
    present: Option<Lease>,
    version: u64,
    objects: Vec<String>,
}

impl Seen {
    fn takes(&mut self, lease: Lease) -> Outcome {
        let version = lease.version();
        let rose = version > self.version;
        assert!(version >= self.version, "a version went back");
        self.version = version;
        let uid = lease.metadata.uid.clone().unwrap();
        if !self.objects.contains(&uid) {
            self.objects.push(uid.clone());
        }
        let object = 1 + self.objects.iter().position(|known| *known == uid).unwrap();
        let holder = lease.spec.holder_identity.clone();
        let label = lease.metadata.labels.others.get("visit").cloned();
        self.present = Some(lease);
        Outcome::Stored {
            rose,
            object,
            holder,
            label,
        }
    }

    /// The body of a write. A Lease that was deleted is written as it was.
    fn body(&self, version: Named, uid: Named, what: Change, nth: usize) -> Lease {
        let mut lease = self.present.clone().unwrap_or_else(|| free(""));
        change(&mut lease, what, nth);
        let other = |kept: &Option<String>, other: &str| kept.as_ref().map(|_| other.to_owned());
        match version {
            Named::Present => {}
            Named::Other => lease.metadata.resource_version = Some("1".to_owned()),
            Named::Not => lease.metadata.resource_version = None,
        }
        match uid {
            Named::Present => {}
            Named::Other => {
                lease.metadata.uid = other(&lease.metadata.uid, "11111111-2222-3333-4444-555555555555");
            }
            Named::Not => lease.metadata.uid = None,
        }
        lease
    }
}

pub(super) fn free(namespace: &str) -> Lease {
    write::free(
        NAME,
        namespace,
        &StreamName::new(NAME).unwrap(),
        wall(Duration::ZERO),
    )
}

/// Runs a script on the simulated server.
fn simulated(script: &[Op]) -> Vec<Outcome> {
    let mut server = Server::new();
    let mut seen = Seen::default();
    let mut outcomes = Vec::new();
    for (nth, op) in script.iter().enumerate() {
        let time = Duration::from_secs(nth as u64);
        let request = match op {
            Op::Get => Request::Get,
            Op::Create => Request::Create(Part::new(free(""))),
            Op::Put(version, uid, what) => Request::Put(Part::new(seen.body(*version, *uid, *what, nth))),
            Op::Delete => {
                outcomes.push(if server.lease.is_some() {
                    server.delete();
                    Outcome::Deleted
                } else {
                    Outcome::Missing
                });
                continue;
            }
            Op::Patch(what) => {
                let Some(found) = server.lease.clone() else {
                    outcomes.push(Outcome::Missing);
                    continue;
                };
                let mut lease = Lease::clone(&found);
                change(&mut lease, *what, nth);
                let stored = server.store(time, lease);
                outcomes.push(seen.takes(Lease::clone(&stored)));
                continue;
            }
        };
        // The real server refuses a PUT without a version. The simulated one applies it, to show what such a write would do.
        if let (Op::Put(Named::Not, ..), Request::Put(sent), Some(found)) = (op, &request, &server.lease)
            && (sent.metadata.uid.is_none() || sent.metadata.uid == found.metadata.uid)
        {
            outcomes.push(Outcome::Invalid);
            continue;
        }
        outcomes.push(match server.handle(time, &request) {
            Reply::Lease(version, _) => seen.takes(Lease::clone(&version)),
            Reply::Missing => Outcome::Missing,
            Reply::Conflict => Outcome::Conflict,
        });
    }
    outcomes
}

/// An empty namespace of the shared control plane.
pub(super) struct Real {
    pub(super) client: kube::Client,
    pub(super) leases: String,
    namespace: TestNamespace,
}

impl Real {
    pub(super) async fn new() -> Self {
        let plane = ControlPlane::shared().await;
        let namespace = plane.namespace("compared").await.unwrap();
        let name = namespace.name();
        Self {
            client: plane.client().unwrap(),
            leases: format!("/apis/coordination.k8s.io/v1/namespaces/{name}/leases"),
            namespace,
        }
    }

    pub(super) async fn send(&self, method: Method, path: &str, body: &Value) -> kube::Result<Value> {
        let kind = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = HttpRequest::builder()
            .method(method)
            .uri(format!("{}{path}", self.leases))
            .header("content-type", kind)
            .body(serde_json::to_vec(body).unwrap());
        self.client.request(request.unwrap()).await
    }

    pub(super) async fn create(&self) -> kube::Result<Value> {
        let lease = json!(free(self.namespace.name()));
        self.send(Method::POST, "", &lease).await
    }

    /// Runs a script.
    async fn runs(&self, script: &[Op]) -> Vec<Outcome> {
        let mut seen = Seen::default();
        let mut outcomes = Vec::new();
        let one = format!("/{NAME}");
        for (nth, op) in script.iter().enumerate() {
            let reply = match op {
                Op::Get => self.send(Method::GET, &one, &Value::Null).await,
                Op::Create => self.create().await,
                Op::Put(version, uid, what) => {
                    let mut lease = seen.body(*version, *uid, *what, nth);
                    lease.metadata.namespace = Some(self.namespace.name().to_owned());
                    self.send(Method::PUT, &one, &json!(lease)).await
                }
                Op::Delete => self.send(Method::DELETE, &one, &Value::Null).await,
                Op::Patch(what) => {
                    let mut lease = Lease::clone(&free(""));
                    lease.metadata.labels = Labels::default();
                    change(&mut lease, *what, nth);
                    let patch = match what {
                        Change::Nothing => json!({}),
                        Change::Spec => json!({ "spec": lease.spec }),
                        Change::Label => json!({"metadata": {"labels": lease.metadata.labels}}),
                    };
                    self.send(Method::PATCH, &one, &patch).await
                }
            };
            outcomes.push(match reply {
                Ok(_) if *op == Op::Delete => Outcome::Deleted,
                Ok(lease) => seen.takes(serde_json::from_value(lease).unwrap()),
                Err(kube::Error::Api(status)) => match status.code {
                    404 => Outcome::Missing,
                    409 => Outcome::Conflict,
                    422 => Outcome::Invalid,
                    code => panic!("{op:?}: {code} {}", status.message),
                },
                Err(error) => panic!("{op:?}: {error}"),
            });
        }
        outcomes
    }
}

async fn compare(script: &[Op]) {
    let real = Real::new().await;
    assert_eq!(
        simulated(script),
        real.runs(script).await,
        "{script:?}: the simulated server, and the real one"
    );
}

const fn put(version: Named, uid: Named) -> Op {
    Op::Put(version, uid, Change::Spec)
}

#[tokio::test]
async fn the_simulated_server_does_what_the_real_one_does() {
    use Named::{Not, Other, Present};
    let scripts: &[&[Op]] = &[
        // Created once; a second creation is refused.
        &[Op::Get, Op::Create, Op::Get, Op::Create],
        // Compare and set.
        &[
            Op::Create,
            put(Present, Present),
            put(Other, Present),
            put(Not, Present),
            put(Present, Other),
            put(Present, Not),
        ],
        // A write that changes nothing stores nothing.
        &[
            Op::Create,
            Op::Put(Present, Present, Change::Nothing),
            Op::Patch(Change::Nothing),
            Op::Get,
        ],
        // After a deletion, a write with a uid is refused. A write without one creates the Lease, whatever version it names.
        &[
            Op::Create,
            Op::Delete,
            put(Present, Present),
            Op::Get,
            put(Present, Not),
            Op::Get,
        ],
        &[
            Op::Create,
            Op::Delete,
            put(Other, Not),
            Op::Delete,
            put(Not, Not),
            Op::Get,
        ],
        // Another tool's patch always succeeds. After it, a write that is based on an earlier read fails.
        &[
            Op::Create,
            Op::Get,
            Op::Patch(Change::Label),
            put(Other, Present),
            Op::Patch(Change::Spec),
            put(Present, Present),
        ],
        &[
            Op::Delete,
            Op::Patch(Change::Spec),
            Op::Create,
            Op::Delete,
            Op::Create,
            put(Present, Present),
        ],
    ];
    for script in scripts {
        compare(script).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn random_scripts_do_the_same_on_both() {
        let named = || select(vec![Named::Present, Named::Present, Named::Other, Named::Not]);
        let change = || select(vec![Change::Nothing, Change::Spec, Change::Label]);
        let op = prop_oneof![
            2 => select(vec![Op::Get]),
            2 => select(vec![Op::Create]),
            6 => (named(), named(), change()).prop_map(|(version, uid, what)| Op::Put(version, uid, what)),
            1 => select(vec![Op::Delete]),
            2 => change().prop_map(Op::Patch),
        ];
        let scripts = vec(op, 30);
        // The same scripts each time.
        let mut runner = TestRunner::deterministic();
        for _ in 0..10 {
            let script = scripts.new_tree(&mut runner).unwrap().current();
            compare(&script).await;
        }
    }
}
