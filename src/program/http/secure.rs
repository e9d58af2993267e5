//! The operator's `--metrics-secure`: TLS, and a check that the client's token has the permission `get` for the path. The API server
//! decides that, so the usual roles for Prometheus work.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use axum_server::{
    Server,
    tls_rustls::{RustlsAcceptor, RustlsConfig},
};
use k8s_openapi::api::{
    authentication::v1::TokenReview,
    authorization::v1::{NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
};
use kube::{Api, Client, api::PostParams};
use tokio::net::TcpListener;

use super::server::run;
use crate::{cluster::choose_tls_provider, lock::chain, program::targets};

/// How often to read the certificate again. Tools such as cert-manager renew it long before it expires.
const RELOAD: Duration = Duration::from_secs(60);

/// Serves these routes over TLS, to clients whose token the API server accepts. The certificate is in `cert_dir`, or is self-signed.
///
/// # Errors
/// The certificate cannot be used.
pub(crate) async fn serve_securely(
    listener: TcpListener,
    routes: Router,
    cert_dir: Option<PathBuf>,
    client: Client,
) -> anyhow::Result<impl Future<Output = ()> + Send> {
    let config = load(cert_dir.as_deref()).await?;
    let server = Server::<SocketAddr>::from_listener(listener).acceptor(RustlsAcceptor::new(config.clone()));
    let routes = routes.route_layer(from_fn_with_state(client, check));
    Ok(async move {
        tokio::join!(run(server, routes), reload(config, cert_dir));
    })
}

fn files(folder: &Path) -> (PathBuf, PathBuf) {
    (folder.join("tls.crt"), folder.join("tls.key"))
}

/// Reads the certificate, or makes a self-signed one.
async fn load(folder: Option<&Path>) -> anyhow::Result<RustlsConfig> {
    choose_tls_provider();
    if let Some(folder) = folder {
        let (certificate, key) = files(folder);
        let config = RustlsConfig::from_pem_file(certificate, key).await;
        return config.with_context(|| format!("cannot use tls.crt and tls.key in {}", folder.display()));
    }
    let made =
        rcgen::generate_simple_self_signed(["localhost".to_owned(), "leasewarden-operator".to_owned()])?;
    let (certificate, key) = (made.cert.der().to_vec(), made.signing_key.serialize_der());
    Ok(RustlsConfig::from_der(vec![certificate], key).await?)
}

/// Reads the certificate again from time to time, until dropped.
async fn reload(config: RustlsConfig, folder: Option<PathBuf>) {
    let Some(folder) = folder else { return };
    loop {
        tokio::time::sleep(RELOAD).await;
        let (certificate, key) = files(&folder);
        if let Err(error) = config.reload_from_pem_file(certificate, key).await {
            tracing::warn!(target: targets::HTTP_TLS, folder = %folder.display(), %error, "cannot use the new certificate. Still using the old one");
        }
    }
}

async fn check(State(client): State<Client>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let Some(token) = bearer_token(request.headers()) else {
        return (StatusCode::UNAUTHORIZED, "send a bearer token\n").into_response();
    };
    match review(client, token, path).await {
        Ok(Some(true)) => next.run(request).await,
        Ok(Some(false)) => {
            let text = format!("missing permission: get on the nonResourceURL {path}\n");
            (StatusCode::FORBIDDEN, text).into_response()
        }
        Ok(None) => {
            let text = "the API server does not accept this token\n";
            (StatusCode::UNAUTHORIZED, text).into_response()
        }
        Err(error) => {
            // Log the error, but keep it out of the reply, because the client may be anybody.
            let error = chain(&error);
            tracing::warn!(target: targets::HTTP_AUTH, error, "cannot ask the API server who may read the metrics");
            (StatusCode::INTERNAL_SERVER_ERROR, "cannot check the token\n").into_response()
        }
    }
}

pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("Bearer ")
}

/// Whether the token's user may get `path`. `None` if the API server does not accept the token.
async fn review(client: Client, token: &str, path: &str) -> kube::Result<Option<bool>> {
    let params = PostParams::default();
    let mut who = TokenReview::default();
    who.spec.token = Some(token.to_owned());
    let status = Api::all(client.clone()).create(&params, &who).await?.status;
    let status = status.filter(|status| status.authenticated == Some(true));
    let Some(user) = status.and_then(|status| status.user) else {
        return Ok(None);
    };
    let access = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: user.username,
            uid: user.uid,
            groups: user.groups,
            extra: user.extra,
            non_resource_attributes: Some(NonResourceAttributes {
                path: Some(path.to_owned()),
                verb: Some("get".to_owned()),
            }),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    };
    let status = Api::all(client).create(&params, &access).await?.status;
    Ok(Some(status.is_some_and(|status| status.allowed)))
}
