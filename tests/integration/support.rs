//! Shared by the tests: a namespace with lock services, replicas that compete for a lock, and a way to wait for a condition.

use std::{
    fmt::Debug,
    future::Future,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use leasewarden::{
    Grant, InstanceId, LeaderElector, Leadership, LeaseLockService, LockError, LockService, StreamName, Ttl,
    election::{ElectionEvent, TokenChecker},
    lock::Operation,
};
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use leasewarden_faultproxy::{FaultProxy, Seen};
use serde_json::{Value, json};
use tokio::{task::JoinHandle, time::timeout};

/// How long to wait for a condition. This is generous on purpose, because a busy machine is slow.
pub const LIMIT: Duration = Duration::from_secs(60);

/// The TTL in seconds of a leader that must keep its lock, in a test that also waits for renewals or an expiry. It leaves 5 s for each
/// renewal. On a busy machine, one request can take 2 s.
pub const STEADY_TTL: u64 = 9;

/// A namespace of a test.
pub struct World {
    pub namespace: TestNamespace,
    pub client: kube::Client,
    pub config: kube::Config,
}

impl World {
    /// On the control plane that all tests share.
    pub async fn new(prefix: &str) -> Self {
        Self::on(ControlPlane::shared().await, prefix).await
    }

    pub async fn on(plane: &ControlPlane, prefix: &str) -> Self {
        Self {
            namespace: plane.namespace(prefix).await.unwrap(),
            client: plane.client().unwrap(),
            config: plane.kube_config(),
        }
    }

    pub fn ns(&self) -> &str {
        self.namespace.name()
    }

    /// A lock service of its own, as another process has.
    pub fn locks(&self) -> LeaseLockService {
        self.locks_with(self.config.clone())
    }

    pub fn locks_with(&self, config: kube::Config) -> LeaseLockService {
        let builder = LeaseLockService::builder(config).namespace(self.ns());
        builder.build().unwrap()
    }

    /// A proxy in front of the API server.
    pub fn proxy(&self) -> FaultProxy {
        FaultProxy::start(&self.config).unwrap()
    }

    /// A lock service that reaches the API server through this proxy.
    pub fn locks_behind(&self, proxy: &FaultProxy) -> LeaseLockService {
        self.locks_with(proxy.kube_config(&self.config))
    }

    /// The path of a Lease, as the API server and the rules of a proxy know it.
    pub fn path(&self, name: &str) -> String {
        format!(
            "/apis/coordination.k8s.io/v1/namespaces/{}/leases/{name}",
            self.ns()
        )
    }

    /// The Lease with all its fields.
    pub async fn lease(&self, name: &str) -> Value {
        self.lease_if_any(name).await.expect("the Lease exists")
    }

    /// The Lease, or `None` if there is none.
    pub async fn lease_if_any(&self, name: &str) -> Option<Value> {
        let request = http::Request::get(self.path(name)).body(Vec::new()).unwrap();
        match self.client.request(request).await {
            Ok(lease) => Some(lease),
            Err(kube::Error::Api(status)) if status.code == 404 => None,
            Err(error) => panic!("{error}"),
        }
    }

    /// Whether nobody holds the Lease `orders`.
    pub async fn is_free(&self) -> bool {
        let lease = self.lease("orders").await;
        lease["spec"]["holderIdentity"].as_str().is_none_or(str::is_empty)
    }

    pub async fn create(&self, name: &str, annotations: Value, spec: Value) -> Value {
        let body = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name, "annotations": annotations}, "spec": spec,
        });
        let uri = self.path("").trim_end_matches('/').to_owned();
        self.send(http::Request::post(uri), "application/json", &body)
            .await
    }

    /// Sends a JSON merge patch, as `kubectl patch` does. It does not depend on the version of the Lease.
    pub async fn patch(&self, name: &str, patch: Value) -> Value {
        let request = http::Request::patch(self.path(name));
        self.send(request, "application/merge-patch+json", &patch).await
    }

    async fn send(&self, request: http::request::Builder, kind: &str, body: &Value) -> Value {
        let body = serde_json::to_vec(body).unwrap();
        let request = request.header("content-type", kind).body(body).unwrap();
        self.client.request(request).await.unwrap()
    }

    pub async fn delete(&self, name: &str) {
        let request = http::Request::delete(self.path(name)).body(Vec::new()).unwrap();
        self.client.request::<Value>(request).await.unwrap();
    }

    /// Replaces the verbs of a [`user`](Self::user), with a single request.
    pub async fn permit(&self, name: &str, verbs: &[&str]) {
        let uri = format!(
            "/apis/rbac.authorization.k8s.io/v1/namespaces/{}/roles/{name}",
            self.ns()
        );
        let patch = json!([{"op": "replace", "path": "/rules/0/verbs", "value": verbs}]);
        self.send(http::Request::patch(uri), "application/json-patch+json", &patch)
            .await;
    }

    /// Creates a user who has only these verbs on Leases of the namespace.
    pub async fn user(&self, name: &str, verbs: &[&str]) -> kube::Config {
        let yaml = format!(
            "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {{name: {name}, namespace: {ns}}}\nrules:\n\
             - apiGroups: [coordination.k8s.io]\n  resources: [leases]\n  verbs: [{verbs}]\n---\n\
             apiVersion: rbac.authorization.k8s.io/v1\nkind: RoleBinding\nmetadata: {{name: {name}, namespace: {ns}}}\n\
             roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: Role, name: {name}}}\n\
             subjects: [{{kind: User, apiGroup: rbac.authorization.k8s.io, name: {name}}}]\n",
            ns = self.ns(),
            verbs = verbs.join(", "),
        );
        let plane = ControlPlane::shared().await;
        plane.apply_yaml(&yaml).await.unwrap();
        plane.config_for_user(name, &[]).unwrap()
    }
}

