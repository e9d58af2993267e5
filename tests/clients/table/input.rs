//! The input for which work waits: lines on a socket, or inserts in MongoDB. There are two a second, unless the input is quiet.

use std::time::Duration;

use leasewarden_harness::Mongo;
use mongodb::bson::doc;
use tokio::{io::AsyncWriteExt, net::TcpListener, sync::watch, time::sleep};

/// Its tasks end with the runtime of the test.
pub(super) struct Input {
    /// A port, or the URL of a database.
    pub(super) address: String,
    flows: watch::Sender<bool>,
    _mongo: Option<Mongo>,
}

impl Input {
    pub(super) async fn lines() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().port().to_string();
        let (flows, turns) = watch::channel(true);
        tokio::spawn(async move {
            loop {
                let (mut socket, mut turns) = (listener.accept().await.unwrap().0, turns.clone());
                tokio::spawn(async move {
                    while is_due(&mut turns).await && socket.write_all(b"\n").await.is_ok() {}
                });
            }
        });
        Self {
            address,
            flows,
            _mongo: None,
        }
    }

    /// The ids count from 0.
    pub(super) async fn inserts() -> Self {
        let mongo = Mongo::replica_set().await;
        let orders = mongo.collection("orders").await;
        let (flows, mut turns) = watch::channel(true);
        tokio::spawn(async move {
            let mut id = 0;
            while is_due(&mut turns).await {
                orders.insert_one(doc! { "_id": id }).await.unwrap();
                id += 1;
            }
        });
        Self {
            address: mongo.url.clone(),
            flows,
            _mongo: Some(mongo),
        }
    }

    pub(super) fn set_quiet(&self, is_quiet: bool) {
        self.flows.send_replace(!is_quiet);
    }
}

async fn is_due(flows: &mut watch::Receiver<bool>) -> bool {
    sleep(Duration::from_millis(500)).await;
    flows.wait_for(|&flows| flows).await.is_ok()
}
