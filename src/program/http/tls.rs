//! The certificate for the metrics.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use axum_server::tls_rustls::RustlsConfig;

use crate::{cluster::choose_tls_provider, program::targets};

/// How often to read the certificate again. Tools such as cert-manager renew it long before it expires.
const RELOAD: Duration = Duration::from_secs(60);

fn files(folder: &Path) -> (PathBuf, PathBuf) {
    (folder.join("tls.crt"), folder.join("tls.key"))
}

/// Reads the certificate, or makes a self-signed one.
pub(super) async fn load(folder: Option<&Path>) -> anyhow::Result<RustlsConfig> {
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
pub(super) async fn reload(config: RustlsConfig, folder: Option<PathBuf>) {
    let Some(folder) = folder else { return };
    loop {
        tokio::time::sleep(RELOAD).await;
        let (certificate, key) = files(&folder);
        if let Err(error) = config.reload_from_pem_file(certificate, key).await {
            tracing::warn!(target: targets::HTTP_TLS, folder = %folder.display(), %error, "cannot use the new certificate. Still using the old one");
        }
    }
}
