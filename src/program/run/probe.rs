//! `--probe`: checks the health of the command over HTTP.
//!
//! Like the kubelet's probes, it uses no proxy, opens a new connection each time, and accepts any certificate, because a server's
//! certificate seldom names `localhost`. No message repeats the URL, which may have a password.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use reqwest::{Client, StatusCode, Url, redirect::Policy};
use tokio::time::{sleep, timeout};

use crate::{cluster::choose_tls_provider, lock::chain};

/// The longest interval between probes, so that a recovery of the command is noticed soon even with a long watchdog.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The interval between probes while `--label-leader` waits for the first success. The Service has no Pod in that time.
const STARTUP_PAUSE: Duration = Duration::from_millis(200);

/// Stop reading a response body after this many bytes.
const BODY_MAX: usize = 1 << 20;

pub(super) struct Probe {
    client: Client,
    url: Url,
    watchdog: Duration,
    /// Whether to ask more often until the first good answer.
    is_eager: bool,
}

impl Probe {
    pub(super) fn new(url: &str, watchdog: Duration, is_eager: bool) -> anyhow::Result<Self> {
        let url = parse(url.trim()).context(
            "--probe (LEASEWARDEN_PROBE) must be a URL that begins with http:// or https://, such as http://localhost:8080/healthz",
        )?;
        choose_tls_provider();
        let client = Client::builder()
            .user_agent("leasewarden-probe")
            .no_proxy()
            .pool_max_idle_per_host(0)
            .tls_danger_accept_invalid_certs(true)
            .redirect(Policy::none())
            .build()?;
        Ok(Self {
            client,
            url,
            watchdog,
            is_eager,
        })
    }

    /// Probes forever, and reports each result. It sends one request at a time, so that requests do not pile up in a slow server.
    pub(super) async fn repeat(&self, report: impl Fn(Result<(), String>)) {
        let mut pause = if self.is_eager { STARTUP_PAUSE } else { PAUSE_MAX };
        loop {
            let answer = self.ask().await.map_err(|error| chain(&*error));
            if answer.is_ok() {
                pause = PAUSE_MAX;
            }
            report(answer);
            sleep(pause.min(self.watchdog / 10)).await;
        }
    }

    async fn ask(&self) -> anyhow::Result<()> {
        // Time out after half of the watchdog, so that a request that hangs leaves time for another.
        let request_timeout = self.watchdog / 2;
        let Ok(answer) = timeout(request_timeout, self.send()).await else {
            bail!("no answer within {request_timeout:?}");
        };
        let status = answer.map_err(reqwest::Error::without_url)?;
        // A redirect is a failure: it may lead to a login page, which answers even if the command is unhealthy.
        ensure!(
            !status.is_redirection(),
            "{status}. Redirects are not followed, so give the final URL"
        );
        ensure!(status.is_success(), status);
        Ok(())
    }

    /// Reads the body too, because a server may hang after its headers, and logs an error if we close while it writes.
    async fn send(&self) -> reqwest::Result<StatusCode> {
        let mut reply = self.client.get(self.url.clone()).send().await?;
        let mut length = 0;
        while length < BODY_MAX
            && let Some(chunk) = reply.chunk().await?
        {
            length += chunk.len();
        }
        Ok(reply.status())
    }
}

fn parse(text: &str) -> Option<Url> {
    // `Url` would accept a host or a port that an unset variable has left empty, and the probe would then ask another server.
    let address = text.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let is_whole = !address.is_empty() && !address.ends_with(':');
    // It would also accept `${POD_IP}` as a host, and the watchdog would then kill a healthy command.
    text.parse::<http::Uri>().ok()?;
    let url = Url::parse(text).ok()?;
    (is_whole && ["http", "https"].contains(&url.scheme()) && url.port() != Some(0)).then_some(url)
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
                "http://localhost/",
                Some("Basic bWU6YUBi"),
            ),
        ] {
            let probe = Probe::new(text, PAUSE_MAX, false).unwrap();
            let request = probe.client.get(probe.url).build().unwrap();
            assert_eq!(request.url().as_str(), url);
            let authorization = request.headers().get("authorization");
            assert_eq!(authorization.map(|value| value.to_str().unwrap()), header);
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
            "http:///healthz",
            "http://localhost:0/",
            "http://${POD_IP}:8080/",
            "http://localhost:/",
            "http://localhost:80800/",
            "http://localhost:$(PORT)/",
            "http://local host/",
        ] {
            assert!(parse(text).is_none(), "{text}");
        }
    }
}