/// One of several replicas of a program that compete for one stream, and the events of its elector.
pub struct Replica {
    pub elector: LeaderElector,
    stream: String,
    events: Arc<Mutex<Vec<ElectionEvent>>>,
}

impl Replica {
    /// Creates a replica for the stream `orders`. It competes once you call `leads` or `competes`.
    pub fn new(locks: impl LockService + 'static, name: &str, ttl: u64) -> Self {
        Self::of("orders", locks, name, ttl)
    }

    /// Creates a replica for another stream.
    pub fn of(stream: &str, locks: impl LockService + 'static, name: &str, ttl: u64) -> Self {
        let events = Arc::<Mutex<Vec<_>>>::default();
        let told = Arc::clone(&events);
        let elector = LeaderElector::new(locks).name(name).unwrap().ttl(secs(ttl));
        Self {
            elector: elector.on_event(move |event| told.lock().unwrap().push(event.clone())),
            stream: stream.to_owned(),
            events,
        }
    }

    /// Waits until it leads.
    pub async fn leads(&self) -> Leadership {
        self.competes().leads().await
    }

    pub fn competes(&self) -> Standby {
        let (elector, stream) = (self.elector.clone(), self.stream.clone());
        Standby(tokio::spawn(async move { elector.lead(stream).await.unwrap() }))
    }

    /// Competes, and returns as soon as it knows that another replica holds the lock.
    pub async fn stands_by(&self) -> Standby {
        self.events.lock().unwrap().clear();
        let standby = self.competes();
        self.was_refused().await;
        standby
    }

    /// Waits until it knows that another replica holds the lock.
    pub async fn was_refused(&self) {
        eventually("it is refused", || async {
            (self.told(is_refusal) > 0).then_some(())
        })
        .await;
    }

    /// Waits for `n` more renewals.
    pub async fn renews(&self, n: usize) {
        let before = self.told(is_renewal);
        eventually((n, "more renewals"), || async {
            (self.told(is_renewal) >= before + n).then_some(())
        })
        .await;
    }

    /// How many such events there were.
    pub fn told(&self, such: impl Fn(&ElectionEvent) -> bool) -> usize {
        self.events().iter().filter(|event| such(event)).count()
    }

    pub fn events(&self) -> Vec<ElectionEvent> {
        self.events.lock().unwrap().clone()
    }
}

fn is_refusal(event: &ElectionEvent) -> bool {
    matches!(
        event,
        ElectionEvent::Request {
            error: Some(LockError::Held { .. }),
            ..
        }
    )
}

fn is_renewal(event: &ElectionEvent) -> bool {
    matches!(
        event,
        ElectionEvent::Request {
            operation: Operation::Renew,
            error: None,
            ..
        }
    )
}

/// A replica that waits for its turn. Dropping this does not end the waiting.
pub struct Standby(JoinHandle<Leadership>);

impl Standby {
    /// Waits until it leads.
    pub async fn leads(self) -> Leadership {
        timeout(LIMIT, self.0).await.expect("it leads").unwrap()
    }

    /// Waits until it leads after `before`, which must have ended by then.
    pub async fn succeeds(self, before: &Leadership) -> Leadership {
        let after = self.leads().await;
        assert!(!before.is_valid(), "two leaders: {before:?} {after:?}");
        assert!(after.token() > before.token(), "{before:?} {after:?}");
        after
    }

