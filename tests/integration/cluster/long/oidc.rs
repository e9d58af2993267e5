//! The auth provider `oidc`. Our provider hands out the token of a service account, so the API server needs no settings for it.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use axum::{
    Router,
    http::StatusCode,
    routing::{get, post},
};
use axum_server::{
    Server,
    tls_rustls::{RustlsAcceptor, RustlsConfig},
};
use leasewarden_harness::{Process, built};
use serde_json::json;

use crate::cluster::{Access, credentials::only};

/// Its claims are `{"exp":1}`.
const EXPIRED: &str = "e30.eyJleHAiOjF9.c2ln";

/// Starts a provider that accepts each refresh token once, as Dex does. Returns its URL and the number of refreshes.
async fn provider(access: &Access, id_token: String) -> (String, Arc<AtomicUsize>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let discovery = json!({"token_endpoint": format!("{url}/token")}).to_string();
    let refreshes = Arc::<AtomicUsize>::default();
    let count = Arc::clone(&refreshes);
    let token = move |form: String| async move {
        let wanted = format!("refresh_token=r%2B{}", count.load(SeqCst));
        let (status, reply) = if form.contains(&wanted) && form.contains("client_id=cli") {
            let next = format!("r+{}", count.fetch_add(1, SeqCst) + 1);
            (
                StatusCode::OK,
                json!({"access_token": "unused", "id_token": id_token, "refresh_token": next}),
            )
        } else {
            (StatusCode::BAD_REQUEST, json!({"error": "invalid_grant"}))
        };
        (status, [("content-type", "application/json")], reply.to_string())
    };
    let routes = Router::new()
        .route(
            "/.well-known/openid-configuration",
            get(move || async move { discovery }),
        )
        .route("/token", post(token));
    let tls = RustlsConfig::from_pem_file(access.pki("apiserver.crt"), access.pki("apiserver.key")).await;
    let server = Server::<SocketAddr>::from_listener(listener).acceptor(RustlsAcceptor::new(tls.unwrap()));
    tokio::spawn(server.serve(routes.into_make_service()));
    (url, refreshes)
}

#[tokio::test]
async fn an_expired_token_is_refreshed_and_kubectl_stays_logged_in() {
    let access = Access::new("oidc").await;
    let token = access.token("worker").await;
    let (url, refreshes) = provider(&access, token.clone()).await;
    let user = only(&json!({"auth-provider": {"name": "oidc", "config": {
        "idp-issuer-url": url, "idp-certificate-authority": access.pki("ca.crt"), "client-id": "cli",
        "id-token": EXPIRED, "refresh-token": "r+0",
    }}}));
    let text = format!("\u{feff}{}", access.kubeconfig(&user));
    let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = access.write(".kube/config", bytes);
    let permissions = file.metadata().unwrap().permissions();
    // First in JSON as UTF-16, and then in the YAML that kubectl has written.
    for round in [0, 2] {
        let expire = || {
            let text = std::fs::read_to_string(&file).unwrap();
            std::fs::write(&file, text.replace(&token, EXPIRED)).unwrap();
        };
        // Of several processes, only one spends the refresh token.
        let ours = [(); 3].map(|()| Process::start(access.command(&built("leasewarden"), &[]).arg("status")));
        for mut process in ours {
            process.output().await.success();
        }
        assert_eq!(file.metadata().unwrap().permissions(), permissions);
        assert_eq!(refreshes.load(SeqCst), round + 1);
        expire();
        access.works_with("with the saved refresh token", &[]).await;
        assert_eq!(refreshes.load(SeqCst), round + 2);
        expire();
    }
    access
        .fails(
            "a used refresh token",
            user,
            &[],
            "400 Bad Request (invalid_grant)",
        )
        .await;
}
