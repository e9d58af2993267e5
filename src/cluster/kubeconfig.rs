//! Chooses the cluster, as kubectl does. Unlike kubectl, it never falls back from an unusable kubeconfig to the Pod's cluster.

use std::{
    env,
    error::Error,
    ffi::OsStr,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use serde_json::Value;
use tokio::time::sleep;

use super::{
    ClusterError,
    credentials::credentials,
    error::{causes, first_line},
    oidc,
};
use crate::support::runtime::runtime;

/// How long [`log_in`] keeps the credentials cached for the first client.
const FIRST_CLIENT: Duration = Duration::from_secs(60);

/// Finds the cluster that kubectl would use: in the files of `$KUBECONFIG`, in `~/.kube/config`, or with the Pod's service account.
///
/// If the kubeconfig gets its credentials from a plugin, this runs the plugin. If it has an expired OIDC token, this refreshes it, and
/// saves a new refresh token in the kubeconfig, as kubectl does. It sends no request to the API server.
///
/// See [`LeaseLockService::builder`](crate::LeaseLockService::builder) for an example.
///
/// # Errors
/// [`ClusterError`] if there is no cluster, or if the kubeconfig cannot be used. In a Pod, too, a missing file in `$KUBECONFIG` or an empty
/// kubeconfig is an error, because it may be meant for another cluster.
pub async fn config() -> Result<Config, ClusterError> {
    config_from(None, None).await
}

/// Like [`config`], with kubectl's options `--kubeconfig` and `--context`. `None` keeps the default.
///
/// The arguments are not kube types, so this also works if your program uses another version of kube.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::path::Path;
///
/// use leasewarden::{LeaseLockService, cluster};
///
/// let config = cluster::config_from(Some(Path::new("clusters.yaml")), Some("staging")).await?;
/// let locks = LeaseLockService::builder(config).namespace("shop").build()?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// As for [`config`], and if the file or the context does not exist.
pub async fn config_from(kubeconfig: Option<&Path>, context: Option<&str>) -> Result<Config, ClusterError> {
    log_in(find(kubeconfig.map(Path::to_owned), context.map(str::to_owned)).await?).await
}

pub(super) fn is_in_a_pod() -> bool {
    env::var_os("KUBERNETES_SERVICE_HOST").is_some_and(|host| !host.is_empty())
}

/// The first half of [`config_from`]: it runs no plugin yet.
pub(crate) async fn find(file: Option<PathBuf>, context: Option<String>) -> Result<Config, ClusterError> {
    let listed = env::var_os("KUBECONFIG").filter(|listed| !listed.is_empty());
    let (files, from) = files(file, listed.as_deref());
    let unusable =
        |problem: &str| ClusterError(format!("cannot connect to a cluster with {from}: {problem}"));
    let kubeconfig = read_all(&files).map_err(|problem| unusable(&problem))?;
    let Some(context) = context.or_else(|| kubeconfig.current_context.clone()) else {
        if is_in_a_pod() && listed.is_none() && files.is_empty() {
            return Config::incluster().map_err(|error| {
                ClusterError(format!(
                    "cannot use the Pod's service account: {}. Does the Pod set automountServiceAccountToken: false?",
                    causes(&error)
                ))
            });
        }
        return Err(ClusterError(if is_in_a_pod() {
            // The file may be meant for another cluster, where other replicas have their locks.
            format!(
                "{from} is missing, is empty or has no current context. Correct it. To use the cluster of this Pod, name no kubeconfig, \
                 and have no ~/.kube/config"
            )
        } else if kubeconfig.contexts.is_empty() {
            format!(
                "found no cluster: {from} does not exist or is empty, and this program does not run in a Pod. Set KUBECONFIG \
                 to a file with which `kubectl get pods` works"
            )
        } else {
            let names = names(&kubeconfig);
            format!(
                "{from} has no current context. Choose one with `kubectl config use-context`. It has: {names}"
            )
        }));
    };
    has_context(&kubeconfig, &context, &from)?;
    let options = KubeConfigOptions {
        context: Some(context),
        ..KubeConfigOptions::default()
    };
    let config = Config::from_custom_kubeconfig(kubeconfig, &options).await;
    let config = config.map_err(|error| unusable(&causes(&error)))?;
    if config.accept_invalid_certs && config.root_cert.is_some() {
        // Refuse this combination, because kube would ignore the CA.
        return Err(unusable(
            "it has both a certificate-authority and insecure-skip-tls-verify. Remove one of them",
        ));
    }
    Ok(config)
}

/// Gets the credentials now, so that a plugin that fails is reported at once, and that building a client need not wait for it.
pub(crate) async fn log_in(config: Config) -> Result<Config, ClusterError> {
    let user = config.auth_info.clone();
    let current = runtime()
        .spawn_blocking(move || credentials(&user))
        .await
        .map_err(|error| ClusterError(error.to_string()))??;
    // A `Config` cannot hold the credentials, so a task keeps them alive until the first client is built.
    runtime().spawn(async move {
        sleep(FIRST_CLIENT).await;
        drop(current);
    });
    Ok(config)
}

/// Returns the files to read, and their name for error messages.
fn files(file: Option<PathBuf>, listed: Option<&OsStr>) -> (Vec<PathBuf>, String) {
    if let Some(file) = file {
        let name = file.display().to_string();
        return (vec![file], name);
    }
    let home = env::home_dir().map(|home| home.join(".kube/config"));
    let (files, name) = match listed {
        Some(listed) => (
            env::split_paths(listed).collect(),
            "the kubeconfig in $KUBECONFIG",
        ),
        None => (Vec::from_iter(home), "~/.kube/config"),
    };
    // Skip missing files and empty names, as kubectl does. kube would fail on them.
    let exists =
        |file: &PathBuf| !matches!(file.metadata(), Err(error) if error.kind() == io::ErrorKind::NotFound);
    (files.into_iter().filter(exists).collect(), name.to_owned())
}

fn read_all(files: &[PathBuf]) -> Result<Kubeconfig, String> {
    let mut all = Kubeconfig::default();
    for file in files {
        let bytes = std::fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?;
        let invalid = |error: &dyn Error| {
            format!(
                "failed to parse kubeconfig {}: {}",
                file.display(),
                first_line(error)
            )
        };
        for mut document in super::login::documents(&bytes).map_err(|error| invalid(&error))? {
            if document.is_null() {
                continue;
            }
            normalize(&mut document);
            tidy(&mut document, file);
            let next = serde_json::from_value(document).map_err(|error| invalid(&error))?;
            all = all.merge(next).map_err(|error| causes(&error))?;
        }
    }
    Ok(all)
}

/// Removes values that kubectl ignores: null, empty strings, and line breaks in base64. kube would use an empty token, for example.
fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|key, value| {
            match value {
                // Leave an extension unchanged, because it belongs to another program.
                _ if key == "extension" => return true,
                Value::String(text) if key.ends_with("-data") => text.retain(|c| !c.is_ascii_whitespace()),
                _ => normalize(value),
            }
            !value.is_null() && value != ""
        }),
        Value::Array(items) => items.retain_mut(|item| {
            normalize(item);
            if let Value::Object(named) = item {
                named.entry("name").or_insert_with(|| "".into());
            }
            !item.is_null()
        }),
        _ => {}
    }
}

