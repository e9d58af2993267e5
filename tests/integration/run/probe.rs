//! `--probe`, against a server of the test.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use axum::Router;
use axum_server::{
    Server,
    tls_rustls::{RustlsAcceptor, RustlsConfig},
};
use leasewarden_harness::Standstill;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpSocket},
};

use super::{
    watchdog::{AWAIT_PROGRESS, observe_progress},
    *,
};

/// The heads of the requests so far.
type Requests = Arc<Mutex<Vec<String>>>;

/// A status after which the server hangs, as in kubernetes/kubernetes#122948.
const WITHOUT_ITS_BODY: &str = "200 Just a moment";

/// A port that is ours, and refuses connections until it listens.
fn port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

/// Answers each request with this status, or never.
fn serve(listener: TcpListener, answer: Option<&'static str>) -> Requests {
    let requests = Requests::default();
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        let mut unanswered = Vec::new();
        loop {
            let mut connection = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while connection.read_line(&mut head).await.unwrap_or(0) > 2 {}
            seen.lock().unwrap().push(head);
            match answer {
                Some(status) => {
                    let length = usize::from(status == WITHOUT_ITS_BODY);
                    let reply =
                        format!("HTTP/1.1 {status}\r\nLocation: /login\r\nContent-Length: {length}\r\n\r\n");
                    let _ = connection.write_all(reply.as_bytes()).await;
                    unanswered.extend((length > 0).then_some(connection));
                }
                None => unanswered.push(connection),
            }
        }
    });
    requests
}

#[tokio::test]
async fn the_answer_of_a_server_that_starts_late_counts_as_progress() {
    let place = Place::new("run-probe").await;
    let ((socket, address), (_proxy, proxy)) = (port(), port());
    let probe = format!("--probe=http://me:secret@{address}/healthz?deep=1");
    let script = format!("echo > ready; {AWAIT_PROGRESS}");
    let mut run = place.command(&["--watchdog=1h", &probe, "--log=trace", "--", "sh", "-c", &script]);
    let _outer = observe_progress(&mut run);
    let mut run = Process::start(run.env("HTTP_PROXY", format!("http://{proxy}")));
    place.written("ready", 1).await;
    let requests = serve(socket.listen(8).unwrap(), Some("204 No Content"));
    let said = run.output().await;
    assert!(!said.stderr.contains("secret"), "{said}");
    said.success();
    let first = requests.lock().unwrap()[0].clone();
    for part in [
        "GET /healthz?deep=1 ",
        "authorization: Basic bWU6c2VjcmV0",
        &format!("host: {address}"),
    ] {
        assert!(first.contains(part), "{first}");
    }
}

#[tokio::test]
async fn a_server_with_a_certificate_of_its_own_is_probed_without_a_warning() {
    let place = Place::new("run-probe-tls").await;
    let made = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
    let tls = RustlsConfig::from_der(vec![made.cert.der().to_vec()], made.signing_key.serialize_der()).await;
    let (socket, address) = port();
    let server = Server::<SocketAddr>::from_listener(socket.listen(8).unwrap());
    let routes = Router::new().fallback(async || "well").into_make_service();
    tokio::spawn(server.acceptor(RustlsAcceptor::new(tls.unwrap())).serve(routes));
    let probe = format!("--probe=https://{address}/");
    let mut run = place.command(&[
        "--watchdog=1h",
        &probe,
        "--log=warn",
        "--",
        "sh",
        "-c",
        AWAIT_PROGRESS,
    ]);
    let _outer = observe_progress(&mut run);
    let standstill = Standstill::watch();
    let said = output(&mut run).await;
    let is_excused = |line: &str| {
        line.contains("the API server has not answered for")
            && standstill.excuses("`run` warned of a slow write")
    };
    assert!(
        said.status.success() && said.stderr.lines().all(is_excused),
        "{said}"
    );
}

mod long {
    use super::*;

    #[tokio::test]
    async fn at_a_stall_the_log_has_the_last_error_of_the_probe_and_no_password() {
        let check = async |answer: Option<Option<&'static str>>, error: &str| {
            let place = Place::new("run-probe-fails").await;
            let (socket, address) = port();
            let _closed = match answer {
                Some(answer) => Err(serve(socket.listen(8).unwrap(), answer)),
                None => Ok(socket),
            };
            // A probe times out after half of this. If a standstill of the machine outlasted that, it would change the last error.
            let mut run = place.command(&["--watchdog=10s", "--", "sleep", "600"]);
            let said = output(run.env("LEASEWARDEN_PROBE", format!("http://me:secret@{address}/"))).await;
            assert!(said.stderr.contains("The last probe failed: "), "{said}");
            assert!(!said.stderr.contains("secret"), "{said}");
            said.assert(124, error);
            assert_eq!(place.work().await["failure"], "stalled: no progress for 10s");
        };
        tokio::join!(
            check(None, "Connection refused"),
            check(Some(None), "no answer within 5s"),
            check(Some(Some(WITHOUT_ITS_BODY)), "no answer within 5s"),
            check(Some(Some("500 Oops")), "500 Internal Server Error"),
            check(Some(Some("302 Found")), "Redirects are not followed"),
        );
    }
}
