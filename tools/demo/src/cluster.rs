//! The cluster: a new API server, or the cluster of your kubeconfig.

use std::{fmt, path::Path, time::Duration};

use kube::Client;
use leasewarden_controlplane::{ControlPlane, TestNamespace};
use serde_json::Value;

use crate::Result;

const CRD: &str = include_str!("../../../crds/changestreamleaders.leasewarden.dev.yaml");
const CRD_PATH: &str =
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/changestreamleaders.leasewarden.dev";

pub(crate) struct Cluster {
    client: Client,
    /// Dropping this deletes the namespace. It must be dropped before the control plane, so it comes first.
    namespace: TestNamespace,
    plane: ControlPlane,
    /// Whether the demo installed the CRD.
    installed: bool,
}

impl Cluster {
    pub(crate) async fn start(current: bool) -> Result<Self> {
        let plane = if current {
            ControlPlane::existing().await?
        } else {
            println!("starting etcd and kube-apiserver");
            ControlPlane::builder()
                .without_controller_manager()
                .start()
                .await?
        };
        let client = plane.client()?;
        let namespace = plane.namespace("leasewarden-demo").await?;
        println!(
            "using {} and its new namespace {namespace}",
            plane.kube_config().cluster_url
        );
        let installed = request(&client, http::Method::GET, CRD_PATH, "").await.is_err();
        if installed {
            let apply = format!("{CRD_PATH}?fieldManager=leasewarden-demo");
            request(&client, http::Method::PATCH, &apply, CRD).await?;
            println!("installed the CRD ChangeStreamLeader");
        }
        let cluster = Self {
            client,
            namespace,
            plane,
            installed,
        };
        // The API server needs a moment until it serves a new resource.
        for _ in 0..100 {
            if cluster.leaders().await.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(cluster)
    }

    pub(crate) fn namespace(&self) -> &str {
        self.namespace.name()
    }

    /// For programs that the demo starts. `None` if they should use yours.
    pub(crate) fn kubeconfig(&self) -> Option<&Path> {
        (!self.plane.is_existing()).then(|| self.plane.kubeconfig_path())
    }

    /// Returns the table that `kubectl get csleaders` prints.
    pub(crate) async fn leaders(&self) -> Result<Leaders> {
        let path = format!(
            "/apis/leasewarden.dev/v1beta1/namespaces/{}/changestreamleaders?includeObject=Object",
            self.namespace
        );
        let text = request(&self.client, http::Method::GET, &path, "").await?;
        Ok(Leaders::Table(serde_json::from_str(&text)?))
    }

    /// Deletes what the demo made in your cluster, or stops its own.
    pub(crate) async fn clean_up(self) -> Result<()> {
        if self.plane.is_existing() && self.installed {
            request(&self.client, http::Method::DELETE, CRD_PATH, "").await?;
        }
        drop(self.namespace);
        Ok(self.plane.stop()?)
    }
}

async fn request(client: &Client, method: http::Method, path: &str, body: &str) -> Result<String> {
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        // The API server renders the table that kubectl prints.
        .header(
            "Accept",
            "application/json;as=Table;g=meta.k8s.io;v=v1,application/json",
        )
        .header("Content-Type", "application/apply-patch+yaml")
        .body(body.as_bytes().to_vec())?;
    Ok(client.request_text(request).await?)
}

/// The leaders of all streams.
pub(crate) enum Leaders {
    /// The table of all `ChangeStreamLeader`s.
    Table(Value),
    /// The output of `leasewarden status`.
    Status(String),
}

impl Leaders {
    /// How many streams are in the state `Leading`.
    pub(crate) fn healthy(&self) -> usize {
        let table = self.to_string();
        table.split_whitespace().filter(|cell| *cell == "Leading").count()
    }

    pub(crate) fn shows(&self, stream: &str, holder: &str, token: i64) -> bool {
        match self {
            Self::Table(table) => rows(&table["rows"]).any(|row| {
                let (spec, status) = (&row["object"]["spec"], &row["object"]["status"]);
                spec["streamName"] == stream
                    && status["holderIdentity"] == holder
                    && status["fencingToken"] == token
            }),
            Self::Status(text) => text.lines().any(|line| {
                let words: Vec<_> = line.split_whitespace().collect();
                let from_token = text.find("TOKEN").and_then(|column| line.get(column..));
                let shown = from_token.and_then(|cells| cells.split_whitespace().next());
                words.starts_with(&[stream, holder]) && shown == Some(&token.to_string())
            }),
        }
    }
}

fn rows(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl fmt::Display for Leaders {
    /// As kubectl or `leasewarden status` prints it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let table = match self {
            Self::Table(table) => table,
            Self::Status(text) => return f.write_str(text),
        };
        let columns: Vec<_> = rows(&table["columnDefinitions"]).collect();
        let shown = |cells: Vec<String>| -> Vec<_> {
            // The others are for `-o wide`.
            let cells = cells.into_iter().zip(&columns);
            cells
                .filter(|(_, column)| column["priority"] == 0)
                .map(|(cell, _)| cell)
                .collect()
        };
        let text = |cell: &Value| cell.as_str().map_or_else(|| cell.to_string(), str::to_owned);
        let header = columns
            .iter()
            .map(|column| text(&column["name"]).to_uppercase())
            .collect();
        let mut lines = vec![shown(header)];
        lines.extend(rows(&table["rows"]).map(|row| shown(rows(&row["cells"]).map(text).collect())));
        for line in &lines {
            let pad = |(nth, cell): (usize, &String)| {
                let width = lines.iter().map(|line| line[nth].len()).max().unwrap_or(0);
                format!("{cell:width$}")
            };
            let cells: Vec<_> = line.iter().enumerate().map(pad).collect();
            writeln!(f, "{}", cells.join("   ").trim_end())?;
        }
        Ok(())
    }
}
