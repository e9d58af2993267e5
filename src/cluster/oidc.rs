//! The `auth-provider` named `oidc`: refreshes the ID token before it expires.
//!
//! kube can do this too, but it ignores the provider's CA and the proxy, and does not save a new refresh token. Providers such as Dex
//! accept each refresh token only once, so a single command would log the user out of kubectl.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Mutex,
    time::Duration,
};

use data_encoding::{BASE64, BASE64URL_NOPAD};
use http::{
    Request,
    header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT},
    request::Builder,
};
use http_body_util::BodyExt;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde_json::Value;
use tokio::{task::spawn_blocking, time::timeout};
use tower::BoxError;

use super::{
    error::causes,
    identity::{Credentials, PRODUCT, certificates, data_or_file},
    login::{Login, TOKENS, Tokens},
    route::connector,
};
use crate::support::{log::log, mutex::lock, telemetry::LEASE};

/// A setting that we add in memory: the path of the kubeconfig file that defines the user.
pub(super) const KUBECONFIG: &str = "leasewarden.dev/kubeconfig";
/// A setting that we add in memory: the name of the user in that file.
pub(super) const USER: &str = "leasewarden.dev/user";
/// How long the provider may take to answer. A refresh begins this long before the token expires.
const LIMIT: Duration = Duration::from_secs(20);

/// Maps a `Config`'s tokens to the latest ones. Its refresh token is spent, but the `Config` may be reused after its last client is gone.
static ROTATED: Mutex<BTreeMap<Tokens, Tokens>> = Mutex::new(BTreeMap::new());

pub(super) struct Oidc {
    /// The `config` of the auth provider, with the latest tokens.
    settings: HashMap<String, String>,
    /// The tokens that were last seen in the kubeconfig. They are older than ours if saving has failed.
    saved: Tokens,
    /// The tokens of the `Config`.
    first: Tokens,
}

impl Oidc {
    pub(super) fn new(settings: HashMap<String, String>) -> Self {
        let saved = TOKENS.map(|name| settings.get(name).cloned());
        let mut oidc = Self {
            settings,
            first: saved.clone(),
            saved,
        };
        if let Some(latest) = lock(&ROTATED).get(&oidc.first) {
            oidc.adopt(latest);
        }
        oidc
    }

    /// Returns the ID token, and how long to use it.
    pub(super) async fn credentials(&mut self) -> Result<(Credentials, Duration), String> {
        if self.get("refresh-token").is_some() && self.refresh_in().is_none() {
            self.refresh().await.map_err(|error| {
                format!(
                    "cannot refresh the OIDC token of the kubeconfig: {}. If kubectl fails too, log in again",
                    causes(&*error)
                )
            })?;
        }
        let token = self
            .get("id-token")
            .ok_or("the kubeconfig has no OIDC id-token. Log in again")?;
        let credentials = Credentials::new(Some(token), None)?;
        Ok((credentials, self.refresh_in().unwrap_or_default()))
    }

    fn get(&self, setting: &str) -> Option<&str> {
        self.settings.get(setting).map(String::as_str)
    }

    /// The time until the next refresh, or `None` if one is due.
    fn refresh_in(&self) -> Option<Duration> {
        let claims = self.get("id-token")?.split('.').nth(1)?.trim_end_matches('=');
        let claims: Value = serde_json::from_slice(&BASE64URL_NOPAD.decode(claims.as_bytes()).ok()?).ok()?;
        let expires = Duration::try_from_secs_f64(claims["exp"].as_f64()?).ok()?;
        expires.checked_sub(std::time::UNIX_EPOCH.elapsed().ok()? + LIMIT)
    }

    fn adopt(&mut self, tokens: &Tokens) {
        for (name, token) in TOKENS.into_iter().zip(tokens) {
            self.settings
                .extend(token.clone().map(|token| (name.to_owned(), token)));
        }
    }

    async fn refresh(&mut self) -> Result<(), BoxError> {
        let [file, user] = [KUBECONFIG, USER].map(|name| self.get(name).unwrap_or_default().to_owned());
        let login =
            spawn_blocking(move || Login::lock(&file, user).and_then(|login| Ok((login.tokens()?, login))))
                .await?;
        // Adopt the file's tokens if they have changed: another process has refreshed them, or the user has logged in again.
        if let Ok((tokens, _)) = &login
            && *tokens != self.saved
        {
            self.saved.clone_from(tokens);
            self.adopt(tokens);
            if self.refresh_in().is_some() {
                return Ok(());
            }
        }
        let reply = self.request_tokens().await?;
        let id = reply["id_token"]
            .as_str()
            .ok_or("the provider sent no id_token")?;
        let rotated = reply["refresh_token"]
            .as_str()
            .filter(|new| !new.is_empty() && Some(*new) != self.get("refresh-token"));
        let tokens = [Some(id.to_owned()), rotated.map(str::to_owned)];
        self.adopt(&tokens);
        if rotated.is_some() {
            lock(&ROTATED).insert(self.first.clone(), tokens.clone());
            match spawn_blocking(move || login?.1.save(tokens.clone()).map(|()| tokens)).await? {
                Ok(tokens) => self.saved = tokens,
                Err(error) => {
                    log!(warn, target: LEASE, %error, "cannot save the new OIDC refresh token in the kubeconfig");
                }
            }
        }
        Ok(())
    }

    async fn request_tokens(&self) -> Result<Value, BoxError> {
        let issuer = self.get("idp-issuer-url").ok_or("it has no idp-issuer-url")?;
        let discovery = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let discovery = self.send(Request::get(discovery), String::new()).await?;
        let endpoint = discovery["token_endpoint"]
            .as_str()
            .ok_or("the provider names no token_endpoint")?;
        let [token, id, secret] = ["refresh-token", "client-id", "client-secret"].map(|setting| {
            form_urlencoded::byte_serialize(self.get(setting).unwrap_or_default().as_bytes())
                .collect::<String>()
        });
        let post = || Request::post(endpoint).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let form = format!("grant_type=refresh_token&refresh_token={token}");
        // RFC 6749 has two places for the client's secret, and some providers accept only one of them.
        let basic = format!("Basic {}", BASE64.encode(format!("{id}:{secret}").as_bytes()));
        if let Ok(reply) = self.send(post().header(AUTHORIZATION, basic), form.clone()).await {
            return Ok(reply);
        }
        self.send(post(), format!("{form}&client_id={id}&client_secret={secret}"))
            .await
    }

    async fn send(&self, request: Builder, body: String) -> Result<Value, BoxError> {
        let request = request.header(USER_AGENT, PRODUCT).body(body)?;
        let mut config = kube::Config::new(request.uri().clone());
        if let Some(pem) = data_or_file(
            self.get("idp-certificate-authority-data"),
            self.get("idp-certificate-authority"),
        )? {
            config.root_cert = Some(certificates(&pem)?.iter().map(|der| der.to_vec()).collect());
        }
        // Use a blocking thread, because reading all CAs of the system must not delay a renewal.
        let connector = spawn_blocking(move || connector(&config, &Credentials::default())).await??;
        let client = Client::builder(TokioExecutor::new()).build(connector);
        let (head, body) = timeout(LIMIT, client.request(request)).await??.into_parts();
        let body = timeout(LIMIT, body.collect()).await??.to_bytes();
        let reply: Value = serde_json::from_slice(&body).unwrap_or_default();
        if head.status.is_success() {
            return Ok(reply);
        }
        let reason = reply["error"].as_str().unwrap_or("no reason given");
        Err(format!("the provider answered {} ({reason})", head.status).into())
    }
}
