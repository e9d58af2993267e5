//! The probes and the metrics.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::*;

pub(super) const SERVES: [&str; 2] = [
    "--metrics-bind-address=127.0.0.1:0",
    "--health-probe-bind-address=127.0.0.1:0",
];

impl Program {
    /// The address at which it serves this page.
    pub(super) async fn address(&self, path: &str) -> SocketAddr {
        eventually(("it serves", path), || async {
            let serving = self.events().into_iter().find(|event| {
                event["message"] == "serving"
                    && event["pages"].as_str().is_some_and(|pages| pages.contains(path))
            })?;
            let address: SocketAddr = serving["address"].as_str()?.parse().ok()?;
            // Nobody can connect to "all addresses".
            let ip = if address.ip().is_unspecified() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                address.ip()
            };
            Some(SocketAddr::new(ip, address.port()))
        })
        .await
    }

    /// Requests a page, and returns the status code and the body.
    pub(super) async fn get(&self, path: &str) -> (u16, String) {
        self.get_at(path, path).await
    }

    /// The same from where something else is served.
    async fn get_at(&self, known: &str, path: &str) -> (u16, String) {
        get(self.address(known).await, path).await
    }

    /// The value of a series, given as it is written.
    pub(super) async fn metric(&self, series: &str) -> Option<f64> {
        let (code, page) = self.get("/metrics").await;
        assert_eq!(code, 200, "{page}");
        let line = page
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        line.map(|value| value.parse().unwrap())
    }
}

/// Requests a page, and returns the status code and the body.
async fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let reply = leasewarden_harness::http::get(&format!("http://{address}{path}")).await;
    (reply.status, reply.body)
}

