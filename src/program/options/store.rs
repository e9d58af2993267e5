//! `--store`: where the locks are.

use std::{
    fs,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use anyhow::{Context, bail};
use encoding_rs::UTF_8;

use super::config::Locks;
use crate::{
    LeaseLockService, LockService, StreamName,
    program::{
        admin::{Admin, LockFile, RedisAdmin},
        observe::{LeaseReader, Reader, Selection},
        print::without_secrets,
        process::{warn, warn_of_typo},
        targets,
        usage::usage,
    },
    stores::{MongoLockService, RedisLockService, sqlite::file::folder},
};

/// The file of `local`, in the user's folder for state.
const LOCAL_FILE: &str = "leasewarden/locks.db";

/// The options of the subcommands that work with locks in any store.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_field_names, reason = "clap names the option after the field")]
pub(crate) struct Store {
    /// Where the locks are: kubernetes, redis://HOST, mongodb://HOST/DATABASE, or local. local is a file for the programs of your user on
    /// this machine. If several users run them, use local:FILE. If the URL has a password, write the URL into a file, and use @FILE.
    /// An empty value is an error.
    #[arg(
        long,
        env = "LEASEWARDEN_STORE",
        hide_env_values = true,
        value_name = "STORE",
        default_value = "kubernetes"
    )]
    store: String,

    #[command(flatten)]
    pub(crate) locks: Locks,

    /// The value of `store`, or the text of its file. That is read only once, because it may be a pipe.
    #[arg(skip)]
    url: OnceLock<String>,

    /// The absolute path of the lock file, once it is known.
    #[arg(skip)]
    file: OnceLock<PathBuf>,
}

impl Store {
    pub(crate) async fn connect(&self) -> anyhow::Result<Arc<dyn LockService>> {
        match self.outside_kubernetes()? {
            Some(store) => Ok(store.locks()?),
            None => Ok(Arc::new(self.locks.connect().await?)),
        }
    }

    /// Like [`connect`](Self::connect), for subcommands that control the replicas of `stream`. It creates a lock file only if
    /// `allows_unknown` is set. On Kubernetes, it also returns a reader.
    pub(crate) async fn connect_for(
        &self,
        stream: &StreamName,
        allows_unknown: bool,
    ) -> anyhow::Result<(Arc<dyn LockService>, Option<LeaseReader>)> {
        if let Some(store) = self.outside_kubernetes()? {
            if !allows_unknown && let Some(unused) = store.unused() {
                bail!("there is no stream yet: {unused}. To pause a stream before that, add --allow-unknown");
            }
            return Ok((store.locks()?, None));
        }
        let (config, naming) = self.locks.config().await?;
        let leases = LeaseReader::new(config.clone(), naming)?
            .following(Some(stream))
            .await?;
        let locks = LeaseLockService::builder(config).naming(&leases.naming).build()?;
        Ok((Arc::new(locks), Some(leases)))
    }

    /// Like [`connect`](Self::connect), for subcommands that only read or release locks. `stream` is `None` if they need all streams.
    /// It creates no lock file.
    pub(crate) async fn own_streams(&self, stream: Option<&StreamName>) -> anyhow::Result<Reader> {
        if let Some(store) = self.outside_kubernetes()? {
            return Ok(Reader::Records(store));
        }
        let (config, naming) = self.locks.config().await?;
        let leases = LeaseReader::new(config, naming)?;
        Ok(Reader::Leases(leases.following(stream).await?))
    }

    /// Like [`own_streams`](Self::own_streams), for subcommands that only read. `stream` may also be the election of another tool.
    pub(crate) async fn streams(&self, stream: Option<&StreamName>) -> anyhow::Result<Reader> {
        Ok(match self.own_streams(stream).await? {
            Reader::Leases(leases) => Reader::Leases(leases.or_foreign(stream).await),
            records @ Reader::Records(_) => records,
        })
    }

    /// Like [`streams`](Self::streams), but fails if the store cannot make this selection.
    pub(crate) async fn selected(&self, selection: &Selection) -> anyhow::Result<Reader> {
        let streams = self.streams(selection.stream.as_ref()).await?;
        if let Some(leases) = streams.leases() {
            if let Some(problem) = leases.selector_problem(selection).await {
                return Err(usage(format!(
                    "--selector is invalid: {problem}. Write labels as in team=shop,tier!=test"
                )));
            }
        } else if selection.all_namespaces || selection.all_leases || selection.labels.is_some() {
            return Err(usage(
                "--all-leases, --all-namespaces and --selector are only for kubernetes",
            ));
        }
        Ok(streams)
    }

