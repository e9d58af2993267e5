//! `--probe`: checks the health of the command over HTTP.
//!
//! Like the kubelet's probes, it uses no proxy, opens a new connection each time, and accepts any certificate, because a server's
//! certificate seldom names `localhost`. No message repeats the URL, which may have a password.

use std::{sync::Arc, time::Duration};

use http::{
    HeaderValue, Request, StatusCode, Uri,
    header::{AUTHORIZATION, USER_AGENT},
};
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::{
        legacy::{Client, connect::HttpConnector},
        proxy::matcher::Matcher,
    },
    rt::TokioExecutor,
};
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::time::{sleep, timeout};

use crate::{cluster::choose_tls_provider, lock::chain};

/// The longest interval between probes, so that a recovery of the command is noticed soon even with a long watchdog.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The interval between probes while `--label-leader` waits for the first success. The Service has no Pod in that time.
const STARTUP_PAUSE: Duration = Duration::from_millis(200);

/// Stop reading a response body after this many bytes.
const BODY_MAX: usize = 1 << 20;

pub(super) struct Probe {
    client: Client<HttpsConnector<HttpConnector>, String>,
    /// Without the user and the password.
    url: Uri,
    authorization: Option<HeaderValue>,
    watchdog: Duration,
    /// Whether to ask more often until the first good answer.
    is_eager: bool,
}

impl Probe {
    /// # Errors
    /// `url` is not an HTTP URL.
    pub(super) fn new(url: &str, watchdog: Duration) -> Result<Self, String> {
        let (url, authorization) = parse(url.trim()).ok_or(
            "--probe (LEASEWARDEN_PROBE) must be a URL that begins with http:// or https://, such as http://localhost:8080/healthz",
        )?;
        choose_tls_provider();
        let provider = CryptoProvider::get_default().ok_or("there is no provider for TLS")?;
        let verifier = AnyCertificate(provider.signature_verification_algorithms);
        let tls = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| format!("cannot set up TLS for --probe: {error}"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        let client = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build(connector.enable_http1().build());
        Ok(Self {
            client,
            url,
            authorization,
            watchdog,
            is_eager: false,
        })
    }

    pub(super) fn eager(self, is_eager: bool) -> Self {
        Self { is_eager, ..self }
    }

    /// Probes forever, and reports each result. It sends one request at a time, so that requests do not pile up in a slow server.
    pub(super) async fn repeat(&self, report: impl Fn(Result<(), String>)) {
        let mut pause = if self.is_eager { STARTUP_PAUSE } else { PAUSE_MAX };
        loop {
            let answer = self.ask().await;
            if answer.is_ok() {
                pause = PAUSE_MAX;
            }
            report(answer);
            sleep(pause.min(self.watchdog / 10)).await;
        }
    }

    async fn ask(&self) -> Result<(), String> {
        let mut request = Request::get(&self.url).header(USER_AGENT, "leasewarden-probe");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(String::new()).map_err(|error| chain(&error))?;
        // Time out after half of the watchdog, so that a request that hangs leaves time for another.
        let request_timeout = self.watchdog / 2;
        let status = timeout(request_timeout, self.send(request)).await;
        match status.map_err(|_| format!("no answer within {request_timeout:?}"))?? {
            status if status.is_success() => Ok(()),
            // A redirect is a failure: it may lead to a login page, which answers even if the command is unhealthy.
            status if status.is_redirection() => Err(format!(
                "{status}. Redirects are not followed, so give the final URL"
            )),
            status => Err(status.to_string()),
        }
    }

    /// Reads the body too, because a server may hang after its headers, and logs an error if we close while it writes.
    async fn send(&self, request: Request<String>) -> Result<StatusCode, String> {
        let mut reply = self
            .client
            .request(request)
            .await
            .map_err(|error| chain(&error))?;
        let mut length = 0;
        while length < BODY_MAX
            && let Some(frame) = reply.body_mut().frame().await
        {
            let frame = frame.map_err(|error| chain(&error))?;
            length += frame.into_data().map_or(0, |data| data.len());
        }
        Ok(reply.status())
    }
}

/// Accepts any server certificate. kube has such a verifier too, but it would log a warning for each probe.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Splits a URL into one without credentials, and the header for them.
fn parse(text: &str) -> Option<(Uri, Option<HeaderValue>)> {
    let given: Uri = text.parse().ok()?;
    let address = given.authority()?.as_str().rsplit('@').next()?;
    let host = given.host().filter(|host| !host.is_empty())?;
    // Refuse an invalid port, which `Uri` would treat as the default port.
    if address != host && given.port_u16().is_none_or(|port| port == 0) {
        return None;
    }
    let url = Uri::builder()
        .scheme(
            given
                .scheme_str()
                .filter(|scheme| ["http", "https"].contains(scheme))?,
        )
        .authority(address)
        .path_and_query(given.path_and_query()?.clone())
        .build()
        .ok()?;
    // Use hyper's parser for proxy URLs, because it is the only one that decodes credentials.
    #[allow(deprecated, reason = "hyper-util has `build_lossy` only since 0.1.23")]
    let credentials = Matcher::builder().all(text).build().intercept(&url)?;
    let authorization = credentials.basic_auth().cloned();
    Some((url, authorization))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_move_from_the_url_to_a_header() {
        for (text, url, header) in [
            ("http://localhost", "http://localhost/", None),
            ("HTTPS://[::1]:8443/a?b=c@d", "https://[::1]:8443/a?b=c@d", None),
            (
                "http://me:a%40b@localhost:80/",
                "http://localhost:80/",
                Some("Basic bWU6YUBi"),
            ),
        ] {
            let (parsed, authorization) = parse(text).unwrap();
            assert_eq!(parsed.to_string(), url);
            assert_eq!(
                authorization.as_ref().map(|value| value.to_str().unwrap()),
                header
            );
        }
    }

    #[test]
    fn only_a_whole_http_url_is_accepted() {
        for text in [
            "",
            "/healthz",
            "localhost:8080",
            "localhost:8080/healthz",
            "tcp://localhost:8080",
            "http://:8080/",
            "http://localhost:/",
            "http://localhost:80800/",
            "http://localhost:$(PORT)/",
            "http://local host/",
        ] {
            assert!(parse(text).is_none(), "{text}");
        }
    }
}
