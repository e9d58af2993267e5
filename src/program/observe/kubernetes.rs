//! Reads the streams of a cluster from their Leases, so it works without the operator. If the operator is installed, its
//! `ChangeStreamLeader` objects add the past leaders.

use std::{
    collections::{HashMap, HashSet},
    fmt::Debug,
    sync::Arc,
};

use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::{Namespace, Pod},
};
use kube::{Api, Client, Resource, ResourceExt, api::ListParams};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{
    connection::{Connection, explain, get_if_exists},
    foreign::{ELECTION_FIELDS, ELECTION_LABELS, Foreign},
    lease::ObservedLease,
    resource,
    standbys::Standbys,
    stream::{ObservedStream, Selection},
};
use crate::{
    LockError, StreamName,
    crd::ChangeStreamLeader,
    lease::{
        ConnectError, Naming, is_namespace,
        protocol::wire::{LABEL_SELECTOR, NOTE_SELECTOR},
    },
    lock::Phase,
};

const PAGE: u32 = 250;
/// How many Pods to read at the same time.
const PODS: usize = 16;

/// The node of each Pod, by the Pod's namespace and name.
pub(crate) type Nodes<'a> = HashMap<(&'a str, &'a str), Option<String>>;

pub(crate) struct LeaseReader {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(crate) naming: Naming,
    connection: Arc<Connection>,
}

impl LeaseReader {
    pub(crate) fn new(config: kube::Config, naming: Naming) -> anyhow::Result<Self> {
        let namespace = config.default_namespace.clone();
        if !is_namespace(&namespace) {
            return Err(ConnectError::Namespace(namespace).into());
        }
        let connection = Connection::new(config)?;
        Ok(Self {
            client: connection.client(Connection::send),
            namespace,
            naming,
            connection,
        })
    }

    /// Switches to exact names if the replicas of `stream` use them, so that neither users nor our suggested commands need `--exact-name`.
    ///
    /// If the stream has a Lease under both the exact and the derived name, the held one wins, or else the one that was written last.
    pub(crate) async fn following(mut self, stream: Option<&StreamName>) -> Result<Self, LockError> {
        let stream = stream.filter(|stream| self.naming.has_exact_twin(stream.as_str()));
        let Some(stream) = stream else { return Ok(self) };
        let exact = self.lease_if_allowed(stream.as_str()).await?;
        if let Some(exact) = exact.filter(|lease| lease.named_stream.as_deref() == Some(stream.as_str())) {
            let derived = self.lease_if_allowed(&self.lease_name(stream)).await?;
            let is_held = |lease: &ObservedLease| !matches!(lease.lock.phase(self.now()), Phase::Free(_));
            if derived.is_none_or(|derived| {
                !is_held(&derived) && (is_held(&exact) || exact.version > derived.version)
            }) {
                self.naming = Naming::Exact;
            }
        }
        Ok(self)
    }

    /// Changes to exact names if another tool has an election with the name of `stream`, and we have no Lease for it. This is only for
    /// commands that do not write.
    pub(crate) async fn or_foreign(mut self, stream: Option<&StreamName>) -> Self {
        if let Some(stream) = stream.filter(|stream| self.naming.has_exact_twin(stream.as_str())) {
            // Ignore a failed read here, because the command reports its own read errors.
            let exact = self.api::<ObservedLease>(false).get(stream.as_str()).await;
            if exact.is_ok_and(|exact| exact.foreign == Some(Foreign::Election))
                && self.get(stream).await.is_ok_and(|own| !own.exists())
            {
                self.naming = Naming::Exact;
            }
        }
        self
    }

    /// The time of the API server. The clock of this machine may be wrong.
    pub(crate) fn now(&self) -> Timestamp {
        self.connection.now()
    }

    pub(crate) fn lease_name(&self, stream: &StreamName) -> String {
        self.naming.lease(stream.as_str())
    }