    /// A value of `--store` that names this store from any working directory. `@FILE` is not expanded, so its password stays in the file.
    pub(crate) fn absolute(&self) -> std::ffi::OsString {
        let url_file = self.store.strip_prefix('@').map(std::path::absolute);
        match (self.file.get(), url_file) {
            (Some(file), _) => ["local:".as_ref(), file.as_os_str()].into_iter().collect(),
            (None, Some(Ok(file))) => ["@".as_ref(), file.as_os_str()].into_iter().collect(),
            _ => self.store.clone().into(),
        }
    }

    /// Completes when the URL that was read from `@FILE` fails, and that file has another one by now, as after the rotation of a
    /// password. The process should then exit, so that it is restarted. The check reads the lock of `stream`.
    #[cfg(unix)]
    pub(crate) async fn outdated(&self, locks: &dyn LockService, stream: &StreamName) -> crate::LockError {
        use crate::LockError::ActionRequired;

        let (Some(file), Some(used)) = (self.store.strip_prefix('@'), self.url.get()) else {
            return std::future::pending().await;
        };
        loop {
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            let (given, path) = (self.store.clone(), PathBuf::from(file));
            // Do not read a pipe again. That could block, or take the input of the command.
            let read = move || path.is_file().then(|| read_url(&given, "").ok()).flatten();
            if let Ok(Some(url)) = tokio::task::spawn_blocking(read).await
                && url != *used
                && let Err(error) = locks.record(stream).await
            {
                return ActionRequired(format!(
                    "the old URL of the store fails, and {file} has a new one. Start this process again to use it. The error was: {error}"
                ));
            }
        }
    }

    /// A text without secrets that replicas share only if they share their locks. `None` if the locks are in Kubernetes.
    #[cfg(unix)]
    pub(crate) fn identity(&self) -> anyhow::Result<Option<String>> {
        let url = self.url()?;
        let scope = match url.split(':').next() {
            Some("kubernetes") => return Ok(None),
            // Include the boot id, because on another node the same path is another file.
            Some("local") => fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
            _ => self.locks.name_prefix.clone().unwrap_or_default(),
        };
        Ok(Some(format!("{} {scope}", without_secrets(url))))
    }

    fn url(&self) -> anyhow::Result<&str> {
        if let Some(url) = self.url.get() {
            return Ok(url);
        }
        let url = read_url(&self.store, "the store's URL")?;
        Ok(self.url.get_or_init(|| url))
    }

    /// Returns `None` if the locks are in Kubernetes.
    pub(crate) fn outside_kubernetes(&self) -> anyhow::Result<Option<Arc<dyn Admin>>> {
        let (url, name_prefix) = (self.url()?, self.locks.name_prefix.as_deref());
        let problem = match url.split_once(':').map_or(url, |(kind, _)| kind) {
            // A variable or a Secret may not be filled yet. With the default store, this replica would lead beside the others.
            _ if url.is_empty() => {
                "--store or LEASEWARDEN_STORE is empty. Name the store of the other replicas. For Leases, write kubernetes"
            }
            _ if url == "kubernetes" => return Ok(None),
            "kubernetes" => {
                "--store kubernetes takes no colon. Choose the cluster with --context, and the namespace with --namespace"
            }
            _ if self.locks.namespace.is_some() => {
                "--namespace is only for kubernetes. Leave it out, or unset LEASEWARDEN_NAMESPACE"
            }
            _ if self.locks.exact_name => {
                "--exact-name is only for kubernetes, because other stores never change a name. Leave it out, or unset LEASEWARDEN_EXACT_NAME"
            }
            "local" | "mongodb" | "mongodb+srv" if name_prefix.is_some() => {
                "--name-prefix is only for kubernetes and redis. To keep locks apart, use another file (local:FILE) or another database \
                 (mongodb://HOST/DATABASE)"
            }
            "local" => return local(url.strip_prefix("local:"), &self.file).map(Some),
            kind if kind.starts_with("redis") || kind.starts_with("valkey") => {
                return redis(url, name_prefix).map(Some);
            }
            kind if kind.starts_with("mongodb") => return mongodb(url).map(Some),
            // Do not repeat the value in the error, because it may contain a password.
            _ => {
                "--store must be kubernetes, local, local:FILE for a SQLite file, redis://HOST, mongodb://HOST/DATABASE, or @FILE with one of \
                 these in a file. Without --store, the value comes from LEASEWARDEN_STORE"
            }
        };
        Err(usage(problem))
    }
}

