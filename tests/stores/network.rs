//! A network that can deliver requests late, and that keeps what it has carried.

use std::sync::{Arc, Mutex};

use leasewarden::{LockError, LockService, Ttl};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
};

use crate::{eventually, instance, orders};

/// Forwards connections to a server on this machine.
pub(crate) struct Network {
    pub port: u16,
    /// Whether requests are delivered. Each connection keeps the one that it began with.
    delivers: Arc<Mutex<watch::Sender<bool>>>,
    /// The requests, and the replies.
    carried: [Arc<Mutex<Vec<u8>>>; 2],
}

impl Network {
    pub(crate) async fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let delivers = Arc::new(Mutex::new(watch::Sender::new(true)));
        let current = Arc::clone(&delivers);
        let carried = [Arc::default(), Arc::default()];
        let [sent, received] = carried.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)).await else {
                    continue;
                };
                let (requests, to_client) = client.into_split();
                let (replies, to_server) = server.into_split();
                tokio::spawn(forward(
                    requests,
                    to_server,
                    current.lock().unwrap().subscribe(),
                    Arc::clone(&sent),
                ));
                tokio::spawn(forward(
                    replies,
                    to_client,
                    watch::channel(true).1,
                    Arc::clone(&received),
                ));
            }
        });
        Self {
            port,
            delivers,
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
        self.delivers.lock().unwrap().send_replace(!is_cut);
    }

    /// Keeps what is sent on the present connections, until the returned sender sends `true`. New connections are not affected.
    pub(crate) fn delay(&self) -> watch::Sender<bool> {
        let late = std::mem::replace(&mut *self.delivers.lock().unwrap(), watch::Sender::new(true));
        late.send_replace(false);
        late
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut delivers: watch::Receiver<bool>,
    carried: Arc<Mutex<Vec<u8>>>,
) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        carried.lock().unwrap().extend(&buffer[..length]);
        if delivers.wait_for(|delivers| *delivers).await.is_err()
            || to.write_all(&buffer[..length]).await.is_err()
        {
            return;
        }
    }
}

/// The first release arrives only when its instance has acquired the lock again. `network` leads to the server of `locks`.
pub(crate) async fn keeps_its_lock_after_a_late_release(locks: &impl LockService, network: &Network) {
    let (a, ttl) = (instance("a"), Ttl::from_secs(600).unwrap());
    locks.try_acquire(&orders(), &a, ttl).await.unwrap();
    let late = network.delay();
    let released = locks.release(&orders(), &a).await;
    assert!(matches!(released, Err(LockError::Unknown(_))), "{released:?}");
    let acquire = async || locks.try_acquire(&orders(), &a, ttl).await;
    let acquired = eventually("a new connection works", acquire).await;
    late.send_replace(true);
    for _ in 0..20 {
        let renewed = locks.renew(&orders(), &a, ttl).await;
        assert_eq!(renewed.map(|grant| grant.token), Ok(acquired.token));
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}
