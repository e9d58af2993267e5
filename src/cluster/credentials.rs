//! Credentials that change while the program runs: from files, from credential plugins, and from OIDC providers.
//!
//! They are replaced in the background, before they expire. Until then, requests use the old ones, so that a slow plugin delays no
//! renewal. If the API server refuses them, they are replaced at once.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Mutex, Weak},
    time::Duration,
};

use kube::config::{AuthInfo, ExecConfig};
use secrecy::ExposeSecret;
use tokio::{
    sync::{Notify, OnceCell, watch},
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{ClusterError, identity::Credentials, oidc::Oidc, plugin};
use crate::support::{
    last_logged::{LOG_AGAIN, LastLogged},
    log::log,
    mutex::lock,
    runtime::wait_for,
    telemetry::LEASE,
};

const READ_AGAIN: Duration = Duration::from_secs(60);
/// Credentials are replaced this long before they expire, or when a quarter of their time is left.
const BEFORE_EXPIRY: Duration = Duration::from_secs(300);
/// The minimum time between two attempts to replace credentials.
const PAUSE: Duration = Duration::from_secs(5);

/// Credentials that may change, and a way to say that the API server has refused them.
#[derive(Clone)]
pub(super) struct Current {
    pub(super) now: watch::Receiver<Credentials>,
    pub(super) refused: Arc<Notify>,
    /// While this exists, new clients of the same user get these credentials.
    _shared: Option<Arc<OnceCell<Current>>>,
}

/// Gets the token of a kubeconfig's user, and also the client certificate if that can change.
///
/// If they come from a plugin, this runs it and blocks until it answers. All clients of the process share the result.
pub(super) fn credentials(user: &AuthInfo) -> Result<Current, ClusterError> {
    type Known = HashMap<String, Weak<OnceCell<Current>>>;
    static KNOWN: LazyLock<Mutex<Known>> = LazyLock::new(Mutex::default);

    let Some(source) = Source::of(user)? else {
        let token = user.token.as_ref().map(ExposeSecret::expose_secret);
        return Ok(Current {
            now: watch::channel(Credentials::new(token, None).map_err(ClusterError)?).1,
            refused: Arc::default(),
            _shared: None,
        });
    };
    let key = key(user);
    let shared = {
        let mut known = lock(&KNOWN);
        known.retain(|_, shared| shared.strong_count() > 0);
        let shared = known.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        known.insert(key, Arc::downgrade(&shared));
        shared
    };
    let current = wait_for(async move {
        let current = shared.get_or_try_init(|| follow(source)).await?.clone();
        Ok(Current {
            _shared: Some(shared),
            ..current
        })
    });
    let interrupted = || Err("getting the credentials was interrupted".to_owned());
    current.unwrap_or_else(interrupted).map_err(ClusterError)
}

/// Users with the same key share their credentials.
fn key(user: &AuthInfo) -> String {
    // The cluster is part of the input of a plugin.
    let cluster = user.exec.as_ref().and_then(|plugin| plugin.cluster.as_ref());
    let mut key = serde_json::json!([user, cluster]);
    // Any crate of the program may enable serde_json's `preserve_order`, which would keep the random order of kube's maps.
    key.sort_all_objects();
    key.to_string()
}

enum Source {
    Files(Arc<AuthInfo>),
    Plugin(Box<ExecConfig>),
    Oidc(Oidc),
}

impl Source {
    /// Returns `None` if the user has no credentials that can change.
    fn of(user: &AuthInfo) -> Result<Option<Self>, ClusterError> {
        if let Some(provider) = &user.auth_provider
            && provider.name != "oidc"
        {
            // Refuse other providers, as kubectl does. kube would still run their command.
            return Err(ClusterError(format!(
                "the kubeconfig uses the auth provider {:?}, which Kubernetes has removed. Use a credential plugin, such as \
                 gke-gcloud-auth-plugin or kubelogin",
                provider.name
            )));
        }
        if let Some(provider) = user.auth_provider.as_ref().filter(|_| user.token_file.is_none()) {
            return Ok(Some(Self::Oidc(Oidc::new(provider.config.clone()))));
        }
        if user.token_file.is_some() || certificate_files(user).is_some() {
            return Ok(Some(Self::Files(Arc::new(user.clone()))));
        }
        let has_others =
            user.token.is_some() || user.username.is_some() || user.client_certificate_data.is_some();
        let plugin = user.exec.clone().filter(|_| !has_others);
        Ok(plugin.map(|plugin| Self::Plugin(Box::new(plugin))))
    }

    /// Gets the credentials, and how long to wait before getting them again.
    async fn get(&mut self) -> Result<(Credentials, Duration), String> {
        match self {
            Self::Plugin(plugin) => {
                let (credentials, valid) = plugin::run(plugin).await?;
                Ok((credentials, valid.map_or(Duration::MAX, replace_after)))
            }
            Self::Oidc(oidc) => oidc.credentials().await,
            Self::Files(user) => {
                let user = Arc::clone(user);
                let read = spawn_blocking(move || read_files(&user));
                let credentials = read.await.map_err(|error| error.to_string())??;
                Ok((credentials, READ_AGAIN))
            }
        }
    }
}

/// How long to wait before replacing credentials that expire after `valid`.
fn replace_after(valid: Duration) -> Duration {
    let early = BEFORE_EXPIRY.min(valid / 4);
    // Some plugins return the same credentials until they expire. So the last attempt must come right at the expiry, not a `PAUSE` later.
    if early < 2 * PAUSE {
        valid
    } else {
        valid.saturating_sub(early)
    }
}

async fn follow(mut source: Source) -> Result<Current, String> {
    let (first, again) = source.get().await?;
    let (sender, now) = watch::channel(first);
    let refused = Arc::new(Notify::new());
    tokio::spawn(replace(source, again, sender, Arc::clone(&refused)));
    Ok(Current {
        now,
        refused,
        _shared: None,
    })
}

/// Replaces credentials until their last client is gone.
async fn replace(
    mut source: Source,
    mut again: Duration,
    sender: watch::Sender<Credentials>,
    refused: Arc<Notify>,
) {
    let mut logged = LastLogged::default();
    loop {
        let due = async {
            sleep(PAUSE).await;
            let _ = timeout(again.saturating_sub(PAUSE), refused.notified()).await;
        };
        // The task ends only between refreshes. If it were cancelled during one, a rotated OIDC token would be lost.
        tokio::select! {
            biased;
            () = sender.closed() => return,
            () = due => {}
        }
        match source.get().await {
            Ok((new, next)) => {
                again = next;
                sender.send_replace(new);
            }
            Err(problem) => {
                again = PAUSE;
                if logged.is_due(problem.clone(), LOG_AGAIN) {
                    log!(warn, target: LEASE, error = problem, "could not replace the credentials for the API server. The old ones are used until they expire");
                }
            }
        }
    }
}

/// The files of a client certificate and its key, unless the kubeconfig itself has one of them.
fn certificate_files(user: &AuthInfo) -> Option<(&str, &str)> {
    let files = (user.client_certificate.as_deref()?, user.client_key.as_deref()?);
    (user.client_certificate_data.is_none() && user.client_key_data.is_none()).then_some(files)
}

fn read_files(user: &AuthInfo) -> Result<Credentials, String> {
    let read = |file: &str| match std::fs::read_to_string(file) {
        Ok(text) if text.trim().is_empty() => Err(format!(
            "the file {file} should have credentials, but is empty. Write them into it, or name another file in the kubeconfig"
        )),
        Ok(text) => Ok(text),
        Err(error) => Err(format!("cannot read the credentials in {file}: {error}")),
    };
    let token = user.token_file.as_deref().map(read).transpose()?;
    let certificate = match certificate_files(user) {
        Some((certificate, key)) => Some((read(certificate)?, read(key)?)),
        None => None,
    };
    // A token file takes precedence over the token in the kubeconfig itself.
    let fixed_token = user.token.as_ref().map(ExposeSecret::expose_secret);
    Credentials::new(token.as_deref().or(fixed_token), certificate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn credentials_are_shared_and_end_with_their_last_client() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let user = AuthInfo {
            token_file: Some(file.path().display().to_string()),
            ..AuthInfo::default()
        };
        let client = |token: &str| {
            std::fs::write(file.path(), token).unwrap();
            credentials(&user).unwrap()
        };
        let (first, second) = (client("old"), client("old"));
        assert!(first.now.same_channel(&second.now));
        // Only the clients and the task that replaces the credentials hold this `Arc`.
        let task = Arc::downgrade(&first.refused);
        drop((first, second));
        let ended = async {
            while task.strong_count() > 0 {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), ended)
            .await
            .expect("the task ends");
        assert_eq!(
            client("new").now.borrow().authorization.as_ref().unwrap(),
            "Bearer new"
        );
    }

    #[test]
    fn a_plugin_that_returns_the_same_token_until_it_expires_is_asked_again_right_then() {
        for (minutes, takes) in [(5, 1), (15, 2), (60, 3), (60, 5)] {
            let (expires, takes) = (Duration::from_secs(minutes * 60), Duration::from_secs(takes));
            let mut now = takes;
            while now < expires {
                now += replace_after(expires.saturating_sub(now)).max(PAUSE);
                if now < expires {
                    now += takes;
                }
            }
            assert_eq!(
                now, expires,
                "valid for {expires:?}, and each run takes {takes:?}"
            );
        }
    }

    /// `make test-oldest` runs this with `preserve_order`.
    #[test]
    fn each_reading_of_a_user_has_the_same_key() {
        let settings: HashMap<_, _> = ('a'..='z').map(|name| (name, "")).collect();
        let user = serde_json::json!({"auth-provider": {"name": "oidc", "config": settings}});
        let read = || key(&serde_json::from_value(user.clone()).unwrap());
        assert_eq!(read(), read());
    }
}