/// The value of an option, or the text in the file that `@FILE` names. `what` is for the error.
pub(crate) fn read_url(given: &str, what: &str) -> anyhow::Result<String> {
    let trim = |bytes: &[u8]| {
        let (text, _, is_invalid) = UTF_8.decode(bytes);
        (!is_invalid).then(|| text.trim().to_owned())
    };
    let Some(file) = given.strip_prefix('@') else {
        return Ok(trim(given.as_bytes()).unwrap_or_default());
    };
    let problem = match fs::read(file).map(|bytes| trim(&bytes)) {
        Ok(None) => "the file has invalid text. Save it as UTF-8",
        Ok(Some(url)) if url.contains('\n') => "the file has several lines. Write only the URL into it",
        Ok(Some(url)) if url.is_empty() => {
            "the file is empty. Write the URL into it, or name another file after the @"
        }
        Ok(Some(url)) => return Ok(url),
        Err(error) => &format!("{error}. After the @, write the path of a file that contains the URL"),
    };
    Err(usage(format!("cannot read {what} from {file}: {problem}")))
}

fn redis(url: &str, name_prefix: Option<&str>) -> anyhow::Result<Arc<dyn Admin>> {
    let locks = RedisLockService::with_warnings(url, name_prefix, warn).map_err(usage)?;
    tracing::info!(target: targets::CLI_STORE, store = without_secrets(url), name_prefix, "the locks are in Redis");
    warn_of_typo("name prefix", name_prefix.unwrap_or_default());
    Ok(Arc::new(RedisAdmin::new(locks)))
}

fn mongodb(url: &str) -> anyhow::Result<Arc<dyn Admin>> {
    let locks = MongoLockService::with_warnings(url, warn).map_err(usage)?;
    let database = locks.database().unwrap_or("test");
    tracing::info!(target: targets::CLI_STORE, store = without_secrets(url), database, "the locks are in MongoDB");
    if locks.database().is_none() {
        warn(
            "the URL names no database, so the locks are in the database test. Programs that name another one use other locks",
        );
    }
    Ok(Arc::new(locks))
}

/// Finds the file of `local`, or of `local:FILE`, and keeps its path in `found`.
fn local(given: Option<&str>, found: &OnceLock<PathBuf>) -> anyhow::Result<Arc<dyn Admin>> {
    let file = match given {
        None => local_file()?,
        Some("") => {
            return Err(usage(
                "--store names no file after the colon. Write local:FILE, or local for the default file",
            ));
        }
        // Shells do not replace a ~ in the middle of a word.
        Some(name) => match name.strip_prefix("~/") {
            Some(rest) => home()?.join(rest),
            None => name.into(),
        },
    };
    let full = std::path::absolute(&file)?;
    if full.is_dir() {
        return Err(usage(format!(
            "{} is a folder. Name a file, as in --store local:{}",
            full.display(),
            full.join("locks.db").display()
        )));
    }
    let folder = folder(&full);
    // Report the folder only if it is certainly missing, or is a file. If this user may not look it up, the path may still be right.
    let is_no_folder = folder.is_file() || folder.try_exists().is_ok_and(|exists| !exists);
    if is_no_folder && given.is_some() {
        return Err(usage(format!(
            "cannot use the lock file {}: there is no folder {}. Create it, or correct --store",
            full.display(),
            folder.display()
        )));
    }
    let locks = LockFile::new(full.clone(), given.is_none());
    let store = format!("local:{}", found.get_or_init(|| full).display());
    tracing::info!(target: targets::CLI_STORE, store, "the locks are in a file");
    if file.is_relative() {
        warn(&format!(
            "the lock file depends on the current folder. Programs with another file use other locks. To be sure, give all of them \
             --store {store}"
        ));
    }
    Ok(Arc::new(locks))
}

/// The file that the programs of a user share. It must outlive a restart of the machine, because fencing tokens must go on rising.
///
/// `XDG_STATE_HOME` does not move it, because cron, for example, does not set that variable.
fn local_file() -> anyhow::Result<PathBuf> {
    let file = home()?.join(".local/state").join(LOCAL_FILE);
    // Up to 0.1.6, the variable did move the file, so a leader may still use that one.
    if let Some(folder) = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from)
        && folder.is_absolute()
        && let Ok(other) = folder.join(LOCAL_FILE).canonicalize()
        && file.canonicalize().ok().as_ref() != Some(&other)
    {
        return Err(usage(format!(
            "--store local means {}, but there is also a lock file under XDG_STATE_HOME. To go on with that one, give all your \
             programs --store local:{}. Or stop those that use it, and delete it",
            file.display(),
            other.display()
        )));
    }
    Ok(file)
}

fn home() -> anyhow::Result<PathBuf> {
    std::env::home_dir().context("this user has no home folder. Choose a file with --store local:/PATH")
}
