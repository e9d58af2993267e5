//! Progress keeps the watchdog from elapsing, on paused time.

use std::{
    fs::File,
    time::{Duration, SystemTime},
};

use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpSocket,
    select,
    time::{sleep, timeout},
};

use super::{Probe, Progress};
use crate::election::simulation::Store;

const WATCHDOG: Duration = Duration::from_secs(20);

/// Checks that a leader does not stall during `work`, but does after it.
async fn stalls_only_after(progress: &Progress<'_>, work: impl Future<Output = ()>) {
    let elector = Store::new().elector(3600).watchdog(WATCHDOG).unwrap();
    let leadership = elector.lead("orders").await.unwrap();
    let check = async {
        leadership.run(work).await.unwrap();
        assert!(timeout(WATCHDOG * 2, leadership.lost()).await.unwrap().is_stall());
    };
    select! {
        () = progress.watch(&leadership, || {}) => unreachable!(),
        () = check => {}
    }
}

#[tokio::test(start_paused = true)]
async fn slow_work_that_touches_the_file_is_never_stopped() {
    let progress = Progress::new(Some(WATCHDOG), None).unwrap();
    let file = File::open(&progress.file).unwrap();
    let work = async {
        for round in 0..10 {
            sleep(WATCHDOG * 9 / 10).await;
            file.set_modified(SystemTime::UNIX_EPOCH + WATCHDOG * round)
                .unwrap();
        }
    };
    stalls_only_after(&progress, work).await;
}

#[tokio::test(start_paused = true)]
async fn a_server_that_starts_late_and_sometimes_fails_is_never_stopped() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let probe = Probe::new(
        &format!("http://{}/", socket.local_addr().unwrap()),
        WATCHDOG,
        false,
    )
    .unwrap();
    let progress = Progress::new(Some(WATCHDOG), Some(&probe)).unwrap();
    // Keep a short timer running. While all tasks wait for a socket, paused time jumps to the next timer, such as the probe's timeout.
    tokio::spawn(async {
        loop {
            sleep(Duration::from_millis(2)).await;
        }
    });
    // The listener outlives `server`, so that no other test gets the port while the probe still uses it.
    let mut listener = None;
    let server = async {
        sleep(WATCHDOG / 2).await;
        let listener = listener.insert(socket.listen(8).unwrap());
        let mut connections = Vec::new();
        for status in [Some(204), None, Some(204), Some(503)]
            .into_iter()
            .chain([Some(204); 10])
        {
            let mut connection = BufReader::new(listener.accept().await.unwrap().0);
            while connection.read_line(&mut String::new()).await.unwrap() > 2 {}
            if let Some(status) = status {
                let reply = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
                connection.write_all(reply.as_bytes()).await.unwrap();
            }
            connections.push(connection);
        }
    };
    stalls_only_after(&progress, server).await;
}
