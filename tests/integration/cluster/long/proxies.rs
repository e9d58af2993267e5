//! Proxies of the environment and of the kubeconfig.

use serde_json::json;

use crate::cluster::{Access, proxy::Proxy};

/// The API server under an address for which programs use a proxy. They never do for 127.0.0.1.
pub(super) fn remote(access: &Access) -> (String, serde_json::Value) {
    let server: http::Uri = access.admin["cluster"]["server"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let host = server.host().unwrap();
    let remote = if host == "127.0.0.1" { "0.0.0.0" } else { host };
    let port = server.port_u16().unwrap_or(443);
    let changes = json!({"cluster": {"server": format!("https://{remote}:{port}"), "tls-server-name": host}});
    (remote.to_owned(), changes)
}

#[tokio::test]
async fn the_environment_chooses_the_proxy_unless_no_proxy_lists_the_api_server() {
    let access = Access::new("proxy-environment").await;
    let proxy = Proxy::start(None).await;
    let (host, remote) = remote(&access);
    let url = format!("http://{}", proxy.address());
    let bare = proxy.address().to_string();
    let domain = format!("example.com,{host}");
    for (environment, through) in [
        (&[("HTTPS_PROXY", &*url)][..], true),
        (&[("https_proxy", &url)], true),
        (&[("HTTPS_PROXY", &bare)], true),
        (&[("HTTPS_PROXY", &url), ("NO_PROXY", "127.0.0.1")], true),
        (&[("HTTPS_PROXY", &url), ("NO_PROXY", &domain)], false),
        (&[("HTTPS_PROXY", &url), ("no_proxy", "*")], false),
        // These are for others.
        (&[("HTTP_PROXY", &url)], false),
        (&[("ALL_PROXY", &url)], false),
    ] {
        access
            .works("a remote address", remote.clone(), environment)
            .await;
        let tunnels = proxy.tunnels();
        assert_eq!(tunnels >= 2, through, "{environment:?}: {tunnels}");
        assert_eq!(tunnels == 0, !through, "{environment:?}: {tunnels}");
    }
    if host == "0.0.0.0" {
        access
            .works("this machine", json!({}), &[("HTTPS_PROXY", &url)])
            .await;
        assert_eq!(proxy.tunnels(), 0);
    }
}

#[tokio::test]
async fn a_proxy_of_the_kubeconfig_is_always_used() {
    let access = Access::new("proxy-url").await;
    let (open, closed) = (Proxy::start(None).await, Proxy::start(Some("p@ss")).await);
    let nowhere = [("HTTPS_PROXY", "http://127.0.0.1:1"), ("NO_PROXY", "*")];
    for (proxy, url) in [
        (&open, format!("http://{}", open.address())),
        (&open, format!("socks5://{}", open.address())),
        (&closed, format!("http://me:p%40ss@{}", closed.address())),
    ] {
        let changes = json!({"cluster": {"proxy-url": url}});
        access.works(&url, changes, &nowhere).await;
        assert!(proxy.tunnels() >= 2, "{url}");
    }
    let wrong = format!("http://me:wrong@{}", closed.address());
    for (url, advice) in [
        (&*wrong, "proxy authorization required"),
        (
            "ftp://127.0.0.1:1",
            "it must begin with http://, https:// or socks5://",
        ),
    ] {
        let changes = json!({"cluster": {"proxy-url": url}});
        access.fails(url, changes, &[], advice).await;
    }
}
