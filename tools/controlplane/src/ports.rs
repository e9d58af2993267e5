//! Finds free ports on 127.0.0.1. The kernel uses a certain range for outgoing connections, and these ports are below it.
//! Otherwise, a client might take the API server's port while the server restarts.

use std::net::{Ipv4Addr, TcpListener};

const FIRST: u16 = 15_000;
const COUNT: u16 = 15_000;

/// Returns a port that is free now. Another process may take it before you use it.
pub fn free() -> std::io::Result<u16> {
    let mut last = None;
    for _ in 0..100 {
        // Random, so that control planes that start at the same time seldom try the same port.
        let port = FIRST + u16::try_from(uuid::Uuid::new_v4().as_u128() % u128::from(COUNT)).unwrap_or(0);
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            Ok(_) => return Ok(port),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| std::io::Error::other("no free port")))
}
