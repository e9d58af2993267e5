//! Finds free ports on 127.0.0.1. The kernel uses a certain range for outgoing connections, and these ports are below it.
//! Otherwise, a client might take the API server's port while the server restarts.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

const FIRST: u16 = 15_000;
const COUNT: u16 = 15_000;

/// Returns a port that is free now. Another program may take it before you use it.
///
/// While this process lives, no other call returns the same port. So a test cannot take the port of a server that restarts.
pub fn free() -> std::io::Result<u16> {
    let mut last = None;
    for _ in 0..100 {
        // Random, so that control planes that start at the same time seldom try the same port.
        let port = FIRST + u16::try_from(uuid::Uuid::new_v4().as_u128() % u128::from(COUNT)).unwrap_or(0);
        let address = (Ipv4Addr::LOCALHOST, port);
        match UdpSocket::bind(address).and_then(|mark| TcpListener::bind(address).map(|_| mark)) {
            // The UDP port of the same number is the reservation. It is in no server's way, and the kernel ends it with the process.
            Ok(mark) => {
                std::mem::forget(mark);
                return Ok(port);
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| std::io::Error::other("no free port")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_given_out_twice_although_nobody_listens_on_it() {
        // Random choices alone would repeat one of these 19 times in 20.
        let ports: std::collections::HashSet<u16> = (0..300).map(|_| free().unwrap()).collect();
        assert_eq!(ports.len(), 300);
    }
}