#[tokio::test]
async fn metrics_show_leaders_and_no_streams_that_have_ended() {
    let mut stage = Stage::empty("metrics").await;
    stage.start(&SERVES);
    let a = stage.instance("a");
    a.acquire("orders", HOUR).await;
    stage.holder_is("orders", Some("a")).await;
    let namespace = stage.ns.name().to_owned();
    let labels = format!("namespace=\"{namespace}\",name=\"orders\",stream=\"orders\"");
    let operator = stage.operator();
    let series = |name: &str| format!("leasewarden_{name}{{{labels}}}");
    let held = series("stream_held");
    eventually("it is held", async || operator.metric(&held).await == Some(1.0)).await;
    let info = format!("leasewarden_stream_holder_info{{{labels},holder=\"a\"}}");
    assert_eq!(operator.metric(&info).await, Some(1.0));
    assert_eq!(
        operator.metric(&series("stream_transitions_total")).await,
        Some(1.0)
    );
    assert!(
        operator
            .metric(&series("stream_expiration_timestamp_seconds"))
            .await
            > Some(1.7e9)
    );
    for (metric, least) in [
        ("operator_leader", 1.0),
        ("status_writes_total{reason=\"change\"}", 1.0),
        (
            "api_requests_total{verb=\"watch\",resource=\"leases.coordination.k8s.io\",code=\"200\"}",
            1.0,
        ),
        (
            "api_requests_total{verb=\"update\",resource=\"changestreamleaders/status.leasewarden.dev\",code=\"200\"}",
            1.0,
        ),
        ("reconcile_duration_seconds_count", 1.0),
        ("reconcile_errors_total", 0.0),
    ] {
        // The operator counts a write when it gets the reply, which can be after others see the status.
        eventually(metric, async || {
            let value = operator.metric(&format!("leasewarden_{metric}")).await;
            (value >= Some(least)).then_some(()).ok_or(value)
        })
        .await;
    }

    // Nobody waits for the lock, so nobody needs an alert.
    a.release("orders").await;
    stage.holder_is("orders", None).await;
    let operator = stage.operator();
    eventually("nothing is left", || async {
        let (_, page) = operator.get("/metrics").await;
        (!page.contains("stream=\"orders\"")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_stream_that_should_have_a_leader_and_has_none_shows_in_the_metrics() {
    let mut stage = Stage::empty("no-leader").await;
    stage.start(&SERVES);
    let a = stage.instance("a");
    // Somebody wrote an object for it, and its leader released it.
    stage.write_object("wanted", spec("wanted")).await;
    a.acquire("wanted", HOUR).await;
    stage.holder_is("wanted", Some("a")).await;
    a.release("wanted").await;
    // Its leader has crashed.
    a.acquire("crashed", Duration::from_secs(2)).await;
    let namespace = stage.ns.name().to_owned();
    let operator = stage.operator();
    for name in ["wanted", "crashed"] {
        let held =
            format!("leasewarden_stream_held{{namespace=\"{namespace}\",name=\"{name}\",stream=\"{name}\"}}");
        eventually(&held, async || operator.metric(&held).await == Some(0.0)).await;
    }
}

#[tokio::test]
async fn by_default_it_serves_on_ipv4_and_ipv6() {
    let mut stage = Stage::empty("dual-stack").await;
    stage.start(&["--health-probe-bind-address=:0"]);
    let operator = stage.operator();
    let port = operator.address("/healthz").await.port();
    assert_eq!(get((Ipv4Addr::LOCALHOST, port).into(), "/healthz").await.0, 200);
    // Some build machines have no IPv6.
    if std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
        assert_eq!(get((Ipv6Addr::LOCALHOST, port).into(), "/healthz").await.0, 200);
    }
}

/// Lets the stream `orders` fail, and pauses the stream `returns`, each with a text that only its namespace may read.
pub(super) async fn fail_and_pause(locks: LeaseLockService) {
    let elector = leasewarden::LeaderElector::new(locks).ttl(Ttl::new(HOUR).unwrap());
    let elector = elector.name("kim").unwrap();
    let leadership = elector.lead("orders").await.unwrap();
    leadership.fail("cannot pay alice@example.com");
    leadership.release().await;
    elector.lead("returns").await.unwrap().release().await;
    elector
        .pause("returns", "fraud by alice", None, LIMIT)
        .await
        .unwrap();
}

#[tokio::test]
async fn metrics_that_need_no_login_have_no_failure_message_and_no_reason_for_a_pause() {
    let mut stage = Stage::empty("public-metrics").await;
    stage.start(&SERVES);
    fail_and_pause(stage.ns.locks()).await;
    let command = format!(
        "kubectl describe csleaders orders --namespace {}",
        stage.ns.name()
    );
    let page = eventually("both streams have metrics", async || {
        let (_, page) = stage.operator().get("/metrics").await;
        let has_both = page.contains(r#"stream="orders",message="#)
            && page.contains(r#"stream="returns",holder="paused"#);
        has_both.then_some(page)
    })
    .await;
    assert!(!page.contains("alice"), "{page}");
    assert!(
        page.contains(&command) && page.contains(r#"holder="paused"}"#),
        "{page}"
    );
    let words: Vec<_> = command.split(' ').skip(1).collect();
    let described = output(&mut kubectl(stage.control_plane, &words)).await.success();
    assert!(described.contains("cannot pay alice@example.com"), "{described}");
}

#[tokio::test]
async fn it_is_alive_but_not_ready_until_the_api_server_was_found() {
    let (_folder, file) = to_nowhere();
    let mut lost = Program::operator(&file, &SERVES);
    assert_eq!(lost.get("/healthz").await.0, 200);
    let (code, says) = lost.get("/readyz").await;
    assert_eq!(code, 503);
    assert!(
        says.contains("cannot list") || says.contains("waiting for the lists"),
        "{says}"
    );
    assert_eq!(lost.ends_after(Signal::TERM).await.code(), Some(0));

    let mut stage = Stage::empty("ready").await;
    stage.start(&SERVES);
    let operator = stage.operator();
    eventually("it is ready", async || operator.get("/readyz").await.0 == 200).await;
    assert_eq!(operator.get_at("/healthz", "/nothing").await.0, 404);
}

impl Program {
    /// Waits until it ends by itself with an error, and answers what it said.
    pub(super) async fn refuses(mut self) -> String {
        assert_eq!(self.ends().await.code(), Some(1));
        assert!(self.stderr().contains("leasewarden: "));
        self.stderr()
    }
}

#[tokio::test]
async fn a_port_that_is_in_use_is_reported_with_its_option() {
    let stage = Stage::empty("port").await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let option = format!("--metrics-bind-address={address}");
    let said = Program::operator(stage.control_plane.kubeconfig_path(), &[&option])
        .refuses()
        .await;
    assert!(
        said.contains(&address) && said.contains("Choose another address with --metrics-bind-address"),
        "{said}"
    );
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_client_that_never_ends_its_request_is_cut_off() {
        let mut stage = Stage::empty("half-a-request").await;
        stage.start(&SERVES);
        let operator = stage.operator();
        let address = operator.address("/healthz").await;
        let mut connection = TcpStream::connect(address).await.unwrap();
        connection
            .write_all(b"GET /healthz HTTP/1.1\r\nHost: ")
            .await
            .unwrap();
        let mut rest = Vec::new();
        tokio::time::timeout(LIMIT, connection.read_to_end(&mut rest))
            .await
            .expect("it is not cut off")
            .unwrap();
        assert_eq!(operator.get("/healthz").await.0, 200);
    }
}
