//! Connects to the API server, through a proxy if there is one.

use std::{env, net::IpAddr, sync::Arc, time::Duration};

use http::{Uri, uri::Authority};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::{
    client::{
        legacy::connect::proxy::{SocksV5, Tunnel},
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use kube::{Config, client::ConfigExt};
use rustls::{ClientConfig, sign::SingleCertAndKey};
use tokio::net::TcpStream;
use tower::{BoxError, ServiceExt, timeout::Timeout, util::BoxCloneSyncService};

use super::{
    buffered::{Buffered, buffered},
    error::causes,
    identity::Credentials,
    tcp,
};
use crate::support::certificate;

/// Makes a connection that is ready for requests.
pub(super) type Connector = BoxCloneSyncService<Uri, TokioIo<Box<dyn Buffered>>, BoxError>;
/// Makes a connection to the API server, on which TLS may follow.
type Route = BoxCloneSyncService<Uri, Socket, BoxError>;
/// The connection to a proxy may have TLS itself.
type Socket = MaybeHttpsStream<TokioIo<TcpStream>>;

pub(super) fn connector(config: &Config, credentials: &Credentials) -> Result<Connector, String> {
    let mut config = config.clone();
    let user = std::mem::take(&mut config.auth_info);
    let is_unverified = config.accept_invalid_certs || config.cluster_url.scheme_str() == Some("http");
    if is_unverified && config.root_cert.is_none() {
        // Set an empty list of CAs. Otherwise kube loads the system's CAs, and fails if there are none.
        config.root_cert = Some(Vec::new());
    }
    let needs_system = config.root_cert.is_none();
    choose_tls_provider();
    let mut tls = config.rustls_client_config().map_err(|error| {
        let advice = if needs_system {
            ". The kubeconfig names no CA, so this machine needs CA certificates: install the package ca-certificates"
        } else {
            ""
        };
        format!("cannot set up TLS for the API server: {}{advice}", causes(&error))
    })?;
    let key = credentials.certified_key(&user, tls.crypto_provider());
    if let Some(key) = key.map_err(|problem| format!("cannot use the client certificate: {problem}"))? {
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
    }
    let route = route(&config, tls.clone())?;
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = &config.tls_server_name {
        let resolved = name.clone().try_into();
        let name = resolved.map_err(|error| format!("cannot use tls-server-name {name:?}: {error}"))?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    let https = builder
        .enable_http1()
        .enable_http2()
        .wrap_connector(route)
        .map_response(|stream| TokioIo::<Box<dyn Buffered>>::new(Box::new(buffered(TokioIo::new(stream)))))
        .map_err(explain_distrust);
    let limit = config.connect_timeout.unwrap_or(Duration::MAX);
    Ok(BoxCloneSyncService::new(Timeout::new(https, limit)))
}

/// Adds advice to certificate errors, for which rustls gives only a name. Unlike kubectl, it does not accept a server's certificate as CA.
fn explain_distrust(error: BoxError) -> BoxError {
    let text = causes(&*error);
    certificate::advice(&text, "the kubeconfig").map_or(error, |advice| format!("{text}. {advice}").into())
}

/// Installs a default TLS provider if none is set. Without one, rustls panics if another dependency enables a second provider.
#[allow(
    deprecated,
    reason = "rustls 0.23.48 deprecates ring, but the user's features have chosen it"
)]
pub(crate) fn choose_tls_provider() {
    #[cfg(feature = "aws-lc-rs")]
    use rustls::crypto::aws_lc_rs as provider;
    #[cfg(all(feature = "ring", not(feature = "aws-lc-rs")))]
    use rustls::crypto::ring as provider;
    #[cfg(any(feature = "ring", feature = "aws-lc-rs"))]
    if rustls::crypto::CryptoProvider::get_default().is_none() {
        let _ = provider::default_provider().install_default();
    }
}

fn route(config: &Config, tls: ClientConfig) -> Result<Route, String> {
    let tcp = tcp::connector();
    let plain = tcp.clone().map_response(Socket::Http as fn(_) -> _);
    let Some(proxy) = proxy(config)? else {
        return Ok(BoxCloneSyncService::new(plain));
    };
    let address = proxy.uri().clone();
    if scheme(&proxy).starts_with("socks5") {
        let mut socks = SocksV5::new(address, plain);
        if let Some((user, password)) = proxy.raw_auth() {
            socks = socks.with_auth(user.to_owned(), password.to_owned());
        }
        return Ok(BoxCloneSyncService::new(socks.map_err(BoxError::from)));
    }
    let to_proxy = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    let mut tunnel = Tunnel::new(address, to_proxy.enable_http1().wrap_connector(tcp));
    if let Some(password) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(password.clone());
    }
    Ok(BoxCloneSyncService::new(tunnel.map_err(BoxError::from)))
}

