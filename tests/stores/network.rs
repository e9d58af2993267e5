//! A network that can deliver requests late or make a server seem busy, and that keeps what it has carried.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU16, Ordering::Relaxed},
    },
    time::Duration,
};

use leasewarden::{LockError, LockService, StreamName, Ttl};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

use crate::{call, eventually, instance, orders};

/// The commands with which we write to Redis and MongoDB, as they appear in a request.
const WRITES: [&str; 3] = ["\r\nEVAL", "\x02findAndModify\0", "\x02delete\0"];

/// How busy the server seems.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Load {
    /// The server handles one write after another, each for this long, even if its client has gone.
    pub per_write: Duration,
    /// Each write takes this much longer, and delays no other one.
    pub write_latency: Duration,
}

/// Decides when data goes on in one direction.
#[derive(Default)]
struct Gate {
    is_cut: watch::Sender<bool>,
    latency: Mutex<Duration>,
    load: Mutex<Load>,
    busy_until: Mutex<Option<Instant>>,
    /// The next request with this text waits for `true`.
    late: Mutex<Option<(String, watch::Receiver<bool>)>>,
}

impl Gate {
    /// When the server gets this data.
    fn arrival(&self, data: &str) -> Instant {
        let sent = Instant::now() + *self.latency.lock().unwrap();
        let writes: usize = WRITES.iter().map(|write| data.matches(write).count()).sum();
        if writes == 0 {
            return sent;
        }
        let (load, mut busy_until) = (*self.load.lock().unwrap(), self.busy_until.lock().unwrap());
        let done = busy_until.unwrap_or(sent).max(sent) + load.per_write * writes as u32;
        *busy_until.insert(done) + load.write_latency
    }
}

/// Forwards connections to a server on this machine.
pub(crate) struct Network {
    pub port: u16,
    #[cfg_attr(not(all(feature = "cli", target_os = "linux")), allow(dead_code))]
    server: Arc<AtomicU16>,
    requests: Arc<Gate>,
    /// The requests, and the replies.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code))]
    carried: [Arc<Mutex<Vec<u8>>>; 2],
}

impl Network {
    pub(crate) async fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let requests = Arc::<Gate>::default();
        let gate = Arc::clone(&requests);
        let carried = [Arc::default(), Arc::default()];
        let [sent, received] = carried.clone();
        let server = Arc::new(AtomicU16::new(server));
        let target = Arc::clone(&server);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(("127.0.0.1", target.load(Relaxed))).await else {
                    continue;
                };
                let (requests, to_client) = client.into_split();
                let (replies, to_server) = server.into_split();
                tokio::spawn(forward(requests, to_server, Arc::clone(&gate), Arc::clone(&sent)));
                tokio::spawn(forward(replies, to_client, Arc::default(), Arc::clone(&received)));
            }
        });
        Self {
            port,
            server,
            requests,
            carried,
        }
    }

    /// How often this text was in the requests.
    #[cfg(all(feature = "cli", target_os = "linux"))]
    pub(crate) fn sent(&self, text: &str) -> usize {
        String::from_utf8_lossy(&self.carried[0].lock().unwrap())
            .matches(text)
            .count()
    }

    /// How often this text was in the replies.
    #[cfg(all(feature = "cli", target_os = "linux"))]
    pub(crate) fn received(&self, text: &str) -> usize {
        String::from_utf8_lossy(&self.carried[1].lock().unwrap())
            .matches(text)
            .count()
    }

    /// Keeps what is sent on all connections, or delivers it again.
    #[cfg(all(feature = "cli", target_os = "linux"))]
    pub(crate) fn cut_off(&self, is_cut: bool) {
        self.requests.is_cut.send_replace(is_cut);
    }

    /// Makes each round trip this much longer.
    #[cfg(all(feature = "cli", target_os = "linux"))]
    pub(crate) fn slow_down(&self, latency: Duration) {
        *self.requests.latency.lock().unwrap() = latency;
    }

    #[cfg(all(feature = "cli", target_os = "linux"))]
    pub(crate) fn load(&self, load: Load) {
        *self.requests.load.lock().unwrap() = load;
    }

    /// Sends new connections to another server.
    #[cfg(all(feature = "cli", target_os = "linux"))]
    pub(crate) fn redirect(&self, server: u16) {
        self.server.store(server, Relaxed);
    }

    /// Keeps the next request about this stream, and all after it on its connection, until the returned sender sends `true`. Delaying the
    /// present connections would not do, because a driver may open a new one for any request.
    pub(crate) fn delay(&self, stream: &StreamName) -> watch::Sender<bool> {
        let (late, arrives) = watch::channel(false);
        *self.requests.late.lock().unwrap() = Some((stream.to_string(), arrives));
        late
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    gate: Arc<Gate>,
    carried: Arc<Mutex<Vec<u8>>>,
) {
    // Redis gets many requests on one connection, and their delays must not add up.
    let (send, mut under_way) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        while let Some((arrival, data)) = under_way.recv().await {
            if arrival > Instant::now() {
                sleep_until(arrival).await;
            }
            if to.write_all(&data).await.is_err() {
                return;
            }
        }
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        carried.lock().unwrap().extend(&buffer[..length]);
        let data = String::from_utf8_lossy(&buffer[..length]);
        let late = gate
            .late
            .lock()
            .unwrap()
            .take_if(|(text, _)| data.contains(&*text));
        if let Some((_, mut arrives)) = late
            && arrives.wait_for(|arrives| *arrives).await.is_err()
        {
            return;
        }
        if gate.is_cut.subscribe().wait_for(|is_cut| !is_cut).await.is_err()
            || send
                .send((gate.arrival(&data), buffer[..length].to_vec()))
                .is_err()
        {
            return;
        }
    }
}

/// The first release arrives only when its instance has acquired the lock again. `network` leads to the server of `locks`.
pub(crate) async fn keeps_its_lock_after_a_late_release(locks: &impl LockService, network: &Network) {
    let (a, ttl) = (instance("a"), Ttl::from_secs(600).unwrap());
    call(async || locks.try_acquire(&orders(), &a, ttl).await)
        .await
        .unwrap();
    let late = network.delay(&orders());
    let released = locks.release(&orders(), &a).await;
    assert!(matches!(released, Err(LockError::Unknown(_))), "{released:?}");
    let acquire = async || locks.try_acquire(&orders(), &a, ttl).await;
    let acquired = eventually("a new connection works", acquire).await;
    late.send_replace(true);
    for _ in 0..20 {
        let renewed = call(async || locks.renew(&orders(), &a, ttl).await).await;
        assert_eq!(renewed.map(|grant| grant.token), Ok(acquired.token));
        sleep(Duration::from_millis(10)).await;
    }
}