    pub fn is_waiting(&self) -> bool {
        !self.0.is_finished()
    }

    /// Gives up, as when the caller of `lead` goes away.
    pub fn give_up(self) {
        self.0.abort();
    }
}

/// A store that leaders write to. It panics if two lead at once.
#[derive(Debug, Default)]
pub struct Store {
    tokens: TokenChecker,
    one_at_a_time: Mutex<()>,
}

impl Store {
    /// Writes if the leadership is valid, and returns whether it was.
    ///
    /// The check and the write are one step. So if a lower token follows a higher one, both leaderships were valid at once.
    pub fn write(&self, leadership: &Leadership) -> bool {
        let _step = self.one_at_a_time.lock().unwrap();
        let valid = leadership.is_valid();
        if valid {
            let token = leadership.token().unwrap();
            self.tokens
                .check(leadership.stream(), token)
                .expect("one leader at a time");
        }
        valid
    }
}

pub fn stream(name: &str) -> StreamName {
    StreamName::new(name).unwrap()
}

pub fn instance(id: &str) -> InstanceId {
    InstanceId::new(id).unwrap()
}

pub fn secs(secs: u64) -> Ttl {
    Ttl::from_secs(secs).unwrap()
}

pub async fn acquire(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Result<Grant, LockError> {
    locks.try_acquire(&stream(name), &instance(id), ttl).await
}

pub async fn renew(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Result<Grant, LockError> {
    locks.renew(&stream(name), &instance(id), ttl).await
}

pub async fn release(locks: &LeaseLockService, name: &str, id: &str) {
    locks.release(&stream(name), &instance(id)).await.unwrap();
}

/// Acquires, and asks again if the call ran out of time, which a short TTL makes likely. Any other answer is final.
async fn answer(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Result<Grant, LockError> {
    eventually((id, "gets an answer about", name), || async {
        let asked = Instant::now();
        match acquire(locks, name, id, ttl).await {
            Err(LockError::Unknown(_)) if asked.elapsed() >= ttl.holder_share() => None,
            answer => Some(answer),
        }
    })
    .await
}

pub async fn granted(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Grant {
    let answer = answer(locks, name, id, ttl).await;
    answer.unwrap_or_else(|error| panic!("{id} should have got {name}: {error}"))
}

/// Tries to acquire the lock, which must fail. Returns the holder.
pub async fn refused_by(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> String {
    match answer(locks, name, id, ttl).await {
        Err(LockError::Held { holder, .. }) => holder,
        other => panic!("{id} should have been refused {name}: {other:?}"),
    }
}

/// Asks until it gets the lock.
pub async fn granted_at_last(locks: &LeaseLockService, name: &str, id: &str, ttl: Ttl) -> Grant {
    eventually((id, "gets", name), || async {
        acquire(locks, name, id, ttl).await.ok()
    })
    .await
}

/// Waits for a condition, looking every 20 ms.
pub async fn eventually<T, F: Future<Output = Option<T>>>(
    what: impl Debug,
    mut look: impl FnMut() -> F,
) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(begun.elapsed() < LIMIT, "not within {LIMIT:?}: {what:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub fn is_watch(seen: &Seen) -> bool {
    seen.path.contains("watch=true")
}

/// A list of all Leases that have our labels.
pub fn is_list(seen: &Seen) -> bool {
    seen.path.contains("labelSelector") && !is_watch(seen)
}

pub fn is_write(seen: &Seen) -> bool {
    seen.method != "GET"
}

pub fn is_conflict(seen: &Seen) -> bool {
    seen.status() == Some(leasewarden_faultproxy::StatusCode::CONFLICT)
}

/// Removes all versions before this revision from etcd.
pub async fn compact(plane: &ControlPlane, revision: &str) {
    let etcd = kube::Config::new(plane.etcd_url().unwrap().parse().unwrap());
    let order = json!({"revision": revision, "physical": true});
    let request = http::Request::post("/v3/kv/compaction").header("content-type", "application/json");
    let request = request.body(serde_json::to_vec(&order).unwrap()).unwrap();
    let done = kube::Client::try_from(etcd)
        .unwrap()
        .request::<Value>(request)
        .await;
    assert!(done.unwrap()["header"]["revision"].is_string());
}

/// A kubeconfig whose API server nobody reaches, and the folder that it is in. Nobody listens on port 1. On a port that was just
/// freed, another test may listen soon.
pub fn to_nowhere() -> (tempfile::TempDir, std::path::PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": "http://127.0.0.1:1"}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": {}}],
    });
    std::fs::write(&file, config.to_string()).unwrap();
    (folder, file)
}
