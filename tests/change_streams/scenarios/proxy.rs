//! A proxy in front of MongoDB that can freeze the one connection that waits for events.

use std::{future::pending, io, sync::Arc};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    sync::watch,
};

use leasewarden_harness::within;

pub(super) struct Proxy {
    pub(super) port: u16,
    /// Whether the next `getMore` freezes its connection.
    is_armed: Arc<watch::Sender<bool>>,
}

impl Proxy {
    pub(super) async fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let is_armed = Arc::new(watch::Sender::new(false));
        let shared = is_armed.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server, shared.clone()));
            }
        });
        Self { port, is_armed }
    }

    /// Returns when a connection is frozen. It stays open, and all others work.
    pub(super) async fn freeze(&self) {
        self.is_armed.send_replace(true);
        let mut is_armed = self.is_armed.subscribe();
        let frozen = within("it asks for events", is_armed.wait_for(|is_armed| !is_armed));
        frozen.await.unwrap();
    }
}

async fn forward(mut client: TcpStream, server: u16, is_armed: Arc<watch::Sender<bool>>) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server)).await?;
    let ((mut requests, mut to_client), (mut replies, mut to_server)) = (client.split(), server.split());
    let send = async {
        let mut buffer = vec![0; 1 << 16];
        while let length @ 1.. = requests.read(&mut buffer).await? {
            let waits = buffer[..length].windows(7).any(|bytes| bytes == b"getMore");
            if waits && is_armed.send_replace(false) {
                pending::<()>().await;
            }
            to_server.write_all(&buffer[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        sent = send => sent,
        received = copy(&mut replies, &mut to_client) => received.map(drop),
    }
}
