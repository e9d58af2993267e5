//! Tests the pool with single requests. `src/lease/tests/connections.rs` tests it with whole elections.

use tokio::time::sleep;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const LEASE: &str = "/leases/orders";
const WATCH: &str = "/leases?&watch=true&resourceVersion=7";

/// A fake client whose connections are numbered from 1.
struct Client {
    pool: Pool<u32>,
    opened: u32,
    version: Version,
}

impl Client {
    fn new() -> Self {
        Self {
            pool: Pool::new(),
            opened: 0,
            version: Version::HTTP_2,
        }
    }

    fn send(&mut self, uri: &str) -> Pending<u32> {
        self.pool.choose(&Request::get(uri).body(()).unwrap(), |_| {
            self.opened += 1;
            self.opened
        })
    }

    fn reply(&mut self, pending: &Pending<u32>, status: u16) {
        let reply = Response::builder().status(status).version(self.version);
        self.pool.replied(pending, &reply.body(()).unwrap());
    }

    /// Sends a request, answers it with `status`, and returns the number of its connection.
    fn ask(&mut self, uri: &str, status: u16) -> u32 {
        let pending = self.send(uri);
        self.reply(&pending, status);
        *pending.connection
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_answer_from_etcd_makes_up_for_a_request_that_was_dropped() {
    for (uri, status, next) in [
        (LEASE, 200, 1),
        (LEASE, 404, 1),
        (LEASE, 409, 1),
        (LEASE, 403, 2),
        (LEASE, 429, 2),
        (LEASE, 504, 2),
        (WATCH, 200, 2),
        ("/leases?resourceVersion=0", 200, 2),
        ("/apis/authentication.k8s.io/v1/tokenreviews", 201, 2),
        ("/apis/authorization.k8s.io/v1/subjectaccessreviews", 201, 2),
    ] {
        let mut client = Client::new();
        drop(client.send(LEASE));
        sleep(REPLY_TIMEOUT / 2).await;
        assert_eq!(client.ask(uri, status), 1);
        sleep(REPLY_TIMEOUT / 2).await;
        assert_eq!(client.ask(LEASE, 200), next, "{uri} {status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_does_not_begin_is_an_unanswered_request() {
    let mut client = Client::new();
    drop(client.send(WATCH));
    sleep(REPLY_TIMEOUT).await;
    assert_eq!(client.ask(LEASE, 200), 2);
}

#[tokio::test(start_paused = true)]
async fn answers_on_another_connection_do_not_hide_a_silent_one() {
    let mut client = Client::new();
    let _silent: Vec<_> = (0..REQUESTS).map(|_| client.send(LEASE)).collect();
    for next in [2, 2, 2, 3] {
        assert_eq!(client.ask(LEASE, 200), next);
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_connection_ends_with_its_last_request_and_its_failure_does_not_count() {
    let mut client = Client::new();
    let old = client.send(LEASE);
    sleep(REPLY_TIMEOUT).await;
    assert_eq!(client.ask(LEASE, 200), 2);
    assert_eq!(Arc::strong_count(&old.connection), 1);
    sleep(SECOND * 60).await;
    client.reply(&old, 504);
    assert_eq!(client.ask(LEASE, 200), 2);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_connection_comes_back_if_no_new_one_can_be_opened() {
    for (uri, status) in [(LEASE, 500), (WATCH, 200)] {
        let mut client = Client::new();
        client.ask(uri, status);
        sleep(TRUST).await;
        let new = client.send(uri);
        client.pool.cannot_connect(&new);
        assert_eq!((*new.connection, client.ask(uri, status)), (2, 1));

        sleep(TRUST).await;
        let new = client.send(uri);
        client.reply(&new, 200);
        client.pool.cannot_connect(&new);
        assert_eq!(client.ask(LEASE, 200), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn each_watch_of_a_standby_opens_the_connection_for_its_takeover() {
    let mut client = Client::new();
    for connection in 1..4 {
        assert_eq!(client.ask(WATCH, 200), connection);
        sleep(SECOND * 39).await;
        // A 403 needs no etcd, so it does not prove that the server works.
        assert_eq!(client.ask(LEASE, 403), connection);
        sleep(SECOND).await;
    }
    assert_eq!(client.ask(LEASE, 200), 3);
    assert_eq!(client.ask(WATCH, 200), 3);
}

#[tokio::test(start_paused = true)]
async fn with_http1_each_watch_has_a_new_connection_and_the_idle_one_stays() {
    let mut client = Client::new();
    client.version = Version::HTTP_11;
    client.ask(LEASE, 200);
    for connection in 2..5 {
        assert_eq!(client.ask(WATCH, 200), connection);
        sleep(SECOND * 40).await;
    }
    assert_eq!(client.ask(LEASE, 200), 1);
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failures_cause_five_new_connections_and_then_four_a_minute() {
        for statuses in [[429, 429], [503, 503], [200, 500]] {
            let mut client = Client::new();
            for status in statuses.into_iter().cycle().take(6000) {
                client.ask(LEASE, status);
                sleep(SECOND / 10).await;
            }
            assert!(
                (40..=1 + 5 + 40).contains(&client.opened),
                "{statuses:?}: {}",
                client.opened
            );
        }
    }
}
