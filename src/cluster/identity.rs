//! How a client proves who it is: with a token, or with a certificate.

use data_encoding::BASE64;
use http::HeaderValue;
use kube::config::AuthInfo;
use rustls::{
    InconsistentKeys,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};
use secrecy::ExposeSecret;

/// The `User-Agent`. Administrators find our requests by it in the audit log.
pub(super) const PRODUCT: HeaderValue =
    HeaderValue::from_static(concat!("leasewarden/", env!("CARGO_PKG_VERSION")));

#[derive(Clone, Default)]
pub(super) struct Credentials {
    pub(super) authorization: Option<HeaderValue>,
    /// A certificate and its key, in PEM.
    pub(super) certificate: Option<(String, String)>,
}

impl Credentials {
    pub(super) fn new(token: Option<&str>, certificate: Option<(String, String)>) -> Result<Self, String> {
        let header = |token: &str| HeaderValue::try_from(format!("Bearer {}", token.trim()));
        let authorization = token.map(header).transpose();
        let mut authorization =
            authorization.map_err(|_| "the token for the API server has invalid characters".to_owned())?;
        if let Some(header) = &mut authorization {
            header.set_sensitive(true);
        }
        Ok(Self {
            authorization,
            certificate,
        })
    }

    /// The client certificate of these credentials, or else that of the user.
    ///
    /// We load it ourselves, because kube refuses X.509 version 1. `openssl x509 -req` writes that version, and the API server accepts it.
    pub(super) fn certified_key(
        &self,
        user: &AuthInfo,
        provider: &CryptoProvider,
    ) -> Result<Option<CertifiedKey>, String> {
        let (chain, key) = if let Some((chain, key)) = self.certificate.clone() {
            (chain.into_bytes(), key.into_bytes())
        } else if let Some(chain) = data_or_file(
            user.client_certificate_data.as_deref(),
            user.client_certificate.as_deref(),
        )? {
            let data = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
            let key = data_or_file(data, user.client_key.as_deref())?;
            (chain, key.ok_or("the kubeconfig has no client-key for it")?)
        } else {
            return Ok(None);
        };
        let key = PrivateKeyDer::from_pem_slice(&key)
            .map_err(|_| "its key is not an unencrypted private key in PEM")?;
        let key = provider.key_provider.load_private_key(key);
        let certified = CertifiedKey::new(certificates(&chain)?, key.map_err(|error| error.to_string())?);
        if certified.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err("the key belongs to another certificate".to_owned());
        }
        Ok(Some(certified))
    }
}

pub(super) fn data_or_file(data: Option<&str>, file: Option<&str>) -> Result<Option<Vec<u8>>, String> {
    let decode = |data: &str| {
        BASE64
            .decode(data.as_bytes())
            .map_err(|error| format!("invalid base64: {error}"))
    };
    let read = |file| std::fs::read(file).map_err(|error| format!("{file}: {error}"));
    data.map(decode).or_else(|| file.map(read)).transpose()
}

pub(super) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or("it is not a certificate in PEM")
}