    pub(crate) fn api<K>(&self, everywhere: bool) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        if everywhere {
            Api::all(self.client.clone())
        } else {
            Api::namespaced(self.client.clone(), &self.namespace)
        }
    }

    /// Why the namespace cannot have locks. `None` if it can, or if this user cannot read it.
    pub(crate) async fn namespace_problem(&self) -> Option<String> {
        let name = &self.namespace;
        match self.read_namespace().await {
            Err(missing) => Some(missing.to_string()),
            Ok(found) => found?
                .metadata
                .deletion_timestamp
                .map(|_| format!("namespace {name} is being deleted. Choose another one with --namespace")),
        }
    }

    /// Fails if the namespace does not exist. `None` if this user cannot read it.
    pub(super) async fn read_namespace(&self) -> anyhow::Result<Option<Namespace>> {
        let name = &self.namespace;
        match get_if_exists(&Api::<Namespace>::all(self.client.clone()), name).await {
            Ok(None) => anyhow::bail!("there is no namespace {name}. Choose another one with --namespace"),
            found => Ok(found.ok().flatten()),
        }
    }

    /// Reads a Lease. A forbidden one counts as missing, because a Role may allow only some names.
    pub(crate) async fn lease_if_allowed(&self, name: &str) -> Result<Option<ObservedLease>, LockError> {
        match get_if_exists(&self.api(false), name).await {
            Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
            found => found.map_err(explain),
        }
    }

    pub(crate) async fn get(&self, stream: &StreamName) -> Result<ObservedStream, LockError> {
        let lease = get_if_exists(&self.api(false), &self.lease_name(stream)).await;
        Ok(self.named(stream, lease.map_err(explain)?.map(Arc::new)))
    }

    /// The stream of this name in our namespace. `lease` is `None` if it has none.
    pub(crate) fn named(&self, stream: &StreamName, lease: Option<Arc<ObservedLease>>) -> ObservedStream {
        let name = self.lease_name(stream);
        ObservedStream::of_lease(stream.as_str(), &self.namespace, &name, lease, self.now())
    }

    /// Fails if nobody has ever asked for the lock of this stream.
    pub(crate) async fn require(&self, row: &ObservedStream) -> Result<(), LockError> {
        if row.exists() {
            return Ok(());
        }
        let exact = if self.naming.has_exact_twin(&row.name) {
            ". For a Lease of another library with this name, add --exact-name"
        } else {
            ""
        };
        let problem = self.namespace_problem().await.unwrap_or_else(|| {
            format!(
                "there is no stream {:?} in namespace {}. `leasewarden status -A` lists all streams, and --all-leases adds those of \
                 other tools. If your programs set a name prefix, add --name-prefix{exact}",
                row.name, self.namespace
            )
        });
        Err(LockError::ActionRequired(problem))
    }

    pub(super) async fn list(&self, selection: &Selection) -> Result<Vec<ObservedStream>, LockError> {
        if let Some(stream) = &selection.stream {
            return Ok(vec![self.get(stream).await?]);
        }
        let (mut rows, mut now) = (Vec::new(), None);
        let add = |lease: ObservedLease| {
            // Judge all pages at the time of the first, because they are one snapshot. At a later time, locks would wrongly seem expired.
            let now = *now.get_or_insert_with(|| self.now());
            if selection.shows(&lease) {
                rows.extend(self.stream(Arc::new(lease), now));
            }
        };
        for_each(
            self.api(selection.all_namespaces),
            self.list_params(selection),
            add,
        )
        .await
        .map_err(explain)?;
        rows.sort_by(|a, b| (a.namespace(), &a.name).cmp(&(b.namespace(), &b.name)));
        Ok(rows)
    }

    /// Returns the API server's message if it cannot parse the label selector. Other errors are ignored, because the list reports them.
    pub(crate) async fn selector_problem(&self, selection: &Selection) -> Option<String> {
        let params = ListParams::default().labels(selection.labels.as_ref()?).limit(1);
        match self
            .api::<ObservedLease>(selection.all_namespaces)
            .list(&params)
            .await
        {
            Err(kube::Error::Api(status)) if status.code == 400 => Some(status.message),
            _ => None,
        }
    }

    pub(super) fn list_params(&self, selection: &Selection) -> ListParams {
        let params = ListParams::default();
        let (params, own) = match &selection.stream {
            Some(stream) => return params.fields(&format!("metadata.name={}", self.lease_name(stream))),
            None if selection.all_leases => (params.fields(ELECTION_FIELDS), ELECTION_LABELS),
            None => (params, LABEL_SELECTOR),
        };
        match &selection.labels {
            Some(labels) => params.labels(&format!("{own},{labels}")),
            None => params.labels(own),
        }
    }

    /// The stream of this Lease. `None` if the Lease is hidden, or if it is ours and its name does not follow the chosen naming.
    pub(crate) fn stream(&self, lease: Arc<ObservedLease>, now: Timestamp) -> Option<ObservedStream> {
        let name = lease.name_any();
        let (stream, namespace) = (lease.stream().to_owned(), lease.namespace()?);
        ((self.is_chosen(&stream, &name) || lease.foreign.is_some()) && !lease.is_hidden)
            .then(|| ObservedStream::of_lease(&stream, &namespace, &name, Some(lease), now))
    }

    /// Whether the Lease's name follows the naming options. Without such options, every name does.
    fn is_chosen(&self, stream: &str, lease_name: &str) -> bool {
        self.naming == Naming::Derived || self.naming.lease(stream) == lease_name
    }

    /// Adds the past leaders that the operator has recorded. After an error, the rows are still right.
    pub(crate) async fn add_history(
        &self,
        everywhere: bool,
        rows: &mut [ObservedStream],
    ) -> Result<(), String> {
        let params = match &*rows {
            [row] => resource::of_stream(&row.name),
            _ => ListParams::default(),
        };
        let key = |row: &ObservedStream| {
            Some((
                row.namespace()?.to_owned(),
                row.lease_name()?.to_owned(),
                row.name.clone(),
            ))
        };
        let mut rows: HashMap<_, _> = rows.iter_mut().map(|row| (key(row), row)).collect();
        let add = |mut object: ChangeStreamLeader| {
            let mut recorded = resource::recorded(&object);
            if let Some(row) = rows.get_mut(&key(&recorded))
                && let Some((seen, details)) = row.details.take().zip(recorded.details.as_mut())
            {
                object.status = None;
                details.object = Some(json!(object).to_string().as_str().into());
                recorded.observe_lease(seen.lease, seen.observed_at);
                **row = recorded;
            }
        };
        for_each(self.api(everywhere), params, add).await.map_err(|error| match error {
            kube::Error::Api(status) if status.code == 404 => {
                "earlier leaders are not shown, because the operator records them, and it is not installed".to_owned()
            }
            error => format!("earlier leaders are not shown: {}", explain(error)),
        })
    }

    /// The streams that people have declared, as their objects show them.
    pub(crate) async fn declared(
        &self,
        everywhere: bool,
        only: Option<&StreamName>,
    ) -> kube::Result<Vec<ObservedStream>> {
        let (label, value) = resource::DISCOVERED;
        let params = only.map_or_default(|only| resource::of_stream(only.as_str()));
        let params = params.labels(&format!("{label}!={value}"));
        let mut rows = Vec::new();
        let add = |object| rows.push(resource::recorded(&object));
        for_each(self.api(everywhere), params, add).await?;
        rows.retain(|row| row.is_declared && self.is_chosen(&row.name, row.lease_name().unwrap_or_default()));
        Ok(rows)
    }

    pub(super) async fn standbys(&self, everywhere: bool) -> Option<Standbys> {
        let (params, mut notes) = (ListParams::default().labels(NOTE_SELECTOR), Vec::new());
        for_each(self.api(everywhere), params, |note| notes.push(note))
            .await
            .ok()?;
        Some(Standbys::of_leases(&notes, self.now()))
    }

    /// The nodes of the leaders' Pods. A leader is left out if it does not run in such a Pod, or if this user may not read Pods.
    pub(crate) async fn nodes<'a>(&self, rows: &'a [ObservedStream]) -> Nodes<'a> {
        // Request only plausible Pod names. A holder can be any text, which must not become part of the request's path.
        let is_name = |name: &str| {
            name.chars()
                .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
        };
        let pods = rows.iter().filter_map(|row| row.namespace().zip(row.pod()));
        let pods: HashSet<_> = pods.filter(|(_, name)| is_name(name)).collect();
        let node = async |(namespace, name): (&'a str, &'a str)| {
            let pod = Api::<Pod>::namespaced(self.client.clone(), namespace)
                .get(name)
                .await
                .ok()?;
            Some(((namespace, name), pod.spec?.node_name))
        };
        stream::iter(pods)
            .map(node)
            .buffer_unordered(PODS)
            .filter_map(std::future::ready)
            .collect()
            .await
    }
}

/// Lists objects, and keeps only one page of them in memory.
async fn for_each<K: Resource + Clone + DeserializeOwned + Debug>(
    api: Api<K>,
    params: ListParams,
    mut visit: impl FnMut(K),
) -> kube::Result<()> {
    let mut params = params.limit(PAGE);
    loop {
        let page = api.list(&params).await?;
        page.items.into_iter().for_each(&mut visit);
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(());
        }
    }
}