/// Resolves paths against the kubeconfig's folder, and adds the fields that kube and the OIDC refresh need.
fn tidy(document: &mut Value, file: &Path) {
    let folder = file.parent().unwrap_or(Path::new(""));
    let resolve = |path: Option<&mut Value>| {
        if let Some(Value::String(path)) = path {
            *path = folder.join(&path).display().to_string();
        }
    };
    for cluster in entries(document, "clusters") {
        resolve(cluster.pointer_mut("/cluster/certificate-authority"));
    }
    for context in entries(document, "contexts") {
        if let Some(Value::Object(context)) = context.get_mut("context") {
            // kube rejects the whole file if any context lacks `cluster`, even an unused one.
            context.entry("cluster").or_insert_with(|| "".into());
        }
    }
    for user in entries(document, "users") {
        let name = user["name"].clone();
        if let Some(Value::Object(settings)) = user.pointer_mut("/user/auth-provider/config") {
            settings.insert(oidc::USER.to_owned(), name);
            settings.insert(oidc::KUBECONFIG.to_owned(), file.to_string_lossy().into());
        }
        for path in ["/user/client-certificate", "/user/client-key", "/user/tokenFile"] {
            resolve(user.pointer_mut(path));
        }
        // A name without a folder is looked up in $PATH.
        let command = user["user"]["exec"]["command"].as_str();
        if command.is_some_and(|command| command.contains(std::path::MAIN_SEPARATOR)) {
            resolve(user.pointer_mut("/user/exec/command"));
        }
    }
}

fn entries<'a>(document: &'a mut Value, list: &str) -> &'a mut [Value] {
    let entries = document.get_mut(list).and_then(Value::as_array_mut);
    entries.map_or_default(Vec::as_mut_slice)
}

/// Checks that the context and its cluster exist. Otherwise kube would only say that they cannot be loaded.
fn has_context(kubeconfig: &Kubeconfig, wanted: &str, from: &str) -> Result<(), ClusterError> {
    let Some(context) = kubeconfig.contexts.iter().find(|context| context.name == wanted) else {
        return Err(ClusterError(if kubeconfig.contexts.is_empty() {
            format!("{from} has no context {wanted:?}. It has no contexts at all")
        } else {
            format!("{from} has no context {wanted:?}. It has: {}", names(kubeconfig))
        }));
    };
    let cluster = context.context.as_ref().map(|context| &context.cluster);
    if kubeconfig.clusters.iter().any(|has| Some(&has.name) == cluster) {
        return Ok(());
    }
    Err(ClusterError(format!(
        "{from} has no cluster for the context {wanted:?}. Choose one with `kubectl config set-context {wanted} --cluster NAME`"
    )))
}

fn names(kubeconfig: &Kubeconfig) -> String {
    let names: Vec<_> = kubeconfig.contexts.iter().map(|c| c.name.as_str()).collect();
    names.join(", ")
}
