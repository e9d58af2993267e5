//! Stands in for the server of `docs/leader-service.md`. It answers each request with the name of its Pod, even if it does not lead, so a test
//! sees where a Service sends requests. With the argument `sidecar`, it competes through `leasewarden serve`.

use std::{
    env,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    thread,
    time::Duration,
};

fn main() -> io::Result<()> {
    if env::args().any(|argument| argument == "sidecar") {
        thread::spawn(|| {
            loop {
                println!("the request to lead has ended: {:?}", compete());
                thread::sleep(Duration::from_millis(200));
            }
        });
    }
    for connection in TcpListener::bind("0.0.0.0:8080")?.incoming() {
        thread::spawn(|| answer(&connection?));
    }
    Ok(())
}

fn compete() -> io::Result<u64> {
    let mut sidecar = TcpStream::connect("127.0.0.1:7070")?;
    let headers = "Host: 127.0.0.1:7070\r\nConnection: close\r\nContent-Length: 0";
    write!(
        sidecar,
        "POST /v1/streams/orders/lead HTTP/1.1\r\n{headers}\r\n\r\n"
    )?;
    io::copy(&mut sidecar, &mut io::stdout())
}

fn answer(mut connection: &TcpStream) -> io::Result<()> {
    for line in BufReader::new(connection).lines() {
        if line?.is_empty() {
            break;
        }
    }
    let pod = env::var("HOSTNAME").unwrap_or_default();
    write!(connection, "HTTP/1.0 200 OK\r\n\r\n{pod}")
}