/// The proxy for the API server, by the rules of kubectl: `proxy-url` of the kubeconfig is always used. `$HTTPS_PROXY` is not used for
/// localhost, or for hosts that `$NO_PROXY` lists.
fn proxy(config: &Config) -> Result<Option<Intercept>, String> {
    let server = &config.cluster_url;
    let is_https = server.scheme_str() == Some("https");
    let name = if is_https { "HTTPS_PROXY" } else { "HTTP_PROXY" };
    // Ignore a `proxy_url` that kube has copied from `$HTTPS_PROXY`, because with our features kube does not apply `$NO_PROXY` to it.
    let is_variable = |url: &&Uri| {
        variable("HTTPS_PROXY")
            .parse::<Uri>()
            .is_ok_and(|variable| variable == **url)
    };
    let (url, from) = match config.proxy_url.as_ref().filter(|url| !is_variable(url)) {
        Some(url) => (url.to_string(), "the proxy-url of the kubeconfig"),
        None if variable(name).is_empty() || is_direct(server, &variable("NO_PROXY")) => return Ok(None),
        None => (variable(name), name),
    };
    #[allow(deprecated, reason = "hyper-util has `build_lossy` only since 0.1.23")]
    let proxy = Matcher::builder().all(url).build().intercept(server);
    match proxy.filter(|proxy| scheme(proxy) != "socks4" && scheme(proxy) != "socks4a") {
        // Do not quote the URL, because it may contain a password.
        None => Err(format!(
            "cannot use {from}: it must begin with http://, https:// or socks5://"
        )),
        proxy => Ok(proxy),
    }
}

fn is_direct(server: &Uri, no_proxy: &str) -> bool {
    let (host, port) = tcp::host_and_port(server);
    let is_here = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    // The matcher knows neither ports nor `*.example.com`, and does not apply `*` to IP addresses.
    let plain = |entry: &str| {
        let entry = entry.trim().replace("*.", ".");
        match entry.parse::<Authority>() {
            Ok(entry) if entry.port_u16() == Some(port) => entry.host().replace(['[', ']'], ""),
            _ => entry,
        }
    };
    let listed: Vec<_> = no_proxy.split(',').map(plain).collect();
    let all = listed.iter().any(|entry| entry == "*");
    #[allow(deprecated, reason = "hyper-util has `build_lossy` only since 0.1.23")]
    let matcher = Matcher::builder()
        .all("http://proxy")
        .no(listed.join(","))
        .build();
    is_here || all || matcher.intercept(server).is_none()
}

fn variable(name: &str) -> String {
    let value = env::var(name).ok().filter(|value| !value.is_empty());
    value
        .or_else(|| env::var(name.to_lowercase()).ok())
        .unwrap_or_default()
}

fn scheme(proxy: &Intercept) -> &str {
    proxy.uri().scheme_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_proxy_may_have_ports_and_wildcards() {
        for (server, no_proxy, is_direct) in [
            ("https://api.example.com", "example.com:443", true),
            ("https://api.example.com", "example.com:6443", false),
            ("https://api.example.com", "other, *.example.com", true),
            ("https://[2001:db8::1]:6443", "[2001:db8::1]:6443", true),
            ("https://192.0.2.1", "192.0.2.0/24", true),
        ] {
            assert_eq!(
                super::is_direct(&server.parse().unwrap(), no_proxy),
                is_direct,
                "{no_proxy}"
            );
        }
    }
}
