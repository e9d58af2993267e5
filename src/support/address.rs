//! A TCP address to listen on.

use std::{
    fmt,
    io::{self, ErrorKind},
    net::{SocketAddr, ToSocketAddrs},
    str::FromStr,
};

use tokio::net::TcpListener;

/// The address to listen on. `:8080` stands for all addresses, of IPv6 and IPv4. A kubelet may use either for its probes.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    text: String,
    /// The candidates that `bind` tries in order.
    addresses: Vec<SocketAddr>,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = if text.starts_with(':') {
            // On Linux, an IPv6 socket accepts IPv4 too. `0.0.0.0` is the fallback for machines without IPv6.
            vec![format!("[::]{text}"), format!("0.0.0.0{text}")]
        } else {
            vec![text.to_owned()]
        };
        let mut addresses = Vec::new();
        for address in all {
            let found = address.to_socket_addrs().map_err(|error| {
                format!("not an address with a port, such as :8080 or 127.0.0.1:8080: {error}")
            });
            let mut found: Vec<_> = found?.collect();
            // Try IPv4 first, because clients of `localhost` often connect to 127.0.0.1 only.
            found.sort_by_key(SocketAddr::is_ipv6);
            addresses.extend(found);
        }
        Ok(Self {
            text: text.to_owned(),
            addresses,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Address {
    pub(crate) async fn bind(&self) -> io::Result<TcpListener> {
        let mut listener = Err(ErrorKind::AddrNotAvailable.into());
        for address in &self.addresses {
            listener = TcpListener::bind(address).await;
            // Stop if a specific address is in use. Otherwise two servers would share `localhost:7070`, one on IPv4 and one on IPv6.
            if !listener
                .as_ref()
                .is_err_and(|error| error.kind() != ErrorKind::AddrInUse || address.ip().is_unspecified())
            {
                break;
            }
        }
        listener
    }

    /// Whether only programs on the same machine, or in the same Pod, can connect.
    pub(crate) fn is_loopback(&self) -> bool {
        self.addresses.iter().all(|address| address.ip().is_loopback())
    }
}
