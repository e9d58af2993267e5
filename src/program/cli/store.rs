//! `--store`: where the locks are.

use std::{
    error::Error,
    fs,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use super::{config::Locks, values::warn_of_typo};
use crate::{
    LeaseLockService, LockService, StreamName,
    program::{
        admin::{Admin, LockFile, RedisAdmin},
        observe::{LeaseReader, Reader, Selection},
        print::without_secrets,
        process::warn,
        targets,
        usage::usage,
    },
    stores::{MongoLockService, RedisLockService, sqlite::file::folder},
};

/// The default of `XDG_STATE_HOME`, in the home folder.
const STATE: &str = ".local/state";

/// The options of the subcommands that work with locks in any store.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_field_names, reason = "clap names the option after the field")]
pub(crate) struct Store {
    /// Where the locks are: kubernetes, redis://HOST, mongodb://HOST/DATABASE, or local. local is a file for the programs of your user on
    /// this machine. If several users run them, use local:FILE. If the URL has a password, write the URL into a file, and use @FILE.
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
    pub(crate) async fn connect(&self) -> Result<Arc<dyn LockService>, Box<dyn Error>> {
        match self.outside_kubernetes()? {
            Some(store) => Ok(store.locks()?),
            None => Ok(Arc::new(self.locks.clone().connect().await?)),
        }
    }

    /// Like [`connect`](Self::connect), for subcommands that control the replicas of `stream`. It creates a lock file only if
    /// `allows_unknown` is set. On Kubernetes, it also returns a reader.
    pub(crate) async fn connect_for(
        &self,
        stream: &StreamName,
        allows_unknown: bool,
    ) -> Result<(Arc<dyn LockService>, Option<LeaseReader>), Box<dyn Error>> {
        if let Some(store) = self.outside_kubernetes()? {
            if !allows_unknown && let Some(unused) = store.unused() {
                return Err(format!(
                    "there is no stream yet: {unused}. To pause a stream before that, add --allow-unknown"
                )
                .into());
            }
            return Ok((store.locks()?, None));
        }
        let (config, naming) = self.locks.clone().config().await?;
        let leases = LeaseReader::new(config.clone(), naming)?
            .following(Some(stream))
            .await?;
        let locks = LeaseLockService::builder(config).naming(&leases.naming).build()?;
        Ok((Arc::new(locks), Some(leases)))
    }

    /// Like [`connect`](Self::connect), for subcommands that only read or release locks. `stream` is `None` if they need all streams.
    /// It creates no lock file.
    pub(crate) async fn own_streams(&self, stream: Option<&StreamName>) -> Result<Reader, Box<dyn Error>> {
        if let Some(store) = self.outside_kubernetes()? {
            return Ok(Reader::Records(store));
        }
        let (config, naming) = self.locks.clone().config().await?;
        Ok(Reader::Leases(
            LeaseReader::new(config, naming)?.following(stream).await?,
        ))
    }

    /// Like [`own_streams`](Self::own_streams), for subcommands that only read. `stream` may also be the election of another tool.
    pub(crate) async fn streams(&self, stream: Option<&StreamName>) -> Result<Reader, Box<dyn Error>> {
        Ok(match self.own_streams(stream).await? {
            Reader::Leases(leases) => Reader::Leases(leases.or_foreign(stream).await),
            records @ Reader::Records(_) => records,
        })
    }

    /// Like [`streams`](Self::streams), but fails if the store cannot make this selection.
    pub(crate) async fn selected(&self, selection: &Selection) -> Result<Reader, Box<dyn Error>> {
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
        match (
            self.file.get(),
            self.store.strip_prefix('@').map(std::path::absolute),
        ) {
            (Some(file), _) => ["local:".as_ref(), file.as_os_str()].into_iter().collect(),
            (None, Some(Ok(file))) => ["@".as_ref(), file.as_os_str()].into_iter().collect(),
            _ => self.store.clone().into(),
        }
    }

    /// A text without secrets that replicas share only if they share their locks. `None` if the locks are in Kubernetes.
    #[cfg(unix)]
    pub(crate) fn identity(&self) -> Result<Option<String>, Box<dyn Error>> {
        let url = self.url()?;
        let scope = match url.split(':').next() {
            Some("" | "kubernetes") => return Ok(None),
            // Include the boot id, because on another node the same path is another file.
            Some("local") => fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
            _ => self.locks.name_prefix().unwrap_or_default().to_owned(),
        };
        Ok(Some(format!("{} {scope}", without_secrets(url))))
    }

    fn url(&self) -> Result<&str, Box<dyn Error>> {
        if let Some(url) = self.url.get() {
            return Ok(url);
        }
        let url = read_url(&self.store, "the store's URL")?;
        Ok(self.url.get_or_init(|| url))
    }

    /// Returns `None` if the locks are in Kubernetes.
    pub(crate) fn outside_kubernetes(&self) -> Result<Option<Arc<dyn Admin>>, Box<dyn Error>> {
        let store = self.url()?;
        let (kind, rest) = store.split_once(':').unwrap_or((store, ""));
        let is_kubernetes = matches!(kind, "" | "kubernetes");
        if !is_kubernetes && self.locks.namespace().is_some() {
            return Err(usage(
                "--namespace is only for kubernetes. Leave it out, or unset LEASEWARDEN_NAMESPACE",
            ));
        }
        if !is_kubernetes && self.locks.exact_name {
            return Err(usage(
                "--exact-name is only for kubernetes, because other stores never change a name. Leave it out, or unset LEASEWARDEN_EXACT_NAME",
            ));
        }
        Ok(match kind {
            _ if is_kubernetes => {
                if !rest.is_empty() {
                    warn(
                        "--store ignores the text after the colon, and uses Kubernetes. Use --namespace or --context",
                    );
                } else if store.is_empty() {
                    // Only warn, because scripts that pass `--store "$STORE"` may rely on the default.
                    warn(
                        "--store is empty, so the locks are in Kubernetes. If you want that, use --store kubernetes",
                    );
                }
                None
            }
            "local" | "mongodb" | "mongodb+srv" if self.locks.name_prefix().is_some() => {
                return Err(usage(
                    "--name-prefix is only for kubernetes and redis. To keep locks apart, use another file (local:FILE) or another \
                     database (mongodb://HOST/DATABASE)",
                ));
            }
            "local" => Some(Arc::new(local(store.strip_prefix("local:"), &self.file)?)),
            _ if kind.starts_with("redis") || kind.starts_with("valkey") => {
                let name_prefix = self.locks.name_prefix();
                let locks = RedisLockService::with_warnings(store, name_prefix, warn).map_err(usage)?;
                tracing::info!(
                    target: targets::CLI_STORE, store = without_secrets(store),
                    name_prefix,
                    "the locks are in Redis"
                );
                warn_of_typo("name prefix", name_prefix.unwrap_or_default());
                Some(Arc::new(RedisAdmin::new(locks)))
            }
            _ if kind.starts_with("mongodb") => {
                let locks = MongoLockService::with_warnings(store, warn).map_err(usage)?;
                let named = locks.database();
                let database = named.unwrap_or("test");
                tracing::info!(
                    target: targets::CLI_STORE, store = without_secrets(store),
                    database,
                    "the locks are in MongoDB"
                );
                if named.is_none() {
                    warn(
                        "the URL names no database, so the locks are in the database test. Programs that name another one use other locks",
                    );
                }
                Some(Arc::new(locks))
            }
            _ => {
                // Do not repeat the value in the error, because it may contain a password.
                return Err(usage(
                    "--store must be kubernetes, local, local:FILE for a SQLite file, redis://HOST, mongodb://HOST/DATABASE, or @FILE with \
                     one of these in a file. Without --store, the value comes from LEASEWARDEN_STORE",
                ));
            }
        })
    }
}

/// The value of an option, or the text in the file that `@FILE` names. `what` is for the error.
pub(super) fn read_url(given: &str, what: &str) -> Result<String, Box<dyn Error>> {
    // Editors on Windows begin a file with a byte order mark.
    let trim = |text: &str| text.trim_start_matches('\u{feff}').trim().to_owned();
    let Some(file) = given.strip_prefix('@') else {
        return Ok(trim(given));
    };
    match fs::read_to_string(file).map(|text| trim(&text)) {
        // Refuse an empty file, such as a Secret that is not filled yet. With the default store, this replica could lead at the same
        // time as one that uses the intended store.
        Ok(url) if url.is_empty() => Err(usage(format!(
            "cannot read {what} from {file}: the file is empty. Write the URL into it, or name another file after the @"
        ))),
        Ok(url) => Ok(url),
        Err(error) => Err(usage(format!(
            "cannot read {what} from {file}: {error}. After the @, write the path of a file that contains the URL"
        ))),
    }
}

/// Finds the file of `local`, or of `local:FILE`, and keeps its path in `found`.
fn local(given: Option<&str>, found: &OnceLock<PathBuf>) -> Result<LockFile, Box<dyn Error>> {
    let name = given.unwrap_or_default();
    let file = match name.strip_prefix("~/") {
        // Shells do not replace a ~ in the middle of a word.
        Some(rest) => home()?.join(rest),
        None if name.is_empty() => local_file()?,
        None => name.into(),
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
    if is_no_folder && !name.is_empty() {
        return Err(usage(format!(
            "cannot use the lock file {}: there is no folder {}. Create it, or correct --store",
            full.display(),
            folder.display()
        )));
    }
    let locks = LockFile::new(full.clone(), name.is_empty());
    let store = format!("local:{}", found.get_or_init(|| full).display());
    tracing::info!(target: targets::CLI_STORE, store, "the locks are in a file");
    let doubt = match given {
        Some("") => "--store names no file after the colon",
        Some(_) if file.is_relative() => "the lock file depends on the current folder",
        None if !home().is_ok_and(|home| file.starts_with(home.join(STATE).join("leasewarden"))) => {
            "the lock file depends on XDG_STATE_HOME, which cron, for example, does not set"
        }
        _ => return Ok(locks),
    };
    warn(&format!(
        "{doubt}. Programs with another file use other locks. To be sure, give all of them --store {store}"
    ));
    Ok(locks)
}

/// The file that the programs of a user share. It must outlive a restart of the machine, because fencing tokens must go on rising.
fn local_file() -> Result<PathBuf, String> {
    let given = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|folder| folder.is_absolute());
    let folder = match given {
        Some(folder) => folder,
        None => home()?.join(STATE),
    };
    Ok(folder.join("leasewarden").join("locks.db"))
}

fn home() -> Result<PathBuf, String> {
    std::env::home_dir()
        .ok_or_else(|| "this user has no home folder. Choose a file with --store local:/PATH".to_owned())
}
